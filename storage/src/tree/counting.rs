//! A model of the tree that counts its work, for tests of what an operation costs.

use super::model::ModelTree;
use super::{Interval, ScanMode, TreeError, TreeId, TreeRead, TreeWrite};
use std::cell::Cell;

/// A [`ModelTree`] that counts *visits*: each look-up, count and change, and each entry of a scan.
#[derive(Debug, Default)]
pub struct CountingTree {
    model: ModelTree,
    visits: Cell<u64>,
}

impl CountingTree {
    /// Returns the number of visits since the last call.
    pub fn take_visits(&self) -> u64 {
        self.visits.take()
    }

    fn count_visit(&self) {
        self.visits.set(self.visits.get() + 1);
    }
}

impl TreeRead for CountingTree {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.count_visit();
        self.model.get(tree, key)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.model
            .scan_with(tree, interval, mode, &mut |key, value| {
                self.count_visit();
                visit(key, value)
            })
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.count_visit();
        self.model.count(tree, interval)
    }
}

impl TreeWrite for CountingTree {
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError> {
        self.count_visit();
        self.model.insert(tree, key, value, counted)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError> {
        self.count_visit();
        self.model.remove(tree, key)
    }
}
