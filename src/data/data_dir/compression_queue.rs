//! Compresses the values of a restore on all cores, and keeps their events in order.

use quoin_state::limits::{KIB, MIB};
use quoin_storage::mvcc::{CompressedValue, Event, Value};
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

/// A batch goes to a thread when it takes this much memory.
const BATCH_BYTES: usize = 256 * KIB;
/// The caller waits when the threads hold this many bytes of batches, counted before compression.
const QUEUE_BYTES: usize = 16 * MIB;
/// Each thread needs a second batch to work on while its first one waits for the caller.
const THREADS_MAX: usize = QUEUE_BYTES / BATCH_BYTES / 2;

/// Copies of consecutive events.
#[derive(Default)]
pub(super) struct Batch {
    entries: Vec<Entry>,
    /// The keys and the uncompressed values.
    data: Vec<u8>,
}

struct Entry {
    /// The event without its key and value.
    event: Event<'static>,
    file_offset: u64,
    key: Range<usize>,
    value: Range<usize>,
    compressed: Option<CompressedValue>,
}

impl Batch {
    /// Returns the events, each with the file offset that it was pushed with.
    pub fn events(&self) -> impl Iterator<Item = (Event<'_>, u64)> {
        self.entries.iter().map(|entry| {
            let event = Event {
                key: &self.data[entry.key.clone()],
                value: match &entry.compressed {
                    Some(compressed) => compressed.value(),
                    None => Value::from(&self.data[entry.value.clone()]),
                },
                ..entry.event
            };
            (event, entry.file_offset)
        })
    }

    fn bytes(&self) -> usize {
        self.data.len() + size_of_val(self.entries.as_slice())
    }

    fn copy(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.data.len();
        self.data.extend_from_slice(bytes);
        start..self.data.len()
    }

    fn compress(mut self) -> Batch {
        for entry in &mut self.entries {
            entry.compressed = CompressedValue::of(&self.data[entry.value.clone()]);
        }
        self
    }
}

/// The channels of a thread, which ends when they are dropped.
struct Compressor {
    input: Sender<Batch>,
    output: Receiver<Batch>,
}

impl Compressor {
    fn spawn() -> io::Result<Compressor> {
        let (input, batches) = mpsc::channel::<Batch>();
        let (results, output) = mpsc::channel();
        let run = move || {
            batches
                .iter()
                .try_for_each(|batch| results.send(batch.compress()))
        };
        thread::Builder::new()
            .name("quoin-compress".to_owned())
            .spawn(run)?;
        Ok(Compressor { input, output })
    }
}

/// A queue of events whose values get the form that a front would give them.
///
/// The threads get the batches round-robin, so the results are collected in the same order.
pub(super) struct CompressionQueue {
    threads: Vec<Compressor>,
    filling: Batch,
    sent_batches: usize,
    popped_batches: usize,
    /// The bytes of the batches that were sent and not popped.
    queued_bytes: usize,
}

impl CompressionQueue {
    /// Starts a thread for each core.
    pub fn start() -> io::Result<CompressionQueue> {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = (0..cores.min(THREADS_MAX)).map(|_| Compressor::spawn());
        Ok(CompressionQueue {
            threads: threads.collect::<io::Result<_>>()?,
            filling: Batch::default(),
            sent_batches: 0,
            popped_batches: 0,
            queued_bytes: 0,
        })
    }

    /// Returns whether the caller must pop a batch before it pushes another event.
    pub fn is_full(&self) -> bool {
        self.queued_bytes >= QUEUE_BYTES
    }

    /// Adds an event, whose value must not be compressed.
    pub fn push(&mut self, event: &Event<'_>, file_offset: u64) {
        assert!(!event.value.is_compressed(), "a value is compressed twice");
        let entry = Entry {
            event: Event {
                key: b"",
                value: Value::default(),
                ..*event
            },
            file_offset,
            key: self.filling.copy(event.key),
            value: self.filling.copy(event.value.stored()),
            compressed: None,
        };
        self.filling.entries.push(entry);
        if self.filling.bytes() >= BATCH_BYTES {
            let batch = std::mem::take(&mut self.filling);
            self.queued_bytes += batch.bytes();
            let thread = &self.threads[self.sent_batches % self.threads.len()];
            thread
                .input
                .send(batch)
                .expect("compressing does not panic");
            self.sent_batches += 1;
        }
    }

    /// Waits for the oldest events; `None` if the queue is empty.
    pub fn pop(&mut self) -> Option<Batch> {
        if self.popped_batches == self.sent_batches {
            let rest = std::mem::take(&mut self.filling);
            return (!rest.entries.is_empty()).then(|| rest.compress());
        }
        let thread = &self.threads[self.popped_batches % self.threads.len()];
        let batch = thread.output.recv().expect("compressing does not panic");
        self.popped_batches += 1;
        self.queued_bytes -= batch.bytes();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::Revision;

    #[test]
    fn values_of_zeros_and_empty_ones_fill_the_queue_and_keep_their_order() {
        for length in [0, 10_000, 3 * MIB] {
            let value = vec![0; length];
            let event = Event {
                revision: Revision::first(2),
                tombstone: false,
                key: b"k",
                value: Value::from(&value),
                create_revision: 2,
                version: 1,
                lease: 0,
                prev: Revision::NONE,
            };
            let mut queue = CompressionQueue::start().unwrap();
            let count =
                (QUEUE_BYTES + BATCH_BYTES).div_ceil(length + size_of::<Entry>()) as u64 + 1;
            (0..count).for_each(|offset| queue.push(&event, offset));
            assert!(queue.is_full(), "{length}");
            let mut offsets = 0..count;
            while let Some(batch) = queue.pop() {
                for (event, offset) in batch.events() {
                    assert_eq!(Some(offset), offsets.next());
                    assert_eq!(event.value.is_compressed(), length > 0);
                }
            }
            assert!(offsets.is_empty() && !queue.is_full());
        }
    }
}
