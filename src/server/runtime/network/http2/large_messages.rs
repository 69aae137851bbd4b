//! Limits how many large messages of a connection arrive at a time.
//!
//! Some clients send the frames of all their calls in turns, so that every message is incomplete
//! until nearly all data has arrived. The server therefore *admits* only the oldest messages, and
//! leaves the flow-control windows of the other streams closed. Two more steps are needed:
//!
//! - Each stream may send its initial window without being admitted. So while messages wait, the
//!   server lowers that window, the more the more streams there are.
//! - The data of waiting streams would use up the window of the connection, and admitted messages
//!   could never end. So that window grows by as much.

use super::call::Call;
use super::request::Requests;
use super::stream::{Admission, Incoming};
use crate::runtime::network::http_io::HttpSocket;
use bytes::Bytes;
use h2::server::Connection;
use quoin_state::limits::{self, FrontMemory};
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};

const STALL_NS: u64 = limits::LARGE_MESSAGES_STALL_MS * 1_000_000;

/// The large incomplete messages of a connection; see the module.
pub struct LargeMessages {
    /// See [`limits::LARGE_MESSAGES_BYTES`].
    bytes_max: usize,
    /// The full length of the admitted messages.
    admitted_bytes: usize,
    /// The keys of the calls whose messages wait, by sequence number.
    waiting: BTreeMap<u64, usize>,
    last_sequence: u64,
    /// The bytes that have arrived for waiting messages.
    withheld: usize,
    /// The value of `withheld` that the connection's window allows for.
    compensated: usize,
    /// The connection's window while no message waits.
    pub connection_window: u32,
    /// The initial window of streams that the client was last sent.
    stream_window: u32,
    /// The initial window for which the windows of all streams were last checked.
    checked_window: isize,
    /// Since when nothing has arrived for admitted messages, although the server was reading.
    idle_since_ns: Option<u64>,
    /// How often that has taken too long since a message was last completed.
    stalls: u32,
}

impl LargeMessages {
    pub fn new(memory: &FrontMemory) -> LargeMessages {
        LargeMessages {
            bytes_max: memory
                .scale(limits::LARGE_MESSAGES_BYTES)
                .max(4 * limits::MIB),
            admitted_bytes: 0,
            waiting: BTreeMap::new(),
            last_sequence: 0,
            withheld: 0,
            compensated: 0,
            connection_window: memory.scale(limits::CONNECTION_WINDOW_BYTES as usize) as u32,
            stream_window: limits::STREAM_WINDOW_BYTES,
            checked_window: 0,
            idle_since_ns: None,
            stalls: 0,
        }
    }

    /// Whether no message waits, and the windows are as usual.
    pub fn is_idle(&self) -> bool {
        !self.is_backed_up()
            && self.compensated == 0
            && self.stream_window == limits::STREAM_WINDOW_BYTES
    }

    /// Whether messages wait here, or too many complete ones wait for the front.
    fn is_backed_up(&self) -> bool {
        !self.waiting.is_empty() || self.admitted_bytes > self.bytes_max
    }

    fn has_capacity_for(&self, bytes: usize) -> bool {
        self.admitted_bytes == 0 || self.admitted_bytes + bytes <= self.bytes_max << self.stalls
    }

    /// Handles the data that has arrived for the incomplete message of the call `key`. `withheld` is
    /// the value that [`Incoming::withheld`] had before.
    pub fn continue_message(&mut self, key: usize, incoming: &mut Incoming, withheld: usize) {
        let is_large =
            !incoming.buffer.is_empty() && incoming.total > limits::STREAM_WINDOW_BYTES_MIN;
        self.continue_input(key, incoming, withheld, is_large);
    }

    /// Like [`LargeMessages::continue_message`], for a message that the caller buffers and classifies.
    pub fn continue_input(
        &mut self,
        key: usize,
        incoming: &mut Incoming,
        withheld: usize,
        is_large: bool,
    ) {
        match incoming.admission {
            Admission::Waiting(_) => return self.withheld += incoming.withheld - withheld,
            Admission::Admitted(_) if incoming.withheld > 0 => self.idle_since_ns = None,
            Admission::Unneeded if is_large => {
                if !self.waiting.is_empty() || !self.has_capacity_for(incoming.total) {
                    self.last_sequence += 1;
                    self.waiting.insert(self.last_sequence, key);
                    self.withheld += incoming.withheld;
                    incoming.admission = Admission::Waiting(self.last_sequence);
                    return;
                }
                self.admit(incoming);
            }
            Admission::Admitted(_) | Admission::Unneeded => {}
        }
        incoming.open_window();
    }

