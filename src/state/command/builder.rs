//! Builds batches.

use super::format::{
    BATCH_HEADER, BOOT_AT, BatchId, COMMAND_HEADER, COUNT_AT, CommandKind, ENVELOPE_HEADER,
    FRONT_AT, HAS_ENVELOPE, Incarnation, KIND_AT, MAX_BODY, MEMBER_AT, SEQUENCE_AT, VERSION,
    WAITER_AT,
};
use bytes::Bytes;
use quoin_protocol::api::Request;
use quoin_protocol::wire;

/// Collects the writes of one front into a batch.
#[derive(Debug)]
pub struct BatchBuilder {
    incarnation: Incarnation,
    front: u16,
    /// The sequence number of the batch being built.
    pub(super) sequence: u64,
    /// The limits of a batch. A command that is longer than `max_bytes` gets a batch of its own.
    max_bytes: usize,
    max_commands: u32,
    /// Empty, or the header (with the count still missing) and the commands so far.
    bytes: Vec<u8>,
    count: u32,
    longest_command: usize,
    /// The capacity for the next batch: the size of the last one, but at most `max_bytes`.
    reserve: usize,
}

/// A complete batch.
#[derive(Debug, Clone)]
pub struct EncodedBatch {
    /// The id of the batch.
    pub id: BatchId,
    /// The number of commands.
    pub count: u32,
    /// The length of the longest command's body, in bytes.
    pub longest_command: usize,
    /// Whether a command may make a change that is far larger than itself. The builder does not
    /// examine the commands, and sets this to `true`.
    pub may_change_much: bool,
    /// The encoded batch.
    pub bytes: Bytes,
}

/// The command was not added, because the batch is full. Take the batch, then add the command
/// again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchFull;

/// Returns the bytes that an envelope adds to its command.
pub fn envelope_bytes(envelope: &[u8]) -> usize {
    match envelope.len() {
        0 => 0,
        len => ENVELOPE_HEADER + len,
    }
}

impl BatchBuilder {
    /// Creates a builder for one front in one incarnation of a member. A batch contains at most
    /// `max_commands` commands, and at most `max_bytes` bytes unless it is a single command.
    pub fn new(incarnation: Incarnation, front: u16, max_bytes: usize, max_commands: u32) -> Self {
        assert!(max_commands > 0, "a batch holds at least one command");
        BatchBuilder {
            incarnation,
            front,
            sequence: 1,
            max_bytes,
            max_commands,
            bytes: Vec::new(),
            count: 0,
            longest_command: 0,
            reserve: BATCH_HEADER,
        }
    }

    /// Adds a command.
    ///
    /// If the command does not fit in the batch, it is refused and nothing changes; an empty batch
    /// accepts any valid command.
    ///
    /// # Panics
    /// If the body is longer than [`MAX_BODY`]; fronts refuse such requests much earlier.
    #[inline]
    pub fn push(&mut self, waiter: u64, kind: CommandKind, body: &[u8]) -> Result<(), BatchFull> {
        self.push_with_envelope(waiter, &[], kind, body)
    }

    /// Like [`BatchBuilder::push`], with an encoded envelope, which may be empty.
    #[inline]
    pub fn push_with_envelope(
        &mut self,
        waiter: u64,
        envelope: &[u8],
        kind: CommandKind,
        body: &[u8],
    ) -> Result<(), BatchFull> {
        self.push_header(waiter, envelope, kind, body.len())?;
        self.bytes.extend_from_slice(body);
        Ok(())
    }

    /// Adds a write as a command, like [`BatchBuilder::push`]. If the caller has no encoded `body`,
    /// the request is encoded directly into the batch.
    ///
    /// # Panics
    /// If the request is not a write, or if [`wire::body_bytes`] returns an error for it.
    #[inline]
    pub fn push_request(
        &mut self,
        waiter: u64,
        request: &Request<'_>,
        body: Option<&[u8]>,
    ) -> Result<(), BatchFull> {
        let kind = CommandKind::from_wire(wire::request_kind(request)).expect("a write");
        self.push_request_as(waiter, &[], kind, request, body)
    }

