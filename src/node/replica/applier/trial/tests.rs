//! Tests how much work one trial does.

use super::*;
use quoin_protocol::api::{DeleteRangeRequest, Request};
use quoin_state::apply::{BatchLimits, StateMachine, StoreTxn};
use quoin_state::command::{BatchBuilder, Incarnation};
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::WriteTxn;
use quoin_storage::tree::{self, TreeOptions};
use std::sync::Arc;

/// Returns a batch of one command, which deletes the keys from `first` to `last`.
fn delete(builder: &mut BatchBuilder, first: u8, last: u8) -> Bytes {
    let (first, end) = ([first], [last + 1]);
    let request = Request::DeleteRange(DeleteRangeRequest::new(&first, &end));
    builder.push_request(0, &request, None).unwrap();
    builder.take().unwrap().bytes
}

#[test]
fn a_trial_stops_after_a_bounded_amount_of_work() {
    let options = TreeOptions {
        address_space_bytes: 16 << 20,
        dirty_bytes_max: 1 << 20,
        reserve_file_bytes: 1 << 20,
        ..TreeOptions::default()
    };
    let (mut writer, _shared) = tree::open(Arc::new(SimDisk::new(1)), "tree", options).unwrap();
    let mut meta = quoin_storage::mvcc::Meta::default();
    let mut txn = Store::begin(&mut writer);
    let mut keys = WriteTxn::begin(&mut txn, &mut meta);
    for key in 0..100 {
        keys.put(&[key], b"v", 0).unwrap();
    }
    keys.finish();
    StoreTxn::commit(txn, &meta.encode()).unwrap();
    let mut machine = StateMachine::open(writer, BatchLimits::default()).unwrap();

    let incarnation = Incarnation { member: 1, boot: 1 };
    let mut builder = BatchBuilder::new(incarnation, 0, usize::MAX, u32::MAX);
    let batches = [(0, 19), (20, 39), (40, 59), (60, 99)]
        .map(|(first, last)| delete(&mut builder, first, last));
    let mut count = |steps_max| {
        let fit = count_fitting(&mut machine, 1 << 20, steps_max, batches.iter());
        fit.unwrap().batches
    };
    assert_eq!(count(1_000), 4);
    assert_eq!(count(30), 2, "the others wait until these are applied");
    assert_eq!(count(10), 0, "one command alone takes too long");
}
