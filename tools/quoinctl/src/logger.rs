//! Prints the log messages of the client library to standard error.

use log::{LevelFilter, Log, Metadata, Record};

struct Logger;

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Leave out what the line editor logs, and the sizes that quoinctl's errors contain.
        metadata.target().starts_with("quoin") && metadata.target() != "quoin::sizes"
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            eprintln!("{}", record.args());
        }
    }

    fn flush(&self) {}
}

/// Starts printing warnings, for example about a server that cannot be reached yet; with `debug`,
/// all messages.
pub fn start(debug: bool) {
    log::set_max_level(if debug {
        LevelFilter::Debug
    } else {
        LevelFilter::Warn
    });
    // This fails only if the logger is set already.
    let _ = log::set_logger(&Logger);
}
