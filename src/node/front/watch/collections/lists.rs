//! Intrusive linked lists of watches. The links are in the watches, so the lists allocate no
//! memory. A watch can be in one list for each of its links.

use super::ids::WatchIndex;

/// The previous and next watch in a list. Only a [`List`] changes them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    next: Option<WatchIndex>,
    prev: Option<WatchIndex>,
}

impl Link {
    pub fn next(&self) -> Option<WatchIndex> {
        self.next
    }
}

/// Gives access to the links of a watch.
pub trait Links {
    fn link(&mut self, watch: WatchIndex) -> &mut Link;
}

/// A list of watches.
#[derive(Debug, Clone, Copy, Default)]
pub struct List {
    first: Option<WatchIndex>,
    last: Option<WatchIndex>,
}

impl List {
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    /// Returns the first watch.
    pub fn first(&self) -> Option<WatchIndex> {
        self.first
    }

    /// Appends a watch, which must not be in any list.
    pub fn push(&mut self, watch: WatchIndex, links: &mut impl Links) {
        debug_assert_eq!(*links.link(watch), Link::default(), "it is in no list");
        links.link(watch).prev = self.last;
        match self.last {
            None => self.first = Some(watch),
            Some(last) => links.link(last).next = Some(watch),
        }
        self.last = Some(watch);
    }

    /// Removes a watch, which must be in this list.
    pub fn remove(&mut self, watch: WatchIndex, links: &mut impl Links) {
        let Link { next, prev } = std::mem::take(links.link(watch));
        debug_assert_eq!(
            prev.is_none(),
            self.first == Some(watch),
            "it is in this list"
        );
        debug_assert_eq!(
            next.is_none(),
            self.last == Some(watch),
            "it is in this list"
        );
        match prev {
            None => self.first = next,
            Some(prev) => links.link(prev).next = next,
        }
        match next {
            None => self.last = prev,
            Some(next) => links.link(next).prev = prev,
        }
    }
}
