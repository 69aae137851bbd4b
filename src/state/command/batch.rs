//! Reads batches.

use super::builder::{BatchBuilder, EncodedBatch};
use super::format::{
    BATCH_HEADER, BOOT_AT, BatchId, COMMAND_HEADER, COUNT_AT, CommandKind, ENVELOPE_HEADER,
    FRONT_AT, HAS_ENVELOPE, Incarnation, KIND_AT, MAX_BODY, MEMBER_AT, SEQUENCE_AT, VERSION,
    WAITER_AT,
};
use quoin_protocol::api::Request;
use quoin_protocol::wire::{self, Malformed};
use quoin_storage::page;
use std::fmt;

/// How far ahead of the decoder a batch is prefetched.
const PREFETCH_BYTES: usize = 2 << 10;

/// A command, borrowed from its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Command<'a> {
    /// The front's id of the waiter.
    pub waiter: u64,
    /// The kind of command.
    pub kind: CommandKind,
    /// The archive of the request, which is not validated yet.
    pub body: &'a [u8],
    /// Who has sent the request, encoded and not validated yet; empty if the command does not say.
    pub envelope: &'a [u8],
}

impl<'a> Command<'a> {
    /// Decodes the request in place. A change of users or roles is no request.
    #[inline(always)]
    pub fn request(&self) -> Result<Request<'a>, Malformed> {
        let kind = self.kind.wire_kind();
        wire::decode_request(
            kind.ok_or(Malformed::UnknownKind(self.kind as u8))?,
            self.body,
        )
    }
}

/// A batch whose framing has been checked completely.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch<'a> {
    id: BatchId,
    count: u32,
    commands: &'a [u8],
}

/// Why bytes are not a valid batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandError {
    /// The bytes end inside a header or a body.
    Truncated {
        /// The number of bytes.
        len: usize,
    },
    /// The batch has a format version that this build does not support.
    UnknownVersion(u8),
    /// Reserved flags are set.
    UnknownFlags(u8),
    /// The batch contains no commands.
    Empty,
    /// The batch contains a command of an unknown kind.
    UnknownKind {
        /// The offset of the command's header in the batch.
        at: usize,
        /// The unknown kind.
        kind: u8,
    },
    /// The body of a command exceeds the limit.
    BodyTooLong {
        /// The offset of the command's header in the batch.
        at: usize,
        /// The length of the body according to the header.
        len: u32,
    },
    /// There are bytes after the last command.
    TrailingBytes {
        /// The offset of the first byte after the last command.
        at: usize,
    },
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandError::Truncated { len } => write!(f, "a batch of commands ends at byte {len}"),
            CommandError::UnknownVersion(v) => {
                write!(
                    f,
                    "a batch of commands in format {v}; this release supports format {VERSION}"
                )
            }
            CommandError::UnknownFlags(v) => write!(f, "a batch of commands with flags {v:#04x}"),
            CommandError::Empty => f.write_str("a batch of no commands"),
            CommandError::UnknownKind { at, kind } => {
                write!(
                    f,
                    "a command of unknown kind {kind} at byte {at} of its batch"
                )
            }
            CommandError::BodyTooLong { at, len } => {
                write!(f, "a command of {len} bytes at byte {at} of its batch")
            }
            CommandError::TrailingBytes { at } => {
                write!(
                    f,
                    "bytes after the last command, from byte {at} of the batch"
                )
            }
        }
    }
}

impl std::error::Error for CommandError {}

