//! Intrusive linked lists of watches. The links are in the watches, so the lists allocate no
//! memory. A watch can be in one list for each of its links.

/// The link value for "no watch".
pub(super) const NONE: u32 = u32::MAX;

/// The previous and next watch in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Link {
    pub next: u32,
    pub prev: u32,
}

impl Default for Link {
    fn default() -> Link {
        Link {
            next: NONE,
            prev: NONE,
        }
    }
}

/// Gives access to the links of a watch.
pub(super) trait Links {
    fn link(&mut self, watch: u32) -> &mut Link;
}

/// A list of watches.
#[derive(Debug, Clone, Copy)]
pub(super) struct List {
    first: u32,
    last: u32,
}

impl Default for List {
    fn default() -> List {
        List {
            first: NONE,
            last: NONE,
        }
    }
}

impl List {
    pub fn is_empty(&self) -> bool {
        self.first == NONE
    }

    /// Returns the first watch.
    pub fn first(&self) -> Option<u32> {
        (self.first != NONE).then_some(self.first)
    }

    /// Appends a watch, which must not be in any list.
    pub fn push(&mut self, watch: u32, links: &mut impl Links) {
        debug_assert_eq!(*links.link(watch), Link::default(), "it is in no list");
        *links.link(watch) = Link {
            next: NONE,
            prev: self.last,
        };
        match self.last {
            NONE => self.first = watch,
            last => links.link(last).next = watch,
        }
        self.last = watch;
    }

    /// Removes a watch, which must be in this list.
    pub fn remove(&mut self, watch: u32, links: &mut impl Links) {
        let link = std::mem::take(links.link(watch));
        match link.prev {
            NONE => self.first = link.next,
            prev => links.link(prev).next = link.next,
        }
        match link.next {
            NONE => self.last = link.prev,
            next => links.link(next).prev = link.prev,
        }
    }
}
