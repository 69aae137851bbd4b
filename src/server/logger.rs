//! The server's log: one line per event, as text or as JSON with the keys of zap.
//!
//! A separate thread writes the lines, which reach it through a bounded queue. So a worker never
//! waits for a terminal, a pipe or a file. Lines that do not fit the queue are dropped, and their
//! number is logged.

use crate::log_file::{LogRotation, RotatingFile};
use jiff::Timestamp;
use quoin_etcd::escapes::escape;
use quoin_transport::sync::lock;
use std::fmt::{self, Write as _};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Lines of the server's log that wait to be written; further lines are dropped.
const LINES_WAITING: usize = 1_024;

/// The severity of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[repr(u8)]
pub enum Level {
    /// Useful for the developers of the server.
    Debug = 0,
    /// Normal operation.
    #[default]
    Info = 1,
    /// Something that the operator should check.
    Warn = 2,
    /// An operation has failed.
    Error = 3,
    /// The process ends because of this event.
    Fatal = 4,
}

/// The format of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum Format {
    /// A JSON object with the same keys as etcd's log: level, ts, caller, msg.
    #[default]
    Json = 0,
    /// Time, level, text.
    Console = 1,
}

/// A destination of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file, which is created if necessary and appended to.
    File(PathBuf),
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Fatal => "fatal",
        }
    }
}

/// The `caller` of lines that this file writes itself.
const THIS_FILE: &str = file!();

/// The time limit for writing the last lines of a process: once for those that wait to be written,
/// and once for the very last one.
const LAST_LINES_TIME: Duration = Duration::from_secs(1);

static LEVEL: AtomicU8 = AtomicU8::new(Level::Info as u8);
static FORMAT: AtomicU8 = AtomicU8::new(Format::Json as u8);
static DROPPED: AtomicU64 = AtomicU64::new(0);
static WRITER: OnceLock<SyncSender<WriterMessage>> = OnceLock::new();
static SINKS: OnceLock<Vec<Sink>> = OnceLock::new();

enum WriterMessage {
    Text(String),
    /// A request for a reply when all lines sent before it have been written.
    Flush(SyncSender<()>),
}

/// An open output.
enum Sink {
    Stderr,
    Stdout,
    File(File),
    Rotating(Mutex<RotatingFile>),
}

impl Sink {
    fn open(output: &LogOutput, rotation: Option<LogRotation>) -> io::Result<Sink> {
        Ok(match output {
            LogOutput::Stderr => Sink::Stderr,
            LogOutput::Stdout => Sink::Stdout,
            LogOutput::File(path) => {
                match rotation.map(|rules| RotatingFile::open(path, rules, warn)) {
                    Some(Ok(file)) => return Ok(Sink::Rotating(Mutex::new(file))),
                    Some(Err(error)) => warn(format!(
                        "the log '{}' is not rotated: {error}",
                        path.display()
                    )),
                    None => {}
                }
                // In append mode, so that logrotate may truncate the file.
                Sink::File(OpenOptions::new().create(true).append(true).open(path)?)
            }
        })
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Sink::Stderr => io::stderr().lock().write_all(bytes),
            Sink::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(bytes)?;
                out.flush()
            }
            Sink::File(file) => {
                let mut file = file;
                file.write_all(bytes)
            }
            Sink::Rotating(file) => lock(file).write(bytes),
        }
    }
}

fn warn(text: String) {
    log(Level::Warn, THIS_FILE, format_args!("{text}"));
}

/// Receives the warnings of the code that the server shares with clients, which uses the `log` crate.
struct SharedCode;

impl log::Log for SharedCode {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        // A library such as rustls would log a line for each bad connection. The server reports those
        // itself, at a limited rate.
        metadata.target().starts_with("quoin")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            let level = match record.level() {
                log::Level::Error => Level::Error,
                _ => Level::Warn,
            };
            log(
                level,
                record.file_static().unwrap_or(THIS_FILE),
                *record.args(),
            );
        }
    }

    fn flush(&self) {}
}

/// Opens the outputs and starts the writing thread. Until then, callers write their lines to
/// standard error themselves. An error names the output that cannot be opened.
pub fn start(
    level: Level,
    format: Format,
    outputs: &[LogOutput],
    rotation: Option<LogRotation>,
) -> Result<(), String> {
    LEVEL.store(level as u8, Ordering::Relaxed);
    FORMAT.store(format as u8, Ordering::Relaxed);
    // This fails only if `start` is called again.
    let _ = log::set_logger(&SharedCode);
    log::set_max_level(log::LevelFilter::Warn);
    // The queue comes first, so that warnings about the outputs reach them. If `start` is called
    // again, the first thread stays; the new one ends because its sender is dropped.
    let (sender, receiver) = sync_channel(LINES_WAITING);
    let _ = WRITER.set(sender);
    let mut sinks = Vec::new();
    for output in outputs {
        let sink = Sink::open(output, rotation);
        sinks.push(sink.map_err(|error| match output {
            LogOutput::File(path) => format!("the log file '{}': {error}", path.display()),
            LogOutput::Stderr | LogOutput::Stdout => error.to_string(),
        })?);
    }
    // If `start` is called again, the first outputs stay.
    let _ = SINKS.set(sinks);
    std::thread::Builder::new()
        .name("quoin-logger".to_owned())
        .spawn(move || write_lines(&receiver))
        .map_err(|error| format!("a thread cannot be started: {error}"))?;
    Ok(())
}

