//! What a server without a store does next.
//!
//! Such a server *reserves* the id that its data directory will have. No other store ever gets that id, so a
//! cluster that lists it means this server. A reservation lasts as long as the process, or, once the server has
//! agreed to bootstrap a cluster, until it has a store.

use super::peer_statuses::{PeerStatuses, StatusResponse};
use super::wait::Wait;
use crate::peer::server_status::{ClusterView, EmptyServer, ServerStatus, StoreState};
use quoin_data::data_dir::ids;
use quoin_etcd::Member;
use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_node_base::roster::has_started;
use quoin_state::rng::Rng;

/// A server without a store.
#[derive(Debug, Clone, Default)]
pub struct Applicant {
    /// Its name and peer URLs, and the directory that it has reserved.
    pub server: Member,
    /// The initial members, with their directories, of the only cluster that it may bootstrap; empty if
    /// there is none.
    pub initial_members: Vec<Member>,
    /// Whether it keeps data that was set aside.
    pub has_old_data: bool,
}

/// The next step of an [`Applicant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplicantStep {
    /// Make these its [`Applicant::initial_members`], durably.
    Agree(Vec<Member>),
    /// Create its store as one of the initial members.
    Bootstrap,
    /// Create its store as the member `id` of a running cluster.
    Join {
        /// Its id.
        id: MemberId,
        /// The cluster.
        view: Box<ClusterView>,
    },
    /// Reserve another directory id, because another server or member has this one.
    RenewDirectory,
    /// Ask again later.
    Wait(Wait),
}

/// Returns the number that distinguishes a bootstrap by these servers from all others; never 0.
pub fn bootstrap_number(initial_members: &[Member]) -> u64 {
    let mix = |number, initial_member: &Member| {
        Rng::new(number ^ u64::from(DirectoryId::encode(initial_member.directory))).next_u64()
    };
    initial_members.iter().fold(0, mix).max(1)
}

/// Returns the id of the cluster that these servers bootstrap; `None` if the list is empty.
pub fn bootstrapped_cluster(initial_members: &[Member]) -> Option<ClusterId> {
    if initial_members.is_empty() {
        return None;
    }
    let members = Vec::from_iter(
        initial_members
            .iter()
            .map(|initial_member| initial_member.id.0),
    );
    Some(ClusterId(ids::cluster_id(
        &members,
        bootstrap_number(initial_members),
    )))
}

impl Applicant {
    /// Returns what this server tells the others.
    pub fn status(&self, list: &[Member]) -> ServerStatus {
        ServerStatus {
            server: self.server.clone(),
            state: StoreState::Nothing(EmptyServer {
                has_old_data: self.has_old_data,
                list: list.to_vec(),
                bootstrap: bootstrapped_cluster(&self.initial_members),
            }),
        }
    }

    /// Decides. The server must not have changed its directory or its initial members since it began to ask.
    pub fn next_step(&self, statuses: &PeerStatuses) -> ApplicantStep {
        assert!(
            self.server.directory.is_some(),
            "it has reserved no directory"
        );
        if let Some(step) = statuses.answered().find_map(|other| self.take_place(other)) {
            return step;
        }
        if let Some(view) = self.wanting(statuses) {
            return ApplicantStep::Wait(Wait::Admission(view.notice.clone()));
        }
        if statuses.live_views().next().is_some() {
            return ApplicantStep::Wait(Wait::NotWanted);
        }
        if let Some(old) = statuses.too_old() {
            return ApplicantStep::Wait(Wait::OldRelease(old.label()));
        }
        if statuses.answered().any(|it| {
            it.server.directory == self.server.directory && it.server.name != self.server.name
        }) {
            return ApplicantStep::RenewDirectory;
        }
        match self.find_initial_members(statuses) {
            Ok(initial_members) if initial_members != self.initial_members => {
                ApplicantStep::Agree(initial_members)
            }
            Ok(_) => self.bootstrap_if_all_agree(statuses),
            Err(wait) => ApplicantStep::Wait(wait),
        }
    }

