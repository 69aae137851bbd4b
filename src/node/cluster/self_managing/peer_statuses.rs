//! The answers to one round of questions.

use crate::peer::server_status::{ClusterView, ServerStatus};
use quoin_etcd::Member;

/// See the module.
#[derive(Debug, Clone, Default)]
pub struct PeerStatuses {
    /// The operator's list, in the order of the names. Each entry has the id that it would have as a founder.
    pub list: Vec<Member>,
    /// One for each other server in the list.
    pub answers: Vec<Answer>,
}

/// What asking one server has yielded.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The server that was asked.
    pub asked: Member,
    /// Its status, or why there is none.
    pub result: Result<ServerStatus, String>,
}

impl Answer {
    /// Returns whether the server has data, even if that was set aside.
    pub fn has_data(&self) -> bool {
        let holds = |status: &ServerStatus| status.empty().is_none_or(|empty| empty.has_old_data);
        self.result.as_ref().is_ok_and(holds)
    }
}

impl PeerStatuses {
    /// Returns what the servers say that have answered.
    pub fn answered(&self) -> impl Iterator<Item = &ServerStatus> {
        self.answers.iter().flat_map(|answer| &answer.result)
    }

    /// Returns what the servers say that have a store.
    pub fn views(&self) -> impl Iterator<Item = &ClusterView> {
        self.answered().filter_map(ServerStatus::view)
    }

    /// Returns what the members say that have a leader.
    pub fn live_views(&self) -> impl Iterator<Item = &ClusterView> {
        self.views().filter(|view| view.leader != 0)
    }

    /// Returns whether there are other servers, and all have answered that they have no store.
    pub fn are_all_empty(&self) -> bool {
        let empty = self.answered().filter_map(ServerStatus::empty);
        !self.answers.is_empty() && empty.count() == self.answers.len()
    }
}
