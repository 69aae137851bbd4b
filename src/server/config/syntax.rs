//! The syntax of single flags.

use super::error::FlagError;
use super::settings::IoBackend;
use super::value::FlagValue;
use crate::logger::{Format, Level, LogOutput};
use quoin_front::SnapshotFormat;

/// Parses a number; `None` for 0.
pub fn non_zero(value: FlagValue<'_>) -> Result<Option<u64>, FlagError> {
    let number = value.number()?;
    Ok(Some(number).filter(|number| *number > 0))
}

/// Parses a log level. As in etcd, upper and lower case are the same here, but not in the values of
/// other flags.
pub fn level(value: FlagValue<'_>) -> Result<Level, FlagError> {
    match &*value.text.to_ascii_lowercase() {
        "debug" => Ok(Level::Debug),
        "" | "info" => Ok(Level::Info),
        "warn" | "warning" => Ok(Level::Warn),
        "error" => Ok(Level::Error),
        "dpanic" | "panic" | "fatal" => Ok(Level::Fatal),
        _ => Err(value.error("debug, info, warn, error or fatal")),
    }
}

pub fn format(value: FlagValue<'_>) -> Result<Format, FlagError> {
    match value.text {
        "" | "json" => Ok(Format::Json),
        "console" => Ok(Format::Console),
        _ => Err(value.error("json or console")),
    }
}

/// Parses a list of origins: `scheme://host`, perhaps with a port, or `*`.
pub fn origins(value: FlagValue<'_>) -> Result<Vec<String>, FlagError> {
    let mut origins = Vec::new();
    for mut part in value.words() {
        // Browsers send the scheme in lower case.
        let scheme = part.find("://").unwrap_or(0);
        part[..scheme].make_ascii_lowercase();
        let host = part
            .strip_prefix("http://")
            .or_else(|| part.strip_prefix("https://"));
        let is_valid = host.is_some_and(|host| !host.is_empty() && !host.contains('/'));
        if part != "*" && !is_valid {
            return Err(value.error("a list of origins such as https://example.org:8443, or *"));
        }
        origins.push(part);
    }
    Ok(origins)
}

/// Parses the destinations of the log. `systemd/journal` means standard error, which systemd passes
/// on to the journal.
pub fn log_outputs(value: FlagValue<'_>) -> Result<Vec<LogOutput>, FlagError> {
    let mut outputs = Vec::new();
    for part in value.items() {
        let output = match part {
            "default" | "stderr" | "systemd/journal" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "" => return Err(value.error("a list of stderr, stdout and files")),
            path => LogOutput::File(path.into()),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    Ok(outputs)
}

/// Parses the I/O backend; `None` if the server is to choose.
pub fn io_backend(value: FlagValue<'_>) -> Result<Option<IoBackend>, FlagError> {
    match value.text {
        "" | "auto" => Ok(None),
        "io_uring" => Ok(Some(IoBackend::IoUring)),
        "epoll" => Ok(Some(IoBackend::Epoll)),
        _ => Err(value.error("auto, io_uring or epoll")),
    }
}

/// Parses the format of backups; `None` stands for `auto`.
pub fn snapshot_format(value: FlagValue<'_>) -> Result<Option<SnapshotFormat>, FlagError> {
    match value.text {
        "" | "auto" => Ok(None),
        "quoin" => Ok(Some(SnapshotFormat::Quoin)),
        "etcd" => Ok(Some(SnapshotFormat::Etcd)),
        _ => Err(value.error("auto, quoin or etcd")),
    }
}

/// Parses `0-3,5` into a sorted list without duplicates.
pub fn cores(value: FlagValue<'_>) -> Result<Vec<usize>, FlagError> {
    let refuse = || value.error("a list of core numbers and ranges such as 0-3,5");
    let mut cores = Vec::new();
    for part in value.text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.trim().parse().map_err(|_| refuse())?;
        let last: usize = last.trim().parse().map_err(|_| refuse())?;
        if first > last || last > 4095 {
            return Err(refuse());
        }
        cores.extend(first..=last);
    }
    cores.sort_unstable();
    cores.dedup();
    Ok(cores)
}
