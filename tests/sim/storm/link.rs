//! The network between a client and its front.

use std::collections::VecDeque;

/// What TCP lets a sender have on its way to a receiver that does not read.
const TCP_WINDOW_BYTES: usize = 1 << 20;

/// The bytes that a link carries in each step, and how long they take.
#[derive(Debug, Clone, Copy)]
pub struct Link {
    pub up_bytes: usize,
    pub down_bytes: usize,
    pub delay_ns: u64,
}

impl Link {
    pub const FAST: Link = Link {
        up_bytes: usize::MAX,
        down_bytes: usize::MAX,
        delay_ns: 0,
    };

    /// Returns a link with this many kbit/s to the client, and a round trip of 2 ms.
    pub const fn down(kbits: usize) -> Link {
        Link {
            down_bytes: kbits / 40,
            delay_ns: 1_000_000,
            ..Link::FAST
        }
    }

    /// The same for the way to the server.
    pub const fn up(kbits: usize) -> Link {
        Link {
            up_bytes: kbits / 40,
            delay_ns: 1_000_000,
            ..Link::FAST
        }
    }
}

/// One direction of a link.
#[derive(Default)]
pub struct Pipe {
    /// What was sent in each step, with the time of its arrival.
    travelling: VecDeque<(u64, Vec<u8>)>,
    bytes: usize,
}

impl Pipe {
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Sends up to `bytes_max` of `bytes`, and returns their number.
    pub fn send(&mut self, bytes: &[u8], bytes_max: usize, arrival_ns: u64) -> usize {
        let count = bytes
            .len()
            .min(bytes_max)
            .min(TCP_WINDOW_BYTES - self.bytes);
        if count > 0 {
            self.travelling
                .push_back((arrival_ns, bytes[..count].to_vec()));
            self.bytes += count;
        }
        count
    }

    /// Takes up to `bytes_max` of what has arrived.
    pub fn receive(&mut self, bytes_max: usize, now_ns: u64) -> Vec<u8> {
        let mut received = Vec::new();
        while received.len() < bytes_max
            && let Some((_, bytes)) = self.travelling.front_mut().filter(|it| it.0 <= now_ns)
        {
            received.extend(bytes.drain(..bytes.len().min(bytes_max - received.len())));
            if bytes.is_empty() {
                self.travelling.pop_front();
            }
        }
        self.bytes -= received.len();
        received
    }

    /// Returns whether bytes are on their way, rather than waiting to be read.
    pub fn is_moving(&self, now_ns: u64) -> bool {
        self.travelling.back().is_some_and(|it| it.0 > now_ns)
    }
}