impl<'a> Batch<'a> {
    /// Decodes a batch and checks its framing completely, so that iterating over it cannot fail.
    pub fn decode(bytes: &'a [u8]) -> Result<Batch<'a>, CommandError> {
        Batch::decode_each(bytes, |_, _| Ok(()))
    }

    /// Like [`Batch::decode`], and passes each command to `visit` as soon as its framing is checked.
    #[inline]
    pub fn decode_each<E: From<CommandError>>(
        bytes: &'a [u8],
        mut visit: impl FnMut(BatchId, Command<'a>) -> Result<(), E>,
    ) -> Result<Batch<'a>, E> {
        let (id, count) = decode_header(bytes)?;
        let mut at = BATCH_HEADER;
        let mut prefetched = 0;
        for _ in 0..count {
            // Another core may have written the batch, and each command's length leads to the next one.
            prefetched = prefetched.max(at);
            while prefetched < bytes.len().min(at + PREFETCH_BYTES) {
                page::prefetch(&bytes[prefetched]);
                prefetched += page::CACHE_LINE;
            }
            visit(id, take_command(bytes, &mut at)?)?;
        }
        if at != bytes.len() {
            return Err(CommandError::TrailingBytes { at }.into());
        }
        Ok(Batch {
            id,
            count,
            commands: &bytes[BATCH_HEADER..],
        })
    }

    /// Returns the id of the batch.
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Returns the id of a batch and its number of commands according to the header, without
    /// checking the rest.
    pub fn head(bytes: &[u8]) -> Option<(BatchId, u32)> {
        decode_header(bytes).ok()
    }

    /// Returns the number of commands, at least one.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the same batch with only the commands for which `retain` returns true; `None` if
    /// there are none.
    pub fn retain(&self, mut retain: impl FnMut(&Command<'a>) -> bool) -> Option<EncodedBatch> {
        let mut kept = BatchBuilder::new(self.id.incarnation, self.id.front, usize::MAX, u32::MAX);
        kept.sequence = self.id.sequence;
        for command in self.commands().filter(|command| retain(command)) {
            // This builder has no limits, so it is never full.
            let _ = kept.push_with_envelope(
                command.waiter,
                command.envelope,
                command.kind,
                command.body,
            );
        }
        kept.take()
    }

    /// Returns the commands in order.
    pub fn commands(&self) -> Commands<'a> {
        Commands {
            bytes: self.commands,
            next: 0,
        }
    }
}

/// Iterates over the commands of a checked batch.
#[derive(Debug, Clone)]
pub struct Commands<'a> {
    bytes: &'a [u8],
    next: usize,
}

impl<'a> Iterator for Commands<'a> {
    type Item = Command<'a>;

    #[inline]
    fn next(&mut self) -> Option<Command<'a>> {
        // `Batch::decode` has checked these bytes, so only their end is an error.
        take_command(self.bytes, &mut self.next).ok()
    }
}

fn decode_header(bytes: &[u8]) -> Result<(BatchId, u32), CommandError> {
    // The version is checked first, because a later format may have a header of another size.
    match bytes.first() {
        None => return Err(CommandError::Truncated { len: 0 }),
        Some(&VERSION) => {}
        Some(&other) => return Err(CommandError::UnknownVersion(other)),
    }
    if bytes.len() < BATCH_HEADER {
        return Err(CommandError::Truncated { len: bytes.len() });
    }
    if bytes[1] != 0 {
        return Err(CommandError::UnknownFlags(bytes[1]));
    }
    let count = u32_at(bytes, COUNT_AT);
    if count == 0 {
        return Err(CommandError::Empty);
    }
    let id = BatchId {
        incarnation: Incarnation {
            member: u64_at(bytes, MEMBER_AT),
            boot: u64_at(bytes, BOOT_AT),
        },
        front: u16::from_le_bytes([bytes[FRONT_AT], bytes[FRONT_AT + 1]]),
        sequence: u64_at(bytes, SEQUENCE_AT),
    };
    Ok((id, count))
}

/// Returns the command at the offset `next`, and advances past it.
#[inline(always)]
fn take_command<'a>(bytes: &'a [u8], next: &mut usize) -> Result<Command<'a>, CommandError> {
    let at = *next;
    let truncated = CommandError::Truncated { len: bytes.len() };
    let header = bytes.get(at..at + COMMAND_HEADER).ok_or(truncated)?;
    let len = u32_at(header, 0);
    if len as usize > MAX_BODY {
        return Err(CommandError::BodyTooLong { at, len });
    }
    let code = header[KIND_AT];
    let kind = CommandKind::from_code(code & !HAS_ENVELOPE)
        .ok_or(CommandError::UnknownKind { at, kind: code })?;
    *next = at + COMMAND_HEADER + len as usize;
    let content = bytes.get(at + COMMAND_HEADER..*next).ok_or(truncated)?;
    let (envelope, body) = split_envelope(code, content).ok_or(truncated)?;
    Ok(Command {
        waiter: u64_at(header, WAITER_AT),
        kind,
        body,
        envelope,
    })
}

/// Returns the envelope and the body in what follows the header of a command; `None` if the envelope that
/// `kind` announces is empty or cut off.
#[inline]
fn split_envelope(kind: u8, content: &[u8]) -> Option<(&[u8], &[u8])> {
    if kind & HAS_ENVELOPE == 0 {
        return Some((&[], content));
    }
    let (len, rest) = content.split_first_chunk::<ENVELOPE_HEADER>()?;
    let parts = rest.split_at_checked(u16::from_le_bytes(*len).into());
    parts.filter(|(envelope, _)| !envelope.is_empty())
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(raw)
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(raw)
}

