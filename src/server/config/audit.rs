//! The settings of the audit log.

use super::error::FlagError;
use super::value::{FlagValue, ITEM_END};
use quoin_state::limits;
use std::path::PathBuf;

/// The smallest size of a file, and of the buffer. The longest line fits several times.
const AUDIT_BYTES_MIN: u64 = 64 * limits::KIB as u64;

/// The settings of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditSettings {
    /// The current file; `None` if there is no audit log.
    pub path: Option<PathBuf>,
    /// The prefixes of the keys whose changes are recorded; empty for all keys.
    pub prefixes: Vec<String>,
    /// The size at which the current file is rotated.
    pub file_bytes: u64,
    /// The number of files, the current one included.
    pub files: usize,
    /// The memory for records that wait for the disk.
    pub buffer_bytes: u64,
}

impl AuditSettings {
    /// Adds prefixes. Spaces are part of them, as they are part of keys.
    pub(super) fn add_prefixes(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let prefixes = match value.text.strip_suffix(ITEM_END) {
            Some(items) => items.split(ITEM_END),
            None => value.text.split(","),
        };
        let prefixes = prefixes.filter(|prefix| !prefix.is_empty());
        self.prefixes.extend(prefixes.map(str::to_owned));
        Ok(())
    }

    /// Checks the settings that depend on each other.
    pub(super) fn check(&self) -> Result<(), FlagError> {
        let bytes_min = AUDIT_BYTES_MIN;
        let prefix_bytes = self.prefixes.iter().map(|prefix| prefix.len() + 3);
        let wrong = if self.path.is_none() && !self.prefixes.is_empty() {
            "--audit-prefix has no effect without --audit-log".to_owned()
        } else if self.file_bytes.min(self.buffer_bytes) < bytes_min {
            format!("--audit-log-max-bytes and --audit-buffer-bytes must be at least {bytes_min}")
        } else if self.files < 2 {
            "--audit-log-max-files must be at least 2".to_owned()
        } else if prefix_bytes.sum::<usize>() > limits::AUDIT_PREFIX_BYTES {
            format!(
                "--audit-prefix: the prefixes are limited to {} bytes in total; use shorter ones",
                limits::AUDIT_PREFIX_BYTES
            )
        } else {
            return Ok(());
        };
        Err(FlagError(wrong))
    }
}