    /// Records that a call's message is complete, or never will be. `withheld` is as for
    /// [`LargeMessages::continue_message`].
    #[inline]
    pub fn end_message(&mut self, incoming: &mut Incoming, withheld: usize, is_complete: bool) {
        match std::mem::replace(&mut incoming.admission, Admission::Unneeded) {
            Admission::Unneeded => {}
            Admission::Waiting(sequence) => {
                self.waiting.remove(&sequence);
                self.withheld -= withheld;
            }
            Admission::Admitted(bytes) => {
                self.admitted_bytes -= bytes;
                if is_complete {
                    self.idle_since_ns = None;
                    self.stalls = 0;
                }
            }
        }
        incoming.open_window();
    }

    /// Counts a complete message of `bytes` that waits for the front as admitted. Further large
    /// messages then wait by flow control, and the socket can still be read.
    pub fn keep_message(&mut self, incoming: &mut Incoming, bytes: usize) {
        incoming.total = bytes;
        self.admit(incoming);
    }

    fn admit(&mut self, incoming: &mut Incoming) {
        self.admitted_bytes += incoming.total;
        incoming.admission = Admission::Admitted(incoming.total);
    }

    /// Admits more messages if the client has stopped sending the admitted ones: they may belong to a
    /// slow client of a proxy. Returns when to check again. `is_reading` says whether the server has
    /// been ready to receive in this turn.
    pub fn check_stall(&mut self, now_ns: u64, is_reading: bool) -> Option<u64> {
        if self.waiting.is_empty() || !is_reading {
            self.idle_since_ns = None;
            return None;
        }
        let since_ns = self.idle_since_ns.get_or_insert(now_ns);
        if now_ns >= *since_ns + STALL_NS {
            *since_ns = now_ns;
            // The limit then exceeds the front's budget for input.
            self.stalls = (self.stalls + 1).min(8);
        }
        Some(*since_ns + STALL_NS)
    }

    /// Admits waiting messages as far as there is capacity, and adds their keys to `partial_calls`.
    pub fn admit_waiting(
        &mut self,
        calls: &mut Slab<Call>,
        requests: &mut Requests,
        partial_calls: &mut BTreeSet<usize>,
        now_ns: u64,
    ) {
        while let Some((_, &key)) = self.waiting.first_key_value() {
            let incoming = match requests.get(key) {
                Some(request) => Some(&mut request.incoming),
                None => calls[key].incoming.as_mut(),
            };
            let incoming = incoming.expect("a message stops waiting when its call stops receiving");
            if !self.has_capacity_for(incoming.total) {
                return;
            }
            self.waiting.pop_first();
            self.withheld -= incoming.withheld;
            self.admit(incoming);
            incoming.open_window();
            incoming.since_ns = now_ns;
            partial_calls.insert(key);
        }
    }

    /// Checks the windows of all streams if the client has acknowledged another initial window. The
    /// codec delays a window update while much of the window is left, and does not notice by itself
    /// that a lower initial window has closed it.
    pub fn check_windows(&mut self, calls: &mut Slab<Call>, requests: &mut Requests) {
        let mut streams = calls
            .iter_mut()
            .filter_map(|(_, call)| call.incoming.as_mut())
            .chain(requests.iter_mut().map(|request| &mut request.incoming));
        let Some(first) = streams.next() else {
            return;
        };
        let window = first.initial_window();
        if window != std::mem::replace(&mut self.checked_window, window) {
            first.check_window();
            streams.for_each(Incoming::check_window);
        }
    }

    /// Adjusts the flow-control windows; `receiving` is the number of messages that are incomplete or wait
    /// for the front. Returns whether the codec has new settings to send.
    pub fn adjust_windows(
        &mut self,
        codec: &mut Connection<HttpSocket, Bytes>,
        receiving: usize,
    ) -> bool {
        if self.withheld != std::mem::replace(&mut self.compensated, self.withheld) {
            // The front's budget for input keeps this far below the largest window.
            codec.set_target_window_size(self.connection_window + self.withheld as u32);
        }
        let window = if self.is_backed_up() {
            let part = self.bytes_max / (receiving + self.waiting.len()).max(1);
            let part = part.clamp(
                limits::STREAM_WINDOW_BYTES_MIN,
                limits::STREAM_WINDOW_BYTES as usize,
            );
            // Each change is work for every stream at both ends, so changes are large and rare.
            match 1 << part.ilog2() {
                window if window == 2 * self.stream_window => self.stream_window,
                window => window,
            }
        } else if self.admitted_bytes <= self.bytes_max / 2 {
            limits::STREAM_WINDOW_BYTES
        } else {
            self.stream_window
        };
        // The codec refuses a change until the client has acknowledged the previous one, which leads
        // to another turn.
        let changes = window != self.stream_window && codec.set_initial_window_size(window).is_ok();
        if changes {
            self.stream_window = window;
            self.checked_window = 0;
        }
        changes
    }
}
