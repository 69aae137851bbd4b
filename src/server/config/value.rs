//! The value of a flag, and its conversion to the type of a setting.

use super::error::FlagError;
use super::number;
use super::url::{self, Url};
use quoin_etcd::go_duration;
use std::time::Duration;

/// Ends each item of a list from a configuration file, if the items contain commas. No argument and
/// no variable can contain this character.
pub const ITEM_END: &str = "\0";

/// The value of a flag as the operator gave it.
#[derive(Debug, Clone, Copy)]
pub struct FlagValue<'v> {
    /// The name of the flag, for error messages.
    pub name: &'static str,
    pub text: &'v str,
    /// The default of the flag.
    pub default: &'static str,
}

impl<'v> FlagValue<'v> {
    /// Returns the default if the value is empty: for most flags of etcd, the two mean the same.
    pub fn or_default(self) -> Self {
        match self.text {
            "" => FlagValue {
                text: self.default,
                ..self
            },
            _ => self,
        }
    }

    /// Returns the text unless it is empty.
    pub fn non_empty<T: for<'t> From<&'t str>>(self) -> Option<T> {
        Some(self.text).filter(|text| !text.is_empty()).map(T::from)
    }

    /// Returns an integer within the range of `N`.
    pub fn number<N: TryFrom<i128>>(self) -> Result<N, FlagError> {
        let number = number::parse(self.text).ok_or_else(|| self.error("a whole number"))?;
        let FlagValue { name, text, .. } = self;
        N::try_from(number).map_err(|_| FlagError(format!("--{name}: '{text}' is out of range")))
    }

    /// Returns a duration. As in etcd, a negative one counts as zero.
    pub fn duration(self) -> Result<Duration, FlagError> {
        let nanos = go_duration::parse(self.text)
            .ok_or_else(|| self.error("a duration such as 300ms, 5s or 1h30m"))?;
        Ok(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
    }

    /// Returns a duration in nanoseconds.
    pub fn nanos(self) -> Result<u64, FlagError> {
        let nanos = self.duration()?.as_nanos();
        Ok(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    pub fn is_true(self) -> bool {
        boolean(self.text) == Some(true)
    }

    /// Returns a list of URLs, separated by commas.
    pub fn urls(self) -> Result<Vec<Url>, FlagError> {
        match self.text {
            "" => Ok(Vec::new()),
            text => url::parse_urls(self.name, text),
        }
    }

    /// Returns the items of a list, without the spaces around them.
    pub fn items(self) -> impl Iterator<Item = &'v str> {
        let items = match self.text.strip_suffix(ITEM_END) {
            Some(items) => items.split(ITEM_END),
            None => self.text.split(","),
        };
        items.map(str::trim)
    }

    /// Returns the items of a list that are not empty.
    pub fn words(self) -> Vec<String> {
        self.items()
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// Returns the error for a value that is not allowed; `expected` describes the valid ones.
    pub fn error(self, expected: &str) -> FlagError {
        FlagError(format!(
            "--{} must be {expected}, not '{}'",
            self.name, self.text
        ))
    }
}

/// Parses a boolean as Go does, plus the words of YAML 1.1.
pub fn boolean(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" | "yes" | "on" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" | "no" | "off" => Some(false),
        _ => None,
    }
}
