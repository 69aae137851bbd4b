//! Tests of the MVCC engine against simple models.

mod hints;

mod history;

mod hot_key;

mod model;

mod real;

mod rebuild;

mod walk;

mod small;

use super::{Error, ScanItem, WriteTxn};
use crate::tree::{Interval, TreeWrite};

/// Deletes all keys of an interval, part by part; returns their number.
fn delete_interval<T: TreeWrite>(
    txn: &mut WriteTxn<'_, T>,
    interval: Interval<'_>,
    visit: &mut dyn FnMut(&ScanItem<'_>) -> Result<(), Error>,
) -> u64 {
    let (mut start, mut deleted) = (interval.start.to_vec(), 0);
    loop {
        let rest = Interval {
            start: &start,
            end: interval.end,
        };
        let (more, next) = txn
            .delete_part(rest, 100, &mut |item| visit(item).map(|()| 0))
            .unwrap();
        deleted += more;
        match next {
            Some(key) => start = key,
            None => return deleted,
        }
    }
}
