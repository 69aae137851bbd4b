//! The order in which the calls of a connection send.

use quoin_state::limits;
use std::collections::VecDeque;

/// The number of bytes that one stream passes to the codec before others get their turn: a frame of
/// the usual length. A response of at most this length is small.
pub const TURN_BYTES: usize = 16 * limits::KIB;

/// The calls with something to send, each in one of the two queues.
#[derive(Default)]
pub struct SendQueue {
    small: VecDeque<usize>,
    large: VecDeque<usize>,
    /// The number of small responses that were chosen since the last large one.
    passed: usize,
}

/// After this many small responses in a row, a large one may follow even if more than
/// [`limits::SOCKET_LARGE_BYTES`] wait for the socket.
const SMALL_IN_A_ROW_MAX: usize = 8;

impl SendQueue {
    /// Adds a call; `small` if it has little to send.
    pub fn push(&mut self, key: usize, small: bool) {
        if small {
            self.small.push_back(key)
        } else {
            self.large.push_back(key)
        }
    }

    /// Returns the next call, given the number of bytes that already wait for the socket. Small
    /// responses overtake large ones, but every other turn still goes to a large one.
    pub fn pop(&mut self, buffered: usize) -> Option<usize> {
        let admits_large = buffered < self.large_max() && !self.large.is_empty();
        let admits_small = buffered < limits::SOCKET_OUTPUT_BYTES && !self.small.is_empty();
        let large = admits_large && (self.passed > 0 || !admits_small);
        if large {
            self.passed = 0;
        } else if admits_small {
            self.passed += 1;
        }
        match (large, admits_small) {
            (true, _) => self.large.pop_front(),
            (false, true) => self.small.pop_front(),
            (false, false) => None,
        }
    }

    /// Whether a call may send, given the number of bytes that already wait for the socket.
    pub fn is_ready(&self, buffered: usize) -> bool {
        buffered < limits::SOCKET_OUTPUT_BYTES && !self.small.is_empty()
            || buffered < self.large_max() && !self.large.is_empty()
    }

    /// Returns how many bytes may wait for the socket when a large response is added. The limit
    /// rises after many small responses, which could otherwise delay the large ones for ever.
    pub fn large_max(&self) -> usize {
        if self.passed >= SMALL_IN_A_ROW_MAX {
            limits::SOCKET_OUTPUT_BYTES
        } else {
            limits::SOCKET_LARGE_BYTES
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_answers_pass_large_ones_which_have_every_other_turn() {
        let mut queue = SendQueue::default();
        (0..4).for_each(|key| queue.push(key, false));
        (10..13).for_each(|key| queue.push(key, true));
        let mut order = Vec::new();
        while let Some(key) = queue.pop(0) {
            order.push(key);
        }
        assert_eq!(order, [10, 0, 11, 1, 12, 2, 3]);
        // Once large responses have filled their share of the buffer, only small ones may follow.
        queue.push(0, false);
        queue.push(10, true);
        assert_eq!(queue.pop(limits::SOCKET_LARGE_BYTES), Some(10));
        assert_eq!(queue.pop(limits::SOCKET_LARGE_BYTES), None);
        assert!(!queue.is_ready(limits::SOCKET_LARGE_BYTES));
        assert!(queue.is_ready(0));
        queue.push(10, true);
        assert!(!queue.is_ready(limits::SOCKET_OUTPUT_BYTES));
        assert_eq!(queue.pop(limits::SOCKET_OUTPUT_BYTES), None);
    }
}
