//! What the adds and claims of a command have decided to write.

use quoin_protocol::api::OwnedKeyValue;
use quoin_storage::mvcc::KeyMetadata;
use std::collections::VecDeque;

/// The decisions that are not carried out yet, each kind in the order of its operations.
#[derive(Debug, Default)]
pub struct Decisions {
    pub sums: VecDeque<Sum>,
    pub claims: VecDeque<ChosenItems>,
}

/// What an add writes.
#[derive(Debug, Clone, Copy)]
pub struct Sum {
    pub value: i64,
    pub lease: i64,
}

/// The items of a claim.
#[derive(Debug, Default)]
pub struct ChosenItems {
    /// Those that are not deleted or marked yet, in the order of their keys.
    pub waiting: VecDeque<(Vec<u8>, KeyMetadata)>,
    /// The others, for the response.
    pub done: Vec<OwnedKeyValue>,
}
