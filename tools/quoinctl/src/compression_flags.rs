//! The flags that control compression. They take their values as the server's flags do.

use clap::{ArgAction, Args, ValueEnum};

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
    /// Compress files written in quoin's formats: true, false, or max for the smallest snapshots, which
    /// take longer to save and restore
    #[arg(
        long,
        value_name = "MODE",
        value_enum,
        default_value = "true",
        hide_possible_values = true
    )]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    compress: Mode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    True,
    False,
    Max,
}

impl FileCompression {
    /// The value `false`.
    pub const OFF: FileCompression = FileCompression {
        compress: Mode::False,
    };

    /// Returns whether files are compressed.
    pub fn is_on(self) -> bool {
        self.compress != Mode::False
    }

    /// Returns whether the values of a snapshot may stay as the server has stored them.
    pub fn keeps_stored_values(self) -> bool {
        self.compress == Mode::True
    }
}