fn write_lines(lines: &Receiver<WriterMessage>) {
    while let Ok(line) = lines.recv() {
        match line {
            WriterMessage::Text(text) => write_now(&text),
            WriterMessage::Flush(done) => {
                let _ = done.send(());
            }
        }
        let dropped = DROPPED.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            write_now(&format_line(
                Level::Warn,
                THIS_FILE,
                format_args!("{dropped} log lines were dropped, because a log output is too slow"),
                &[],
            ));
        }
    }
}

fn write_now(text: &str) {
    // A failure of the output cannot be reported anywhere.
    match SINKS.get() {
        None => {
            let _ = Sink::Stderr.write(text.as_bytes());
        }
        Some(sinks) => {
            for sink in sinks {
                let _ = sink.write(text.as_bytes());
            }
        }
    }
}

/// Whether events of this level are logged.
pub fn enabled(level: Level) -> bool {
    level as u8 >= LEVEL.load(Ordering::Relaxed)
}

/// The value of an additional field of a line.
#[derive(Debug, Clone, Copy)]
pub enum Field<'a> {
    /// A text.
    Text(&'a str),
    /// A number.
    Number(i64),
}

/// Logs an event. Never blocks after [`start`] has been called.
pub fn log(level: Level, caller: &'static str, what: fmt::Arguments<'_>) {
    log_with(level, caller, what, &[]);
}

