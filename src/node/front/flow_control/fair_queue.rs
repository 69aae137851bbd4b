//! A queue of work in which connections take turns, however much work each of them has.

use crate::requests::ids::ConnectionId;
use std::collections::{BTreeMap, VecDeque};

/// A queue in which connections take turns. The work of one connection stays in order.
#[derive(Debug)]
pub struct FairQueue<T> {
    turns: VecDeque<ConnectionId>,
    work: BTreeMap<ConnectionId, VecDeque<T>>,
    /// How many items a connection gets in a row, and how many the first one has got.
    items_per_turn: usize,
    items_taken: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue::with_turns_of(1)
    }
}

impl<T> FairQueue<T> {
    /// Creates a queue in which a connection's turn lasts for this many items.
    pub fn with_turns_of(items_per_turn: usize) -> Self {
        FairQueue {
            turns: VecDeque::new(),
            work: BTreeMap::new(),
            items_per_turn,
            items_taken: 0,
        }
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.work.is_empty()
    }

    /// Adds work for a connection.
    pub fn push(&mut self, connection: ConnectionId, work: T) {
        let waiting = self.work.entry(connection).or_default();
        if waiting.is_empty() {
            self.turns.push_back(connection);
        }
        waiting.push_back(work);
    }

    /// Adds work before all other work of its connection.
    pub fn push_front(&mut self, connection: ConnectionId, work: T) {
        self.push(connection, work);
        self.work
            .get_mut(&connection)
            .expect("it has work")
            .rotate_right(1);
    }

    /// Returns the number of connections that have work in the queue.
    pub fn connections(&self) -> usize {
        self.turns.len()
    }

    /// Returns whether a connection has work in the queue.
    #[inline]
    pub fn contains(&self, connection: ConnectionId) -> bool {
        self.work.contains_key(&connection)
    }

    /// Returns what [`FairQueue::pop`] would take.
    pub fn peek(&self) -> Option<&T> {
        self.work[self.turns.front()?].front()
    }

    /// Gives the turn to the next connection. The queue must not be empty.
    pub fn skip(&mut self) {
        self.turns.rotate_left(1);
        self.items_taken = 0;
    }

    /// Takes all work for which `is_taken` returns true.
    pub fn extract_if(&mut self, is_taken: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        self.work.retain(|_, waiting| {
            let mut kept = Vec::from(std::mem::take(waiting));
            taken.extend(kept.extract_if(.., |work| is_taken(work)));
            *waiting = kept.into();
            !waiting.is_empty()
        });
        self.turns
            .retain(|connection| self.work.contains_key(connection));
        taken
    }

    /// Takes the next work of the connection whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        self.pop_counted(|_| 1)
    }

    /// Like [`FairQueue::pop`], for work that counts as several items.
    pub fn pop_counted(&mut self, items: impl FnOnce(&T) -> usize) -> Option<T> {
        let connection = *self.turns.front()?;
        let waiting = self.work.get_mut(&connection);
        let waiting = waiting.expect("a connection has a turn as long as its work waits");
        let work = waiting.pop_front().expect("an empty queue is removed");
        self.items_taken += items(&work);
        if waiting.is_empty() {
            self.work.remove(&connection);
            self.turns.pop_front();
            self.items_taken = 0;
        } else if self.items_taken >= self.items_per_turn {
            self.skip();
        }
        Some(work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_take_turns_and_each_keeps_its_order() {
        let mut queue = FairQueue::default();
        let (many, one) = (ConnectionId::new(0, 1), ConnectionId::new(1, 1));
        for work in 0..4 {
            queue.push(many, work);
        }
        queue.push(one, 10);
        assert_eq!(queue.pop(), Some(0));
        assert_eq!(queue.pop(), Some(10));
        queue.push(one, 11);
        assert_eq!(queue.pop(), Some(1));
        assert_eq!(queue.pop(), Some(11));
        assert_eq!(queue.pop(), Some(2));
        assert_eq!(queue.pop(), Some(3));
        assert!(queue.is_empty());
        assert_eq!(queue.pop(), None);
    }
}
