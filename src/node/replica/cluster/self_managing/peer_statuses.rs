//! The responses to one round of status requests.

use crate::peer::server_status::{ClusterView, Contents, ServerStatus, StoreState};
use quoin_etcd::Member;

/// The servers that were asked in one round, each with its status or its failure.
#[derive(Debug, Clone, Default)]
pub struct PeerStatuses {
    /// The operator's list, sorted by name. Each entry has the id that it would have as an initial member.
    pub list: Vec<Member>,
    /// One for each other server in the list, and for each further one that was asked.
    pub responses: Vec<StatusResponse>,
}

/// The result of a status request to one server.
#[derive(Debug, Clone)]
pub struct StatusResponse {
    /// The server that was asked.
    pub asked: Member,
    /// Its status, or why there is none.
    pub result: Result<ServerStatus, String>,
}

/// A server that has answered, and has a store.
#[derive(Debug, Clone, Copy)]
pub struct PeerStore<'s> {
    /// Its name and peer URLs, with the member and the directory of the store.
    pub server: &'s Member,
    /// What the store says about its cluster.
    pub view: &'s ClusterView,
}

impl StatusResponse {
    /// Returns whether the server has said what it has. One whose release is too old runs, but says nothing.
    pub fn is_known(&self) -> bool {
        let is_known = |status: &ServerStatus| status.state != StoreState::Unknown;
        self.result.as_ref().is_ok_and(is_known)
    }

    /// Returns whether the server has data, even if that was set aside.
    pub fn has_data(&self) -> bool {
        let holds = |status: &ServerStatus| status.empty().is_none_or(|empty| empty.has_old_data);
        self.result.as_ref().is_ok_and(holds)
    }
}

impl PeerStatuses {
    /// Prepares a round of `own`, in which nobody has answered yet. It asks the others in the list, and those
    /// of `unlisted` that have other URLs.
    pub fn new(own: &Member, list: Vec<Member>, unlisted: Vec<Member>) -> PeerStatuses {
        let others = list.iter().filter(|listed| listed.name != own.name);
        let mut asked = Vec::from_iter(others.cloned());
        for server in unlisted {
            if !asked.iter().chain([own]).any(|it| it.shares_url(&server)) {
                asked.push(server);
            }
        }
        let unanswered = |asked| StatusResponse {
            asked,
            result: Err("it did not respond in time".to_owned()),
        };
        PeerStatuses {
            responses: asked.into_iter().map(unanswered).collect(),
            list,
        }
    }

    /// Takes a silent server to have the store that it had in the round before, without a leader. So a store
    /// that waits for another one does not serve whenever that one restarts.
    pub fn fill_in_from(&mut self, earlier: &PeerStatuses) {
        for response in self.responses.iter_mut().filter(|it| it.result.is_err()) {
            let last = earlier
                .responses
                .iter()
                .find(|it| it.asked == response.asked);
            if let Some(Ok(mut status)) = last.map(|last| last.result.clone())
                && let StoreState::Store(view) = &mut status.state
            {
                view.leader = None;
                response.result = Ok(status);
            }
        }
    }

    /// Returns the responses of the servers in the list.
    pub fn listed_responses(&self) -> impl Iterator<Item = &StatusResponse> {
        let responses = self.responses.iter();
        responses.filter(|response| self.list.contains(&response.asked))
    }

    /// Returns what the servers say that have answered.
    pub fn answered(&self) -> impl Iterator<Item = &ServerStatus> {
        self.responses.iter().flat_map(|response| &response.result)
    }

    /// Returns a server that runs a release which is too old to say what it has. It may be a member of a cluster that
    /// serves.
    pub fn too_old(&self) -> Option<&Member> {
        let is_old = |status: &&ServerStatus| status.state == StoreState::Unknown;
        self.answered().find(is_old).map(|status| &status.server)
    }

    /// Returns the servers that have a store.
    pub fn stores(&self) -> impl Iterator<Item = PeerStore<'_>> {
        self.answered().filter_map(|status| {
            Some(PeerStore {
                server: &status.server,
                view: status.view()?,
            })
        })
    }

    /// Returns what the servers say that have a store.
    pub fn views(&self) -> impl Iterator<Item = &ClusterView> {
        self.stores().map(|store| store.view)
    }

    /// Returns what the members say that have a leader.
    pub fn live_views(&self) -> impl Iterator<Item = &ClusterView> {
        self.views().filter(|view| view.leader.is_some())
    }

    /// Returns whether other servers were asked, and all have answered that they have no store, or a blank one.
    pub fn are_all_without_data(&self) -> bool {
        let is_blank = |view: &ClusterView| view.contents == Contents::Blank;
        let lacks_data =
            |it: &ServerStatus| it.empty().is_some() || it.view().is_some_and(is_blank);
        let mut listed = self.listed_responses();
        listed.all(|response| response.result.is_ok())
            && self.answered().count() > 0
            && self.answered().all(lacks_data)
    }
}
