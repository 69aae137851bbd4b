//! The configuration: flags with etcd's names, from the command line, the environment or etcd's
//! configuration file.
//!
//! Reading order: `flags` lists all flags and how each is treated. `parse` and `file` read them, and
//! `builder` turns them into `settings`.

mod aliases;
mod audit;
mod auth;
mod builder;
mod error;
mod file;
mod flags;
mod former;
mod gates;
mod help;
mod ignored;
mod log_rotation;
mod lookup;
mod members;
mod number;
mod parse;
mod retention;
mod self_managing;
mod settings;
mod spelling;
mod syntax;
mod temporary;
mod tls;
mod tracing;
mod url;
mod value;
mod yaml;

pub use audit::AuditSettings;
pub use auth::{AuthSettings, JwtSettings, Password};
pub use error::{FlagError, FlagNotice};
pub use help::help;
pub use parse::{Command, decode_variables, parse};
pub use settings::{
    ClusterMember, Config, DEFAULT_PEER_URL, Discovery, DiscoveryService, DnsService, Feature,
    IgnoredDirectory, IoBackend, SelfManaging,
};
pub use tls::{CertificateSettings, Side, TlsSettings};
pub use tracing::TracingSettings;
pub use url::{Address, Url, all_match, texts};
pub use yaml::read_file;

#[cfg(test)]
mod protection_tests;
#[cfg(test)]
mod tests;

#[cfg(test)]
mod alias_tests;

#[cfg(test)]
mod reference_tests;
