//! The responses between the codec and the socket.

/// Counts the bytes that the codec has received and the socket has not accepted, with an error of
/// about one buffer length.
#[derive(Default)]
pub struct InFlightBytes {
    newer: usize,
    /// Bytes that count as sent as soon as the connection has sent `mark` bytes in total.
    older: usize,
    mark: u64,
}

impl InFlightBytes {
    /// Adds bytes that were given to the codec.
    pub fn add(&mut self, bytes: usize) {
        self.newer += bytes;
    }

    /// Updates the count: over the connection's life, the codec has written `written` bytes, of
    /// which the socket has accepted `sent`. Returns how many counted bytes have been sent since
    /// the last call. Bytes that the codec still holds back count as written, so the result may be
    /// slightly too high.
    pub fn take_sent(&mut self, written: u64, sent: u64) -> usize {
        debug_assert!(sent <= written, "more was sent than written");
        if sent < self.mark {
            return 0;
        }
        let mut left = std::mem::replace(&mut self.older, std::mem::take(&mut self.newer));
        self.mark = written;
        if sent == written {
            left += std::mem::take(&mut self.older);
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::InFlightBytes;

    #[test]
    fn what_has_left_is_known_although_the_buffer_is_never_empty() {
        let mut underway = InFlightBytes::default();
        let (mut written, mut left) = (0, 0);
        for _ in 0..100 {
            underway.add(1000);
            written += 1009;
            let sent = written - 500;
            left += underway.take_sent(written, sent);
            assert!(underway.newer + underway.older <= 3000);
            assert!(left as u64 <= sent);
        }
        assert!(left >= 97_000, "{left}");
        assert_eq!(left + underway.take_sent(written, written), 100_000);
        assert_eq!(underway.newer + underway.older, 0);
    }
}
