//! The changes of the members that this server has seen, and why it waits.

use quoin_etcd::ids::HistoryId;
use quoin_replica::cluster::self_managing::roster_changes::Change;
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_transport::sync::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The counters of membership changes, and the reason for which the server waits.
#[derive(Debug, Default)]
pub struct MembershipMetrics {
    /// Whether the state is `auto`.
    pub manages_itself: AtomicBool,
    /// The changes of each kind since the start.
    pub changes: [AtomicU64; Change::ALL.len()],
    /// The current number of vacancies.
    pub vacancies: AtomicU64,
    /// The number of stores that this server has set aside and keeps.
    pub old_stores: AtomicU64,
    /// Whether a listed server serves another history.
    pub has_rival: AtomicBool,
    /// Whether this server runs the store of another listed one.
    pub is_misplaced: AtomicBool,
    /// The history of its store, if it manages itself and has one.
    history: Mutex<Option<HistoryId>>,
    waiting: Mutex<Option<Waiting>>,
}

/// Why a server is not ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The kind of reason, in a word.
    pub reason: &'static str,
    /// Who is awaited, and what the operator can do.
    pub detail: String,
}

impl From<&Wait> for Waiting {
    fn from(wait: &Wait) -> Waiting {
        Waiting {
            reason: wait.reason(),
            detail: wait.to_string(),
        }
    }
}

impl MembershipMetrics {
    /// Returns the history of this server's store, if it manages itself and has one.
    pub fn history(&self) -> Option<HistoryId> {
        *lock(&self.history)
    }

    /// Records the history of this server's store.
    pub fn set_history(&self, history: HistoryId) {
        *lock(&self.history) = Some(history);
    }

    /// Returns why this server waits, if it does.
    pub fn waiting(&self) -> Option<Waiting> {
        lock(&self.waiting).clone()
    }

    /// Records why this server waits, or that it does not.
    pub fn set_waiting(&self, waiting: Option<Waiting>) {
        *lock(&self.waiting) = waiting;
    }
}