    /// Returns a cluster that has a leader and wants this server. It need not wait for further responses then.
    pub fn wanting<'c>(&self, statuses: &'c PeerStatuses) -> Option<&'c ClusterView> {
        let mut live = statuses.live_views();
        live.find(|view| view.wants(&self.server))
    }

    /// Returns the step if the cluster of another server has a member with this one's directory.
    fn take_place(&self, other: &ServerStatus) -> Option<ApplicantStep> {
        let view = other.view()?;
        let place = view.roster.place_of(&self.server)?;
        if place.directory != self.server.directory {
            return None;
        }
        let was_promoted = place.is_added && view.roster.voters.contains(&place.id);
        Some(if has_started(place) || was_promoted {
            // That member has already had a store, so this data directory is a copy from the time
            // before. With the same directory id, this server would pass for the member without
            // having its votes and entries.
            ApplicantStep::RenewDirectory
        } else if place.is_added {
            ApplicantStep::Join {
                id: place.id,
                view: Box::new(view.clone()),
            }
        } else if Some(view.cluster) == bootstrapped_cluster(&self.initial_members) {
            // The other server has created its store for the same bootstrap, so it has seen all
            // servers agree. This one has missed that moment, and may create its store, too.
            ApplicantStep::Bootstrap
        } else if let Some(initial_members) = self.change_bootstrap(other, view) {
            ApplicantStep::Agree(initial_members)
        } else {
            // This server has since agreed to a bootstrap that may succeed, and no directory
            // takes part in two.
            ApplicantStep::RenewDirectory
        })
    }

    /// Returns the initial members of another server's cluster, if the bootstrap that this server agreed to
    /// depends on that server, and so cannot succeed.
    fn change_bootstrap(&self, other: &ServerStatus, view: &ClusterView) -> Option<Vec<Member>> {
        let is_other = |initial_member: &Member| initial_member.directory == other.server.directory;
        let mut initial_members = view.roster.members.clone();
        initial_members.sort_by(|one, other| one.name.cmp(&other.name));
        let is_whole = bootstrapped_cluster(&initial_members) == Some(view.cluster);
        (is_whole && self.initial_members.iter().any(is_other)).then_some(initial_members)
    }

    /// Returns the list with the directories, if all its servers answer, have the same list, and have no data.
    fn find_initial_members(&self, statuses: &PeerStatuses) -> Result<Vec<Member>, Wait> {
        let names = |is_meant: fn(&StatusResponse) -> bool| -> Vec<String> {
            let responses = statuses
                .responses
                .iter()
                .filter(|response| is_meant(response));
            responses.map(|response| response.asked.label()).collect()
        };
        let silent = names(|response| response.result.is_err());
        let mut with_data = names(StatusResponse::has_data);
        with_data.extend(self.has_old_data.then(|| self.server.label()));
        if !with_data.is_empty() {
            return Err(Wait::NoMajority { with_data, silent });
        }
        let found = |listed: &Member| {
            let response = statuses.responses.iter().find(|it| it.asked == *listed);
            let directory = match response {
                Some(response) => reserved_directory(response, &statuses.list)?,
                None if listed.name == self.server.name => self.server.directory,
                None => unreachable!("all others were asked"),
            };
            Ok(Member {
                directory,
                ..listed.clone()
            })
        };
        statuses.list.iter().map(found).collect()
    }

    /// Bootstraps if every listed server has agreed to the same cluster. That is safe because a
    /// server that has agreed switches to another bootstrap only if it finds all servers empty
    /// again, or if another initial member already has a store from that one. So no two clusters
    /// come from the same data directories.
    fn bootstrap_if_all_agree(&self, statuses: &PeerStatuses) -> ApplicantStep {
        let own = bootstrapped_cluster(&self.initial_members);
        let disagrees = |response: &&StatusResponse| {
            let empty = response.result.iter().find_map(ServerStatus::empty);
            empty.is_none_or(|empty| empty.bootstrap != own)
        };
        match statuses.listed_responses().find(disagrees) {
            None => ApplicantStep::Bootstrap,
            Some(response) => ApplicantStep::Wait(Wait::Agreement(response.asked.label())),
        }
    }
}

/// Returns the directory of a server that has no data, if it is the expected one and has this list.
fn reserved_directory(
    response: &StatusResponse,
    list: &[Member],
) -> Result<Option<DirectoryId>, Wait> {
    let name = response.asked.label();
    match &response.result {
        Err(why) => Err(Wait::InitialMember {
            name,
            why: why.clone(),
        }),
        Ok(status) if status.server.name != response.asked.name => Err(Wait::InitialMember {
            name,
            why: format!("its URL points to {}", status.server.label()),
        }),
        Ok(status) if status.empty().is_none_or(|empty| empty.list != list) => {
            Err(Wait::OtherList(name))
        }
        Ok(status) => Ok(status.server.directory),
    }
}
