//! Lets the conditions of a transaction read and decompress each value once, however many compare it.
//!
//! The first read finds the value's place among the sorted operands of all conditions. That *rank* takes a few
//! bytes where the value could take megabytes. Only the beginning of a long value is decompressed, so a much longer
//! operand makes it necessary to read the value again.

use quoin_protocol::api::{CompareTarget, RequestOp, TxnRequest};
use quoin_storage::mvcc::{Error, Revision, ScanItem};
use std::collections::BTreeMap;

/// With fewer conditions on values, the ranks would not pay for the copies of the operands.
const CONDITIONS_MIN: usize = 3;

/// This much of a value costs hardly more than its first byte, because whole blocks are decompressed.
const PREFIX_BYTES_MIN: usize = 16 << 10;

/// The place of a byte string among the operands. It compares with the rank of an operand as the strings do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    smaller_operands: usize,
    is_operand: bool,
}

/// The rank of the beginning of a value.
#[derive(Debug, Clone, Copy)]
struct PrefixRank {
    rank: Rank,
    /// The rank decides the comparisons with operands of up to this length.
    operand_len_max: usize,
}

/// The transaction's `ReadLimit` bounds the number of values.
#[derive(Debug)]
pub struct ValueRanks {
    /// Sorted, and without duplicates.
    operands: Vec<Vec<u8>>,
    longest_operand: usize,
    by_change: BTreeMap<Revision, PrefixRank>,
}

impl ValueRanks {
    /// Prepares for the conditions of a transaction and of those nested in it; `None` if they are few.
    #[inline]
    pub fn of(txn: &TxnRequest<'_>) -> Option<Box<ValueRanks>> {
        let mut conditions = 0;
        visit_operands(txn, &mut |_| conditions += 1);
        if conditions < CONDITIONS_MIN {
            return None;
        }
        let mut operands = Vec::with_capacity(conditions);
        visit_operands(txn, &mut |operand| operands.push(operand.to_vec()));
        operands.sort_unstable();
        operands.dedup();
        Some(Box::new(ValueRanks {
            longest_operand: operands.iter().map(Vec::len).max()?,
            operands,
            by_change: BTreeMap::new(),
        }))
    }

    pub fn rank_of(&self, bytes: &[u8]) -> Rank {
        let found = self
            .operands
            .binary_search_by(|operand| operand.as_slice().cmp(bytes));
        let (Ok(smaller_operands) | Err(smaller_operands)) = found;
        Rank {
            smaller_operands,
            is_operand: found.is_ok(),
        }
    }

    /// Returns the rank of a key's value for a comparison with `operand_len` bytes, and adds what that has read and
    /// decompressed to `bytes_read`.
    pub fn rank_of_value(
        &mut self,
        item: &ScanItem<'_>,
        operand_len: usize,
        bytes_read: &mut usize,
    ) -> Result<Rank, Error> {
        let wanted = match self.by_change.get(&item.latest.revision) {
            Some(known) if operand_len <= known.operand_len_max => return Ok(known.rank),
            // Doubling keeps the reads few, however the operands grow.
            Some(known) => 2 * known.operand_len_max,
            None => PREFIX_BYTES_MIN,
        };
        let len = wanted.clamp(operand_len, self.longest_operand);
        let value = item.value()?;
        *bytes_read += value.stored().len() + value.decompressed_to_compare(len);
        let prefix = value.comparable(item.key, len)?;
        let rank = self.rank_of(&prefix);
        let is_whole = prefix.len() == value.len();
        let operand_len_max = if is_whole { usize::MAX } else { len };
        self.by_change.insert(
            item.latest.revision,
            PrefixRank {
                rank,
                operand_len_max,
            },
        );
        Ok(rank)
    }

    /// Returns about how many bytes of memory are used.
    pub fn bytes(&self) -> usize {
        self.operands.iter().map(Vec::len).sum::<usize>()
            + self.by_change.len() * size_of::<(Revision, PrefixRank)>()
    }
}

fn visit_operands(txn: &TxnRequest<'_>, visit: &mut impl FnMut(&[u8])) {
    for compare in &txn.compare {
        if let CompareTarget::Value(operand) = compare.target {
            visit(operand);
        }
    }
    for op in txn.success.iter().chain(&txn.failure) {
        if let RequestOp::Txn(nested) = op {
            visit_operands(nested, visit);
        }
    }
}
