//! Creates the items of a run, and checks that each is completed once.
//!
//! A value begins with the start time of its put and with the number of the item.

use crate::options::Options;
use crate::record::Failure;
use crate::workload::TIMESTAMP_BYTES;

/// The length of the time and the number.
pub const HEADER_BYTES: usize = TIMESTAMP_BYTES + size_of::<u64>();

/// The number of different sections of the filler.
const FILLERS: usize = 4096;

/// The items that have been created.
pub struct Items {
    filler: Vec<u8>,
    value_size: usize,
    /// By the number of the item.
    is_completed: Vec<bool>,
    completed: u64,
}

impl Items {
    pub fn new(options: &Options) -> Items {
        let value_size = options.value_size.max(HEADER_BYTES);
        Items {
            filler: options.content.bytes(value_size + FILLERS, options.seed),
            value_size,
            is_completed: Vec::new(),
            completed: 0,
        }
    }

    pub fn created(&self) -> u64 {
        self.is_completed.len() as u64
    }

    pub fn completed(&self) -> u64 {
        self.completed
    }

    /// Returns the value of a new item, whose put has the start time `start`.
    pub fn create(&mut self, start: u64) -> Vec<u8> {
        let number = self.is_completed.len();
        self.is_completed.push(false);
        let mut value = self.filler[number % FILLERS..][..self.value_size].to_vec();
        value[..TIMESTAMP_BYTES].copy_from_slice(&start.to_le_bytes());
        value[TIMESTAMP_BYTES..HEADER_BYTES].copy_from_slice(&(number as u64).to_le_bytes());
        value
    }

    /// Records that the server has acknowledged the completion of an item.
    pub fn complete(&mut self, value: &[u8]) -> Result<(), Failure> {
        let number = value
            .get(TIMESTAMP_BYTES..)
            .and_then(|rest| rest.first_chunk::<8>());
        let number = number.and_then(|bytes| usize::try_from(u64::from_le_bytes(*bytes)).ok());
        let is_completed = number.and_then(|number| self.is_completed.get_mut(number));
        let is_completed = is_completed.ok_or("an item was delivered that this run did not put")?;
        if std::mem::replace(is_completed, true) {
            return Err("an item was completed twice".into());
        }
        self.completed += 1;
        Ok(())
    }

    /// Checks the number of items that the queue has at the end of a run without failures.
    pub fn check_left(&self, stored: u64) -> Result<(), Failure> {
        let (created, completed) = (self.created(), self.completed);
        if stored == created - completed {
            return Ok(());
        }
        Err(
            format!("{created} items were put and {completed} completed, but {stored} are left")
                .into(),
        )
    }
}
