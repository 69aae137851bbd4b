//! The bytes of commands with envelopes, and of those that change users.

use super::{Batch, BatchBuilder, CommandError, CommandKind, fuzz_batch};
use crate::command::Incarnation;
use proptest::prelude::*;

#[rustfmt::skip]
const GOLDEN: &[u8] = &[
    1, 0, 3, 0, 3, 0, 0, 0,
    1, 0, 0, 0, 0, 0, 0, 0,
    2, 0, 0, 0, 0, 0, 0, 0,
    1, 0, 0, 0, 0, 0, 0, 0,
    7, 0, 0, 0, 0x81, 4, 0, 0, 0, 0, 0, 0, 0, 2, 0, b's', b't', b'p', b'u', b't',
    2, 0, 0, 0, 0x0d, 5, 0, 0, 0, 0, 0, 0, 0, 8, 1,
    5, 0, 0, 0, 0x8d, 6, 0, 0, 0, 0, 0, 0, 0, 1, 0, b's', 8, 2,
];

/// A waiter, an envelope, a kind and a body.
type Parts<'a> = (u64, &'a [u8], CommandKind, &'a [u8]);

fn build(commands: &[Parts<'_>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Incarnation { member: 1, boot: 2 }, 3, usize::MAX, 100);
    for &(waiter, envelope, kind, body) in commands {
        builder
            .push_with_envelope(waiter, envelope, kind, body)
            .unwrap();
    }
    builder.take().unwrap().bytes.to_vec()
}

fn read(batch: &[u8]) -> Vec<Parts<'_>> {
    let commands = Batch::decode(batch).unwrap().commands();
    commands
        .map(|of| (of.waiter, of.envelope, of.kind, of.body))
        .collect()
}

#[test]
fn the_bytes_are_those_of_the_format() {
    let commands: [Parts<'_>; 3] = [
        (4, b"st", CommandKind::Put, b"put"),
        (5, b"", CommandKind::Auth, &[8, 1]),
        (6, b"s", CommandKind::Auth, &[8, 2]),
    ];
    assert_eq!(build(&commands), GOLDEN);
    assert_eq!(read(GOLDEN), commands);
    let kept = Batch::decode(GOLDEN).unwrap().retain(|of| of.waiter != 4);
    assert_eq!(read(&kept.unwrap().bytes), commands[1..]);
}

#[test]
fn an_envelope_that_is_empty_or_longer_than_its_command_is_refused() {
    for (at, byte) in [(45, 0), (45, 6), (46, 1), (32, 1), (56, 0x8d)] {
        let mut bytes = GOLDEN.to_vec();
        bytes[at] = byte;
        let cut_off = CommandError::Truncated { len: GOLDEN.len() };
        assert_eq!(Batch::decode(&bytes), Err(cut_off), "{at}: {byte}");
    }
}

#[test]
fn every_flipped_bit_is_refused_or_read_as_written() {
    for bit in 0..GOLDEN.len() * 8 {
        let mut bytes = GOLDEN.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fuzz_batch(&bytes);
    }
}

fn some_bytes() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![Just(Vec::new()), prop::collection::vec(any::<u8>(), 0..300)]
}

proptest! {
    #[test]
    fn what_is_built_is_decoded(
        given in prop::collection::vec((any::<u64>(), some_bytes(), 1u8..=13, some_bytes()), 1..9),
    ) {
        let kind = |code: &u8| CommandKind::from_code(*code).unwrap();
        let commands: Vec<Parts<'_>> = given
            .iter()
            .map(|(waiter, envelope, code, body)| (*waiter, &envelope[..], kind(code), &body[..]))
            .collect();
        let batch = build(&commands);
        prop_assert_eq!(read(&batch), commands);
    }
}
