//! Why a request fails: it is refused, or the store is broken.

use quoin_protocol::api;
use quoin_storage::mvcc;
use quoin_storage::tree::TreeError;
use std::fmt;

/// Why a request failed.
#[derive(Debug)]
pub enum Failure {
    /// The request was refused; the client gets the reason. `NoSpace` from a command in the log
    /// means that the disk is full, and that the writer must stop.
    Refused(api::Error),
    /// The store failed: its data is damaged, or its disk has failed. A reader refuses the request;
    /// the writer must stop.
    Broken(mvcc::Error),
}

impl Failure {
    /// Returns whether the store's data is damaged, so that a copy from elsewhere would help.
    pub fn is_damage(&self) -> bool {
        use mvcc::Error::{Corrupt, Tree};
        matches!(
            self,
            Failure::Broken(Corrupt { .. } | Tree(TreeError::Corrupt { .. }))
        )
    }

    /// Returns the error for the client.
    pub fn to_api(&self) -> api::Error {
        match self {
            Failure::Refused(error) => *error,
            Failure::Broken(_) => api::Error::Corrupt,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused(error) => error.fmt(f),
            Failure::Broken(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Failure {
        Failure::Refused(error)
    }
}

impl From<mvcc::Error> for Failure {
    fn from(error: mvcc::Error) -> Failure {
        match error {
            mvcc::Error::Compacted { .. } => Failure::Refused(api::Error::Compacted),
            mvcc::Error::FutureRevision { .. } => Failure::Refused(api::Error::FutureRevision),
            mvcc::Error::Tree(TreeError::NoSpace) => Failure::Refused(api::Error::NoSpace),
            error => Failure::Broken(error),
        }
    }
}