/// Decodes arbitrary bytes, and checks that every accepted batch is encoded to the same bytes
/// again. This is the entry point of the fuzz target and of the tests below.
#[doc(hidden)]
pub fn fuzz_batch(bytes: &[u8]) {
    let Ok(batch) = Batch::decode(bytes) else {
        return;
    };
    // The builder increments the sequence number; no front ever reaches the largest one.
    if batch.id().sequence == u64::MAX {
        return;
    }
    let mut seen = 0;
    let again = batch.retain(|_| {
        seen += 1;
        true
    });
    assert_eq!(seen, batch.count(), "a checked batch is walked to its end");
    let again = again.expect("a batch is never empty");
    assert_eq!(again.bytes, bytes, "one batch has one encoding");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::builder::BatchFull;
    use proptest::prelude::*;

    const INCARNATION: Incarnation = Incarnation {
        member: 0x1112_1314_1516_1718,
        boot: 0x2122_2324_2526_2728,
    };

    fn golden() -> BatchBuilder {
        let mut builder = BatchBuilder::new(INCARNATION, 3, 1 << 20, 100);
        builder.sequence = 0x3132_3334_3536_3738;
        builder
            .push(0x4142_4344_4546_4748, CommandKind::Put, b"abc")
            .unwrap();
        builder.push(1, CommandKind::Compact, b"").unwrap();
        builder
    }

    #[rustfmt::skip]
    const GOLDEN: &[u8] = &[
        1, 0, 3, 0, 2, 0, 0, 0,
        0x18, 0x17, 0x16, 0x15, 0x14, 0x13, 0x12, 0x11,
        0x28, 0x27, 0x26, 0x25, 0x24, 0x23, 0x22, 0x21,
        0x38, 0x37, 0x36, 0x35, 0x34, 0x33, 0x32, 0x31,
        3, 0, 0, 0, 1, 0x48, 0x47, 0x46, 0x45, 0x44, 0x43, 0x42, 0x41, b'a', b'b', b'c',
        0, 0, 0, 0, 4, 1, 0, 0, 0, 0, 0, 0, 0,
    ];

    #[test]
    fn the_kinds_of_transactions_keep_their_numbers_and_bounds() {
        use crate::command::TxnBound::{Nothing, Reads, ReadsAndDeletes};
        for (code, bound) in [(3, Nothing), (10, ReadsAndDeletes), (12, Reads)] {
            let kind = CommandKind::from_code(code).unwrap();
            assert_eq!(
                (kind.wire_kind(), kind.txn_bound()),
                (Some(quoin_protocol::wire::Kind::Txn), bound)
            );
        }
    }

    #[test]
    fn the_kinds_of_atomic_operations_keep_their_numbers() {
        use quoin_protocol::wire::Kind::{Add, Append, Claim, ClaimWait};
        for (code, frame) in [(19, Add), (20, Append), (21, Claim)] {
            assert_eq!(CommandKind::from_wire(frame).map(|it| it as u8), Some(code));
        }
        let compressed = CommandKind::Append.with_compression();
        assert_eq!(compressed.map(|it| it as u8), Some(22));
        assert_eq!(CommandKind::from_wire(ClaimWait), None);
    }

    #[test]
    fn the_bytes_are_those_of_the_format() {
        let built = golden().take().unwrap();
        assert_eq!(built.bytes, GOLDEN);
        assert_eq!((built.id.sequence, built.count), (0x3132_3334_3536_3738, 2));
        let batch = Batch::decode(GOLDEN).unwrap();
        assert_eq!(
            batch.id(),
            BatchId {
                incarnation: INCARNATION,
                front: 3,
                sequence: 0x3132_3334_3536_3738
            }
        );
        let commands: Vec<_> = batch.commands().collect();
        assert_eq!(commands[0].waiter, 0x4142_4344_4546_4748);
        assert_eq!(
            (commands[0].kind, commands[0].body),
            (CommandKind::Put, &b"abc"[..])
        );
        assert_eq!(
            commands[1],
            Command {
                waiter: 1,
                kind: CommandKind::Compact,
                body: b"",
                envelope: b"",
            }
        );
        assert_eq!(commands.len(), 2);
    }

    #[test]
    fn every_shorter_or_longer_form_is_refused() {
        for len in 0..GOLDEN.len() {
            let error = Batch::decode(&GOLDEN[..len]).unwrap_err();
            assert_eq!(error, CommandError::Truncated { len });
        }
        let mut longer = GOLDEN.to_vec();
        longer.push(0);
        assert_eq!(
            Batch::decode(&longer),
            Err(CommandError::TrailingBytes { at: GOLDEN.len() })
        );
    }

    #[test]
    fn each_wrong_field_is_named() {
        let with = |at: usize, value: u8| {
            let mut bytes = GOLDEN.to_vec();
            bytes[at] = value;
            Batch::decode(&bytes).unwrap_err()
        };
        assert_eq!(with(0, 2), CommandError::UnknownVersion(2));
        assert_eq!(with(1, 1), CommandError::UnknownFlags(1));
        assert_eq!(with(COUNT_AT, 0), CommandError::Empty);
        assert_eq!(
            with(COUNT_AT, 3),
            CommandError::Truncated { len: GOLDEN.len() }
        );
        assert_eq!(with(COUNT_AT, 1), CommandError::TrailingBytes { at: 48 });
        assert_eq!(with(36, 0), CommandError::UnknownKind { at: 32, kind: 0 });
        assert_eq!(with(36, 99), CommandError::UnknownKind { at: 32, kind: 99 });
        assert_eq!(
            with(35, 0xff),
            CommandError::BodyTooLong {
                at: 32,
                len: 0xff00_0003
            }
        );
    }

    #[test]
    fn every_flipped_bit_is_refused_or_read_as_written() {
        for bit in 0..GOLDEN.len() * 8 {
            let mut bytes = GOLDEN.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fuzz_batch(&bytes);
        }
    }

    #[test]
    fn a_full_batch_refuses_and_keeps_what_it_has() {
        let mut builder =
            BatchBuilder::new(INCARNATION, 0, BATCH_HEADER + 2 * (COMMAND_HEADER + 10), 9);
        builder.push(1, CommandKind::Put, &[7; 10]).unwrap();
        builder.push(2, CommandKind::Put, &[8; 10]).unwrap();
        assert_eq!(builder.push(3, CommandKind::Put, b""), Err(BatchFull));
        let first = builder.take().unwrap();
        assert_eq!((first.count, first.id.sequence), (2, 1));
        assert!(builder.take().is_none());

        // A command over the limit is alone in its batch.
        builder.push(3, CommandKind::Txn, &[9; 1000]).unwrap();
        assert_eq!(builder.push(4, CommandKind::Put, b""), Err(BatchFull));
        let second = builder.take().unwrap();
        assert_eq!((second.count, second.id.sequence), (1, 2));
        assert_eq!(
            Batch::decode(&second.bytes)
                .unwrap()
                .commands()
                .next()
                .unwrap()
                .body
                .len(),
            1000
        );
    }

    #[test]
    fn commands_are_taken_out_of_a_batch() {
        let batch = Batch::decode(GOLDEN).unwrap();
        let whole = batch.retain(|_| true).unwrap();
        assert_eq!(whole.bytes, GOLDEN);
        let one = batch.retain(|command| command.waiter == 1).unwrap();
        let one = Batch::decode(&one.bytes).unwrap();
        assert_eq!((one.id(), one.count()), (batch.id(), 1));
        assert!(batch.retain(|_| false).is_none());
    }

    #[test]
    fn the_number_of_commands_is_bounded_too() {
        let mut builder = BatchBuilder::new(INCARNATION, 0, 1 << 20, 2);
        builder.push(1, CommandKind::Put, b"a").unwrap();
        builder.push(2, CommandKind::Put, b"b").unwrap();
        assert_eq!(builder.push(3, CommandKind::Put, b"c"), Err(BatchFull));
    }

    proptest! {
        #[test]
        fn what_is_built_is_decoded(
            commands in prop::collection::vec(
                (any::<u64>(), 1u8..=11, prop::collection::vec(any::<u8>(), 0..200)), 1..40),
        ) {
            let mut builder = BatchBuilder::new(INCARNATION, 9, usize::MAX, u32::MAX);
            for (waiter, kind, body) in &commands {
                let kind = CommandKind::from_code(*kind).unwrap();
                builder.push(*waiter, kind, body).unwrap();
            }
            let built = builder.take().unwrap();
            let batch = Batch::decode(&built.bytes).unwrap();
            prop_assert_eq!(batch.count() as usize, commands.len());
            for (read, (waiter, kind, body)) in batch.commands().zip(&commands) {
                prop_assert_eq!(read.waiter, *waiter);
                prop_assert_eq!(read.kind as u8, *kind);
                prop_assert_eq!(read.body, &body[..]);
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            fuzz_batch(&bytes);
            if bytes.len() > 8 {
                // Makes the bytes pass the first checks more often than random ones would.
                bytes[0] = VERSION;
                bytes[1] = 0;
                bytes[4..8].copy_from_slice(&[1, 0, 0, 0]);
                fuzz_batch(&bytes);
            }
        }
    }
}
