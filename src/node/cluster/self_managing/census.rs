//! The answers to one round of questions.

use crate::peer::standing::{ClusterView, Standing};
use quoin_etcd::Member;

/// See the module.
#[derive(Debug, Clone, Default)]
pub struct Census {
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
    /// Its standing, or why there is none.
    pub result: Result<Standing, String>,
}

impl Answer {
    /// Returns whether the server has data, even if that was set aside.
    pub fn has_data(&self) -> bool {
        let holds = |standing: &Standing| standing.empty().is_none_or(|empty| empty.has_old_data);
        self.result.as_ref().is_ok_and(holds)
    }
}

impl Census {
    /// Returns what the servers say that have answered.
    pub fn standings(&self) -> impl Iterator<Item = &Standing> {
        self.answers.iter().flat_map(|answer| &answer.result)
    }

    /// Returns what the servers say that have a store.
    pub fn views(&self) -> impl Iterator<Item = &ClusterView> {
        self.standings().filter_map(Standing::view)
    }

    /// Returns what the members say that have a leader.
    pub fn live_views(&self) -> impl Iterator<Item = &ClusterView> {
        self.views().filter(|view| view.leader != 0)
    }

    /// Returns whether there are other servers, and all have answered that they have no store.
    pub fn are_all_empty(&self) -> bool {
        let empty = self.standings().filter_map(Standing::empty);
        !self.answers.is_empty() && empty.count() == self.answers.len()
    }
}
