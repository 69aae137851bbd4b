//! Compresses the values of a restore on all cores, and keeps their events in order.

use crate::ordered_pool::OrderedPool;
use quoin_state::limits::{KIB, MIB};
use quoin_storage::mvcc::{CompressedValue, Event, Value};
use std::ops::Range;

/// A batch goes to a thread when it takes this much memory.
const BATCH_BYTES: usize = 256 * KIB;
/// The caller waits when the threads hold this many bytes of batches, counted before compression.
const QUEUE_BYTES: usize = 16 * MIB;
/// Each thread needs a second batch to work on while its first one waits for the caller.
const THREADS_MAX: usize = QUEUE_BYTES / BATCH_BYTES / 2;

/// Copies of consecutive events.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    /// The keys and the values, as they were pushed.
    data: Vec<u8>,
}

struct Entry {
    /// The event without its key and value.
    event: Event<'static>,
    file_offset: u64,
    key: Range<usize>,
    value: Range<usize>,
    /// Whether the value was compressed before it was pushed.
    is_frame: bool,
    compressed: Option<CompressedValue>,
}

impl Batch {
    /// Passes the events to `write`, each with the file offset that it was pushed with.
    fn write<E>(&self, write: &mut impl FnMut(&Event<'_>, u64) -> Result<(), E>) -> Result<(), E> {
        for entry in &self.entries {
            let pushed = &self.data[entry.value.clone()];
            let event = Event {
                key: &self.data[entry.key.clone()],
                value: match &entry.compressed {
                    Some(compressed) => compressed.value(),
                    None if entry.is_frame => Value::of_frame(pushed).expect("it was a frame"),
                    None => Value::from(pushed),
                },
                ..entry.event
            };
            write(&event, entry.file_offset)?;
        }
        Ok(())
    }

    fn push(&mut self, event: &Event<'_>, file_offset: u64) {
        let entry = Entry {
            event: Event {
                key: b"",
                value: Value::default(),
                ..*event
            },
            file_offset,
            key: self.copy(event.key),
            value: self.copy(event.value.stored()),
            is_frame: event.value.is_compressed(),
            compressed: None,
        };
        self.entries.push(entry);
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
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_frame) {
            entry.compressed = CompressedValue::of(&self.data[entry.value.clone()]);
        }
        self
    }
}

/// A queue of events whose values get the form that a front would give them. A value that is
/// compressed already stays as it is.
#[derive(Default)]
pub(super) struct CompressionQueue {
    is_enabled: bool,
    /// `None` until the first batch is full.
    pool: Option<OrderedPool<Batch, Batch>>,
    filling: Batch,
    /// The bytes of the batches that were sent and not popped.
    queued_bytes: usize,
}

impl CompressionQueue {
    /// Creates a queue. Unless it `is_enabled`, all values keep their form.
    pub fn new(is_enabled: bool) -> CompressionQueue {
        CompressionQueue {
            is_enabled,
            ..CompressionQueue::default()
        }
    }

    /// Adds an event. This call or a later one passes it to `write`, with `file_offset`. The caller
    /// must call [`CompressionQueue::flush`] after the last event.
    pub fn push<E>(
        &mut self,
        event: &Event<'_>,
        file_offset: u64,
        write: &mut impl FnMut(&Event<'_>, u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_empty = self.queued_bytes == 0 && self.filling.entries.is_empty();
        if is_empty && !self.may_compress(event.value) {
            return write(event, file_offset);
        }
        self.filling.push(event, file_offset);
        if self.filling.bytes() < BATCH_BYTES {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.filling);
        self.queued_bytes += batch.bytes();
        let start = || OrderedPool::start("quoin-compress", THREADS_MAX, Batch::compress);
        self.pool.get_or_insert_with(start).push(batch);
        while self.queued_bytes >= QUEUE_BYTES
            && let Some(batch) = self.pop()
        {
            batch.write(write)?;
        }
        Ok(())
    }

    /// Passes all remaining events to `write`.
    pub fn flush<E>(
        &mut self,
        write: &mut impl FnMut(&Event<'_>, u64) -> Result<(), E>,
    ) -> Result<(), E> {
        while let Some(batch) = self.pop() {
            batch.write(write)?;
        }
        std::mem::take(&mut self.filling).compress().write(write)
    }

    fn may_compress(&self, value: Value<'_>) -> bool {
        self.is_enabled && !value.is_compressed() && CompressedValue::is_promising(value.stored())
    }

    /// Waits for the oldest batch in the pool.
    fn pop(&mut self) -> Option<Batch> {
        let batch = self.pool.as_mut()?.pop()?;
        self.queued_bytes -= batch.bytes();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::Revision;
    use std::cell::Cell;

    /// Pushes `count` events with these values in turn, and compares what is written with `expected`.
    /// Returns how many events were left for the flush.
    fn pass(is_enabled: bool, values: &[Value<'_>], expected: &[Value<'_>], count: usize) -> usize {
        let written = Cell::new(0);
        let mut write = |event: &Event<'_>, offset: u64| -> Result<(), ()> {
            let number: usize = written.replace(written.get() + 1);
            assert_eq!(offset, number as u64);
            assert_eq!(event.key, &number.to_le_bytes()[..]);
            assert!(event.value == expected[number % expected.len()], "{number}");
            Ok(())
        };
        let mut queue = CompressionQueue::new(is_enabled);
        for (number, value) in values.iter().cycle().take(count).enumerate() {
            let key = number.to_le_bytes();
            let event = Event {
                revision: Revision::first(2),
                tombstone: false,
                key: &key,
                value: *value,
                create_revision: 2,
                version: 1,
                lease: 0,
                prev: Revision::NONE,
            };
            queue.push(&event, number as u64, &mut write).unwrap();
        }
        let left = count - written.get();
        queue.flush(&mut write).unwrap();
        assert_eq!(written.get(), count);
        left
    }

    #[test]
    fn events_keep_their_order_and_only_plain_long_values_are_compressed() {
        for length in [10_000, 3 * MIB] {
            let zeros = vec![0_u8; length];
            let compressed = CompressedValue::of(&zeros).unwrap();
            let (short, frame) = (Value::from(b"short"), compressed.value());
            let values = [short, Value::from(&zeros), frame, Value::default()];
            let expected = [short, frame, frame, Value::default()];
            let left_max = values.len() * (QUEUE_BYTES + BATCH_BYTES).div_ceil(length);
            assert!(pass(true, &values, &expected, 2 * left_max) <= left_max);
            assert_eq!(pass(false, &values, &values, 100), 0);
            assert_eq!(pass(true, &[short, frame], &[short, frame], 100), 0);
        }
    }

    #[test]
    fn empty_values_fill_the_queue_too() {
        let zeros = vec![0_u8; 10_000];
        let compressed = CompressedValue::of(&zeros).unwrap();
        let left_max = (QUEUE_BYTES + BATCH_BYTES) / size_of::<Entry>();
        let mut values = vec![Value::default(); 2 * left_max];
        let mut expected = values.clone();
        (values[0], expected[0]) = (Value::from(&zeros), compressed.value());
        assert!((1..=left_max).contains(&pass(true, &values, &expected, values.len())));
    }
}
