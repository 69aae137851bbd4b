//! Shows how far a long step is.

use std::io::{self, IsTerminal as _, Write as _};

/// The length of a progress bar in characters.
const BAR_WIDTH: usize = 30;

/// A progress bar on standard error, if that is a terminal. It disappears when it is dropped.
pub struct Bar {
    label: &'static str,
    /// The percentage that is shown.
    shown: Option<u64>,
    is_terminal: bool,
}

impl Bar {
    pub fn new(label: &'static str) -> Bar {
        Bar {
            label,
            shown: None,
            is_terminal: io::stderr().is_terminal(),
        }
    }

    pub fn show(&mut self, done: u64, total: u64) {
        let percent = (done.saturating_mul(100) / total.max(1)).min(100);
        if self.is_terminal && self.shown.replace(percent) != Some(percent) {
            let filled = "#".repeat(percent as usize * BAR_WIDTH / 100);
            let line = format!("\r    {} [{filled:<BAR_WIDTH$}] {percent:3}%", self.label);
            // The command does not depend on its progress bar.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        if self.shown.is_some() {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}