    /// Like [`BatchBuilder::push_request`], with an envelope and a choice of the kind of command.
    #[inline]
    pub fn push_request_as(
        &mut self,
        waiter: u64,
        envelope: &[u8],
        kind: CommandKind,
        request: &Request<'_>,
        body: Option<&[u8]>,
    ) -> Result<(), BatchFull> {
        debug_assert_eq!(kind.wire_kind(), Some(wire::request_kind(request)));
        if let Some(body) = body {
            return self.push_with_envelope(waiter, envelope, kind, body);
        }
        let body_bytes = wire::body_bytes(request).expect("the length was checked");
        self.push_header(waiter, envelope, kind, body_bytes)?;
        let start = self.bytes.len();
        wire::write_body(request, &mut self.bytes);
        // With a wrong length in the log, no member could apply this entry or any later one.
        assert_eq!(self.bytes.len() - start, body_bytes, "measured as written");
        Ok(())
    }

    /// Adds the header and the envelope of a command whose body follows.
    #[inline]
    fn push_header(
        &mut self,
        waiter: u64,
        envelope: &[u8],
        kind: CommandKind,
        body_bytes: usize,
    ) -> Result<(), BatchFull> {
        let body_bytes = body_bytes + envelope_bytes(envelope);
        assert!(body_bytes <= MAX_BODY, "a body of {body_bytes} bytes");
        let grown = self.bytes.len() + COMMAND_HEADER + body_bytes;
        if self.count == 0 {
            self.begin(body_bytes);
        } else if self.count == self.max_commands || grown > self.max_bytes {
            return Err(BatchFull);
        }
        let mut header = [0; COMMAND_HEADER];
        header[..KIND_AT].copy_from_slice(&(body_bytes as u32).to_le_bytes());
        header[KIND_AT] = kind as u8 | if envelope.is_empty() { 0 } else { HAS_ENVELOPE };
        header[WAITER_AT..].copy_from_slice(&waiter.to_le_bytes());
        self.bytes.extend_from_slice(&header);
        if !envelope.is_empty() {
            let len = u16::try_from(envelope.len()).expect("the names of users are short");
            self.bytes.extend(len.to_le_bytes());
            self.bytes.extend_from_slice(envelope);
        }
        self.count += 1;
        self.longest_command = self.longest_command.max(body_bytes);
        Ok(())
    }

    /// Returns the sequence number of the batch being built.
    #[inline]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns whether the batch contains no commands.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the number of commands so far.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Returns the number of bytes so far, including headers.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Completes the batch and starts the next one; returns `None` if it is empty.
    pub fn take(&mut self) -> Option<EncodedBatch> {
        if self.count == 0 {
            return None;
        }
        let mut bytes = std::mem::take(&mut self.bytes);
        bytes[COUNT_AT..COUNT_AT + 4].copy_from_slice(&self.count.to_le_bytes());
        self.reserve = bytes.len().min(self.max_bytes);
        let built = EncodedBatch {
            id: BatchId {
                incarnation: self.incarnation,
                front: self.front,
                sequence: self.sequence,
            },
            count: self.count,
            longest_command: std::mem::take(&mut self.longest_command),
            may_change_much: true,
            bytes: bytes.into(),
        };
        self.sequence += 1;
        self.count = 0;
        Some(built)
    }

    fn begin(&mut self, first_body: usize) {
        let first = BATCH_HEADER + COMMAND_HEADER + first_body;
        self.bytes.reserve_exact(self.reserve.max(first));
        let mut header = [0; BATCH_HEADER];
        header[0] = VERSION;
        header[FRONT_AT..COUNT_AT].copy_from_slice(&self.front.to_le_bytes());
        header[MEMBER_AT..BOOT_AT].copy_from_slice(&self.incarnation.member.to_le_bytes());
        header[BOOT_AT..SEQUENCE_AT].copy_from_slice(&self.incarnation.boot.to_le_bytes());
        header[SEQUENCE_AT..].copy_from_slice(&self.sequence.to_le_bytes());
        self.bytes.extend_from_slice(&header);
    }
}