/// Logs an event with additional fields, each with its key.
pub fn log_with(
    level: Level,
    caller: &'static str,
    what: fmt::Arguments<'_>,
    fields: &[(&str, Field<'_>)],
) {
    if !enabled(level) {
        return;
    }
    let text = format_line(level, caller, what, fields);
    match WRITER.get() {
        None => write_now(&text),
        Some(lines) => {
            if lines.try_send(WriterMessage::Text(text)).is_err() {
                DROPPED.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Waits briefly until all lines logged so far have been written.
pub fn flush() {
    let Some(lines) = WRITER.get() else {
        return;
    };
    let (done, written) = sync_channel(1);
    if lines.try_send(WriterMessage::Flush(done)).is_ok() {
        let _ = written.recv_timeout(LAST_LINES_TIME);
    }
}

/// Ends the process after a failed sync or another error that may affect the data, so that nothing
/// more is acknowledged.
pub fn fatal(what: fmt::Arguments<'_>) -> ! {
    end(Level::Fatal, 2, what)
}

/// Ends the process during the graceful stop that `signal` has requested. As in a shell, the exit
/// code is 128 plus the number of the signal.
pub fn abort_shutdown(signal: i32, what: fmt::Arguments<'_>) -> ! {
    end(Level::Warn, 128 + signal, what)
}

fn end(level: Level, code: i32, what: fmt::Arguments<'_>) -> ! {
    // Two threads may fail at once; a single last message is clearer than two interleaved ones.
    static EXITING: Mutex<()> = Mutex::new(());
    let _only_one = EXITING.lock();
    flush();
    if enabled(level) {
        // The output may block for ever, for example if it is on the disk that has failed. The
        // process must end anyway: a service manager cannot restart a server that hangs.
        let _ = std::thread::Builder::new().spawn(move || {
            std::thread::sleep(LAST_LINES_TIME);
            std::process::exit(code);
        });
        write_now(&format_line(level, THIS_FILE, what, &[]));
    }
    std::process::exit(code);
}

/// Formats an event as one line.
fn format_line(
    level: Level,
    caller: &'static str,
    what: fmt::Arguments<'_>,
    fields: &[(&str, Field<'_>)],
) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let mut text = String::with_capacity(192);
    if FORMAT.load(Ordering::Relaxed) == Format::Console as u8 {
        console_line(&mut text, now, level, what, fields);
    } else {
        json_line(&mut text, now, level, caller, what, fields);
    }
    // Events contain names and keys, which must not control the terminal of whoever reads the log.
    // The only line break is the one at the end.
    escape(text.as_bytes(), &['\n'])
}

/// Appends `"key":"text","other":7`.
fn write_fields(text: &mut String, fields: &[(&str, Field<'_>)]) {
    for (at, (key, value)) in fields.iter().enumerate() {
        let comma = if at == 0 { "" } else { "," };
        // Writing to a string cannot fail, here and below.
        let _ = match value {
            Field::Text(value) => {
                let value = quoin_etcd::json::quoted(value);
                write!(text, "{comma}\"{key}\":{value}")
            }
            Field::Number(value) => write!(text, "{comma}\"{key}\":{value}"),
        };
    }
}

/// Formats `2026-01-31T12:00:00.000000Z info  text {"key":"value"}`; line breaks in the text are
/// escaped.
fn console_line(
    text: &mut String,
    now: Duration,
    level: Level,
    what: fmt::Arguments<'_>,
    fields: &[(&str, Field<'_>)],
) {
    write_time(text, now);
    let _ = write!(text, " {:<5} ", level.name());
    let start = text.len();
    let _ = text.write_fmt(what);
    if text[start..].contains(['\n', '\r']) {
        let clean = text[start..].replace(['\n', '\r'], " | ");
        text.truncate(start);
        text.push_str(&clean);
    }
    if !fields.is_empty() {
        text.push_str(" {");
        write_fields(text, fields);
        text.push('}');
    }
    text.push('\n');
}

/// Formats
/// `{"level":"info","ts":"2026-01-31T12:00:00.000000Z","caller":"runtime/server.rs:1","msg":"text"}`,
/// followed by the fields.
fn json_line(
    text: &mut String,
    now: Duration,
    level: Level,
    caller: &'static str,
    what: fmt::Arguments<'_>,
    fields: &[(&str, Field<'_>)],
) {
    let _ = write!(text, "{{\"level\":\"{}\",\"ts\":\"", level.name());
    write_time(text, now);
    let in_crate = caller.strip_prefix("src/server/");
    let caller = in_crate.or(caller.strip_prefix("src/")).unwrap_or(caller);
    let message = quoin_etcd::json::quoted(&what.to_string());
    let _ = write!(text, "\",\"caller\":\"{caller}\",\"msg\":{message}");
    if !fields.is_empty() {
        text.push(',');
        write_fields(text, fields);
    }
    text.push_str("}\n");
}

/// Formats a time as in the log's lines.
pub fn format_time(time: SystemTime) -> String {
    let mut text = String::new();
    write_time(
        &mut text,
        time.duration_since(UNIX_EPOCH).unwrap_or_default(),
    );
    text
}

/// Writes a time in the format of RFC 3339, in UTC. That format ends with the year 9999.
fn write_time(text: &mut String, now: Duration) {
    let time = Timestamp::UNIX_EPOCH.checked_add(now);
    let _ = write!(text, "{:.6}", time.unwrap_or(Timestamp::MAX));
}

/// Logs an event that interests only the developers of the server.
#[macro_export]
#[doc(hidden)]
macro_rules! log_debug {
    ($($arg:tt)*) => {
        $crate::logger::log(
            $crate::logger::Level::Debug,
            concat!(file!(), ":", line!()),
            format_args!($($arg)*),
        )
    };
}

/// Logs normal operation.
#[macro_export]
#[doc(hidden)]
macro_rules! log_info {
    ($($arg:tt)*) => {
        $crate::logger::log(
            $crate::logger::Level::Info,
            concat!(file!(), ":", line!()),
            format_args!($($arg)*),
        )
    };
}

/// Logs something that the operator should check.
#[macro_export]
#[doc(hidden)]
macro_rules! log_warn {
    ($($arg:tt)*) => {
        $crate::logger::log(
            $crate::logger::Level::Warn,
            concat!(file!(), ":", line!()),
            format_args!($($arg)*),
        )
    };
}

/// Logs a failure.
#[macro_export]
#[doc(hidden)]
macro_rules! log_error {
    ($($arg:tt)*) => {
        $crate::logger::log(
            $crate::logger::Level::Error,
            concat!(file!(), ":", line!()),
            format_args!($($arg)*),
        )
    };
}

#[cfg(test)]
mod tests {
    use super::{Field, Level, console_line, json_line, write_time};
    use std::time::Duration;

    #[test]
    fn times_are_civil() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_400, "2000-02-29T00:00:00.000000Z"),
            (1_772_323_199, "2026-02-28T23:59:59.000000Z"),
            (1_772_323_200, "2026-03-01T00:00:00.000000Z"),
            (u64::MAX, "9999-12-30T22:00:00.999999Z"),
        ] {
            let mut text = String::new();
            write_time(&mut text, Duration::from_secs(seconds));
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn one_event_is_one_line() {
        let mut line = String::new();
        let what = format_args!("a\nb\r\nc");
        let fields = [("key", Field::Text("1\n2"))];
        console_line(&mut line, Duration::ZERO, Level::Warn, what, &fields);
        assert_eq!(line.matches('\n').count(), 1);
        let end = "warn  a | b |  | c {\"key\":\"1\\n2\"}\n";
        assert!(line.ends_with(end), "{line}");
    }

    #[test]
    fn json_has_the_keys_of_zap() {
        let mut line = String::new();
        let what = format_args!("a \"b\"\nc");
        let caller = "src/server/x.rs:7";
        json_line(&mut line, Duration::ZERO, Level::Info, caller, what, &[]);
        let begin = r#"{"level":"info","ts":"1970-01-01T00:00:00.000000Z","caller":"x.rs:7","msg":"a \"b\"\nc""#;
        assert_eq!(line, format!("{begin}}}\n"));
        line.clear();
        let fields = [("a b", Field::Text("\"")), ("n", Field::Number(-7))];
        json_line(
            &mut line,
            Duration::ZERO,
            Level::Info,
            caller,
            what,
            &fields,
        );
        assert_eq!(line, format!("{begin},\"a b\":\"\\\"\",\"n\":-7}}\n"));
    }
}
