//! The flags that turn compression off. They take their values as the server's flags do.

use clap::{ArgAction, Args};

/// The flag of the commands that create a data directory.
#[derive(Debug, Clone, Copy, Args)]
pub struct ValueCompression {
    /// Compress values of more than 1 KiB, as the server's flag does
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub compress_values: bool,
}

/// The flag of the commands that write backups or an archive.
#[derive(Debug, Clone, Copy, Args)]
pub struct FileCompression {
    /// Compress files written in quoin's formats
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub compress: bool,
}
