//! Errors in the flags, and remarks about them for the log.

use crate::logger::Level;
use quoin_etcd::url::Url;
use std::fmt;

/// An invalid configuration; the text says how to correct it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagError(pub String);

impl FlagError {
    /// Creates the error for a member whose entry in `--initial-cluster` has other URLs than it
    /// advertises.
    pub fn different_own_urls(listed: &[Url], advertised: &[Url]) -> FlagError {
        let [listed, advertised] = [listed, advertised]
            .map(|urls| Vec::from_iter(urls.iter().map(ToString::to_string)).join(","));
        FlagError(format!(
            "--initial-cluster and --initial-advertise-peer-urls name different URLs for this \
             member: {listed} and {advertised}"
        ))
    }
}

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for FlagError {}

/// A message about a flag that has no effect, or not the same effect as in etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagNotice {
    /// [`Level::Warn`] if the server does not do what the flag asks for.
    pub level: Level,
    /// The message for the operator.
    pub text: String,
}

impl FlagNotice {
    /// Creates a message about a flag that has no effect.
    pub fn info(text: String) -> FlagNotice {
        let level = Level::Info;
        FlagNotice { level, text }
    }

    /// Creates a message about a flag that asks for a missing feature.
    pub fn warn(text: String) -> FlagNotice {
        let level = Level::Warn;
        FlagNotice { level, text }
    }
}
