//! A group: all watches of a front that have the same interest.

use super::interest::Interest;
use crate::watch::collections::ids::{GroupId, TypedSlab, WatchIndex};
use crate::watch::collections::lists::{Links, List};

pub type GroupSlab = TypedSlab<GroupId, Group>;

/// Counts the watches with one interest, and lists those that are live.
#[derive(Debug)]
pub struct Group {
    interest: Interest,
    /// The number of watches, live or not.
    watch_count: u32,
    live: List,
    /// The length of `live`.
    live_count: u32,
}

impl Group {
    /// Creates a group for its first watch, which is not live yet.
    pub fn new(interest: Interest) -> Group {
        Group {
            interest,
            watch_count: 1,
            live: List::default(),
            live_count: 0,
        }
    }

    pub fn interest(&self) -> &Interest {
        &self.interest
    }

    /// Returns whether the last watch has left.
    pub fn is_empty(&self) -> bool {
        self.watch_count == 0
    }

    pub fn has_live(&self) -> bool {
        !self.live.is_empty()
    }

    pub fn first_live(&self) -> Option<WatchIndex> {
        self.live.first()
    }

    pub fn live_count(&self) -> usize {
        self.live_count as usize
    }

    /// Counts another watch, which is not live yet.
    pub fn join(&mut self) {
        self.watch_count += 1;
    }

    /// Stops counting a watch, which must not be live.
    pub fn leave(&mut self) {
        assert!(
            self.live_count < self.watch_count,
            "a watch that leaves is in no list"
        );
        self.watch_count -= 1;
    }

    pub fn add_live(&mut self, watch: WatchIndex, links: &mut impl Links) {
        debug_assert!(self.live_count < self.watch_count, "the watch has joined");
        self.live.push(watch, links);
        self.live_count += 1;
    }

    pub fn remove_live(&mut self, watch: WatchIndex, links: &mut impl Links) {
        self.live.remove(watch, links);
        self.live_count -= 1;
        debug_assert_eq!(self.live.is_empty(), self.live_count == 0);
    }
}
