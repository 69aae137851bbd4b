//! The conditions of a transaction.

use crate::prefix::Prefix;
use quoin_protocol::api::{Compare, CompareResult, CompareTarget};

/// A condition of a transaction. Unlike a [`Compare`], it owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    key: Vec<u8>,
    range_end: Vec<u8>,
    result: CompareResult,
    target: Target,
}

/// A [`CompareTarget`] that owns its operand.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    Value(Vec<u8>),
    Number(CompareTarget<'static>),
}

impl Condition {
    /// Holds if the key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Condition {
        Condition::new(key, CompareResult::Greater, CompareTarget::Version(0))
    }

    /// Holds if the key does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Condition {
        Condition::new(key, CompareResult::Equal, CompareTarget::Version(0))
    }

    /// Holds if the key exists and has this value.
    pub fn value_is(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Condition {
        Condition::new(
            key,
            CompareResult::Equal,
            CompareTarget::Value(value.as_ref()),
        )
    }

    /// Holds if the key was last changed at `revision`; with 0, if it does not exist.
    pub fn mod_revision_is(key: impl AsRef<[u8]>, revision: i64) -> Condition {
        Condition::new(key, CompareResult::Equal, CompareTarget::Mod(revision))
    }

    /// Holds if no key begins with `prefix`.
    pub fn prefix_absent(prefix: impl AsRef<[u8]>) -> Condition {
        Condition::prefix(prefix, CompareResult::Equal, CompareTarget::Version(0))
    }

    /// Holds if the field of the key that `target` names has the relation `result` to the operand.
    pub fn new(
        key: impl AsRef<[u8]>,
        result: CompareResult,
        target: CompareTarget<'_>,
    ) -> Condition {
        Condition::from(Compare {
            key: key.as_ref(),
            range_end: &[],
            result,
            target,
        })
    }

    /// Like [`Condition::new`], for every key that begins with `prefix`. If there is none, the condition is
    /// checked as for a key that does not exist.
    pub fn prefix(
        prefix: impl AsRef<[u8]>,
        result: CompareResult,
        target: CompareTarget<'_>,
    ) -> Condition {
        let prefix = Prefix::new(prefix);
        Condition::from(Compare {
            key: prefix.key(),
            range_end: prefix.range_end(),
            result,
            target,
        })
    }

    pub(super) fn to_compare(&self) -> Compare<'_> {
        Compare {
            key: &self.key,
            range_end: &self.range_end,
            result: self.result,
            target: match &self.target {
                Target::Value(value) => CompareTarget::Value(value),
                Target::Number(target) => *target,
            },
        }
    }
}

impl From<Compare<'_>> for Condition {
    fn from(compare: Compare<'_>) -> Condition {
        let target = match compare.target {
            CompareTarget::Value(value) => Target::Value(value.to_vec()),
            CompareTarget::Version(number) => Target::Number(CompareTarget::Version(number)),
            CompareTarget::Create(number) => Target::Number(CompareTarget::Create(number)),
            CompareTarget::Mod(number) => Target::Number(CompareTarget::Mod(number)),
            CompareTarget::Lease(number) => Target::Number(CompareTarget::Lease(number)),
        };
        Condition {
            key: compare.key.to_vec(),
            range_end: compare.range_end.to_vec(),
            result: compare.result,
            target,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_every_part_of_a_comparison() {
        use CompareTarget::{Create, Lease, Mod, Value, Version};
        for target in [Version(1), Create(2), Mod(3), Lease(4), Value(b"5")] {
            let compare = Compare {
                key: b"a",
                range_end: b"b",
                result: CompareResult::Less,
                target,
            };
            assert_eq!(Condition::from(compare.clone()).to_compare(), compare);
        }
    }
}
