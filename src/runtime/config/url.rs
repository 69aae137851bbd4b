//! URLs in flags.

use super::error::FlagError;
use crate::etcd::url::parse;
pub use crate::etcd::url::{Address, Url};

/// Parses a comma-separated list of URLs.
pub fn parse_urls(name: &str, value: &str) -> Result<Vec<Url>, FlagError> {
    let read = |url| parse(url).map_err(|why| FlagError(format!("--{name}: '{url}' {why}")));
    value.split(',').map(str::trim).map(read).collect()
}
