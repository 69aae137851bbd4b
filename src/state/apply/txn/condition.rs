//! Evaluates one condition of a transaction, in as many slices as it needs.

use super::cost::{ReadLimit, interval};
use super::value_ranks::{Rank, ValueRanks};
use crate::apply::failure::Failure;
use crate::limits;
use quoin_protocol::api::{Compare, CompareResult, CompareTarget};
use quoin_storage::mvcc::{self, ScanItem, Value, View};
use quoin_storage::tree::{Interval, TreeRead};
use std::cmp::Ordering;

/// Bounds and measures the work on conditions in one turn.
///
/// That work depends on the form of the values and on the progress of the purge, which differ between
/// members. So it decides only when the evaluation pauses, and never its result.
#[derive(Debug)]
pub struct Slice {
    entries: u64,
    entries_max: u64,
    value_bytes: usize,
    value_bytes_max: usize,
}

impl Slice {
    /// Creates a slice that ends after this many tree entries, or bytes of values that were read or
    /// decompressed.
    pub fn new(entries_max: u64, value_bytes_max: usize) -> Slice {
        Slice {
            entries: 0,
            entries_max,
            value_bytes: 0,
            value_bytes_max,
        }
    }

    /// Returns the number of tree entries read.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the cost of the values read, in tree entries.
    pub fn value_cost(&self) -> u64 {
        (self.value_bytes / limits::VALUE_BYTES_PER_ENTRY) as u64
    }

    fn has_ended(&self) -> bool {
        self.entries >= self.entries_max || self.value_bytes >= self.value_bytes_max
    }
}

/// The result of evaluating conditions for one slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Whether the conditions hold.
    Holds(bool),
    /// The slice has ended first.
    Paused,
}

/// The progress of a condition. It has held for all keys so far.
#[derive(Debug, Default)]
pub struct ConditionCursor {
    /// The key at which the scan of an interval continues; `None` at its start.
    next_key: Option<Vec<u8>>,
    has_keys: bool,
}

impl ConditionCursor {
    /// Continues to evaluate whether a condition holds at `revision`: for its key, or for every key of its
    /// interval.
    pub fn advance<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        revision: i64,
        compare: &Compare<'_>,
        reads: &mut ReadLimit,
        ranks: Option<&mut ValueRanks>,
        slice: &mut Slice,
    ) -> Result<Verdict, Failure> {
        if slice.has_ended() {
            return Ok(Verdict::Paused);
        }
        let mut condition = Condition::new(compare, ranks);
        if compare.range_end.is_empty() {
            return Ok(Verdict::Holds(condition.key_holds(view, revision, slice)?));
        }
        let Some(whole) = interval(compare.key, compare.range_end) else {
            return Ok(Verdict::Holds(missing_holds(compare)));
        };
        let rest = Interval {
            start: self.next_key.as_deref().unwrap_or(whole.start),
            end: whole.end,
        };

        let granted = reads.entries_left().min(slice.entries_max - slice.entries);
        let mut entries_left = granted;
        let mut within_limit = Ok(());
        let mut holds = true;
        let next_key = view.scan_part(rest, revision, false, &mut entries_left, &mut |item| {
            if slice.has_ended() {
                return Ok(false);
            }
            self.has_keys = true;
            within_limit = reads.compared_key(compare, &item.latest);
            holds = condition.item_holds(item, slice)?;
            Ok(holds && within_limit.is_ok())
        })?;
        slice.entries += granted - entries_left;
        within_limit?;

        let continues = holds && next_key.is_some();
        reads.scanned_entries(granted - entries_left, continues)?;
        self.next_key = next_key;
        Ok(if continues {
            Verdict::Paused
        } else if self.has_keys {
            Verdict::Holds(holds)
        } else {
            Verdict::Holds(missing_holds(compare))
        })
    }
}

/// Returns whether the lengths of a value and an operand decide a comparison, so that nothing has to be
/// decompressed.
fn is_decided_by_length(result: CompareResult, value_len: usize, operand: &[u8]) -> bool {
    matches!(result, CompareResult::Equal | CompareResult::NotEqual) && value_len != operand.len()
}

/// A condition that is being evaluated.
struct Condition<'c> {
    compare: &'c Compare<'c>,
    /// The ranks of the values and that of the operand, if they decide the condition.
    ranks: Option<(&'c mut ValueRanks, Rank)>,
}

impl<'c> Condition<'c> {
    #[inline]
    fn new(compare: &'c Compare<'c>, ranks: Option<&'c mut ValueRanks>) -> Condition<'c> {
        let of_operand = match (&ranks, compare.target) {
            (Some(ranks), CompareTarget::Value(operand)) => Some(ranks.rank_of(operand)),
            _ => None,
        };
        Condition {
            compare,
            ranks: ranks.zip(of_operand),
        }
    }

    /// Evaluates a condition on a single key.
    #[inline]
    fn key_holds<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        revision: i64,
        slice: &mut Slice,
    ) -> Result<bool, mvcc::Error> {
        slice.entries += 1;
        let compare = self.compare;
        match view.item(compare.key, revision)? {
            Some(item) => self.item_holds(&item, slice),
            None => Ok(missing_holds(compare)),
        }
    }

    /// Evaluates the condition on one of its keys.
    #[inline]
    fn item_holds(&mut self, item: &ScanItem<'_>, slice: &mut Slice) -> Result<bool, mvcc::Error> {
        let pair = item.latest.pair(item.key, Value::default());
        let ordering = match self.compare.target {
            CompareTarget::Version(operand) => pair.version.cmp(&operand),
            CompareTarget::Create(operand) => pair.create_revision.cmp(&operand),
            CompareTarget::Mod(operand) => pair.mod_revision.cmp(&operand),
            CompareTarget::Lease(operand) => pair.lease.cmp(&operand),
            CompareTarget::Value(operand) => self.compare_value(item, operand, slice)?,
        };
        Ok(accepts(self.compare.result, ordering))
    }

    fn compare_value(
        &mut self,
        item: &ScanItem<'_>,
        operand: &[u8],
        slice: &mut Slice,
    ) -> Result<Ordering, mvcc::Error> {
        let len = item.latest.value_len as usize;
        if is_decided_by_length(self.compare.result, len, operand) {
            return Ok(len.cmp(&operand.len()));
        }
        if operand.is_empty() {
            return Ok(len.cmp(&0));
        }
        if let Some((ranks, of_operand)) = &mut self.ranks {
            return Ok(ranks
                .rank_of_value(item, operand.len(), &mut slice.value_bytes)?
                .cmp(of_operand));
        }
        let value = item.value()?;
        // Reading the value has verified the checksum of all its stored bytes.
        slice.value_bytes += value.stored().len() + value.decompressed_to_compare(operand.len());
        value.compare(item.key, operand)
    }
}

/// Evaluates a condition on a missing key: its numbers are 0, but it has no value, not even an
/// empty one.
fn missing_holds(compare: &Compare<'_>) -> bool {
    match compare.target {
        CompareTarget::Value(_) => false,
        CompareTarget::Version(operand)
        | CompareTarget::Create(operand)
        | CompareTarget::Mod(operand)
        | CompareTarget::Lease(operand) => accepts(compare.result, 0.cmp(&operand)),
    }
}

#[inline]
fn accepts(result: CompareResult, ordering: Ordering) -> bool {
    match result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
    }
}
