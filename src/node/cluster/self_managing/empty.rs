//! What a server without a store does next.
//!
//! Such a server has a *ticket*: the number that its data directory will have. No other store ever gets that
//! number, so a cluster that lists it means this server. A ticket lasts as long as the process, or, once the
//! server has agreed to a founding, until it has a store.

use super::census::{Answer, Census};
use super::wait::Wait;
use crate::cluster::roster::has_started;
use crate::peer::standing::{ClusterView, EmptyServer, Holding, Standing};
use quoin_data::data_dir::ids;
use quoin_etcd::Member;
use quoin_state::rng::Rng;

/// A server without a store.
#[derive(Debug, Clone, Default)]
pub struct Applicant {
    /// Its name and peer URLs, and its ticket as the directory.
    pub server: Member,
    /// The founders, with their tickets, of the only cluster that it may found; empty if there is none.
    pub founders: Vec<Member>,
    /// Whether it keeps data that was set aside.
    pub has_old_data: bool,
}

/// The next step of an [`Applicant`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplicantStep {
    /// Make these its [`Applicant::founders`], durably.
    Agree(Vec<Member>),
    /// Create its store as one of its founders.
    Found,
    /// Create its store as the member `id` of a running cluster.
    Join {
        /// Its id.
        id: u64,
        /// The cluster.
        view: Box<ClusterView>,
    },
    /// Draw another ticket, because another server or member has this one.
    RenewTicket,
    /// Ask again later.
    Wait(Wait),
}

/// Returns the number that distinguishes the founding by these servers from all others; never 0.
pub fn founding_number(founders: &[Member]) -> u64 {
    let mix = |number, founder: &Member| Rng::new(number ^ u64::from(founder.directory)).next_u64();
    founders.iter().fold(0, mix).max(1)
}

/// Returns the id of the cluster that these servers found; 0 if there are none.
pub fn founded_cluster(founders: &[Member]) -> u64 {
    if founders.is_empty() {
        return 0;
    }
    let members = Vec::from_iter(founders.iter().map(|founder| founder.id));
    ids::cluster_id(&members, founding_number(founders))
}

impl Applicant {
    /// Returns what this server tells the others.
    pub fn standing(&self, list: &[Member]) -> Standing {
        Standing {
            server: self.server.clone(),
            holding: Holding::Nothing(EmptyServer {
                has_old_data: self.has_old_data,
                list: list.to_vec(),
                founding: founded_cluster(&self.founders),
            }),
        }
    }

    /// Decides. The server must not have changed its ticket or its founders since the census began.
    pub fn next_step(&self, census: &Census) -> ApplicantStep {
        if let Some(step) = census.standings().find_map(|other| self.take_place(other)) {
            return step;
        }
        if let Some(view) = self.wanting(census) {
            return ApplicantStep::Wait(Wait::Admission(view.notice.clone()));
        }
        if census.live_views().next().is_some() {
            return ApplicantStep::Wait(Wait::NotWanted);
        }
        if let Some(old) = census.standings().find(|it| it.holding == Holding::Unknown) {
            return ApplicantStep::Wait(Wait::OldRelease(old.server.label()));
        }
        if census.standings().any(|it| {
            it.server.directory == self.server.directory && it.server.name != self.server.name
        }) {
            return ApplicantStep::RenewTicket;
        }
        match self.find_founders(census) {
            Ok(founders) if founders != self.founders => ApplicantStep::Agree(founders),
            Ok(_) => self.found_if_all_agree(census),
            Err(wait) => ApplicantStep::Wait(wait),
        }
    }

    /// Returns a cluster that has a leader and wants this server. It need not wait for further answers then.
    pub fn wanting<'c>(&self, census: &'c Census) -> Option<&'c ClusterView> {
        let mut live = census.live_views();
        live.find(|view| view.roster.place_of(&self.server).is_some())
    }

    /// Returns the step if the cluster of another server has a member with this one's ticket.
    fn take_place(&self, other: &Standing) -> Option<ApplicantStep> {
        let view = other.view()?;
        let place = view.roster.place_of(&self.server)?;
        if place.directory != self.server.directory {
            return None;
        }
        let was_promoted = place.is_added && view.roster.voters.contains(&place.id);
        Some(if has_started(place) || was_promoted {
            // This data directory is a copy from the time before that member had a store.
            ApplicantStep::RenewTicket
        } else if place.is_added {
            ApplicantStep::Join {
                id: place.id,
                view: Box::new(view.clone()),
            }
        } else if !self.founders.is_empty() && view.cluster == founded_cluster(&self.founders) {
            // The other server has seen all agree, which this one has missed.
            ApplicantStep::Found
        } else if let Some(founders) = self.change_founding(other, view) {
            ApplicantStep::Agree(founders)
        } else {
            // This server has since agreed to a founding that may succeed, and no ticket founds twice.
            ApplicantStep::RenewTicket
        })
    }

    /// Returns the founders of another server's cluster, if the founding to which this one has agreed counts
    /// on that server, and so cannot succeed.
    fn change_founding(&self, other: &Standing, view: &ClusterView) -> Option<Vec<Member>> {
        let is_other = |founder: &Member| founder.directory == other.server.directory;
        let mut founders = view.roster.members.clone();
        founders.sort_by(|one, other| one.name.cmp(&other.name));
        let is_whole = founded_cluster(&founders) == view.cluster;
        (is_whole && self.founders.iter().any(is_other)).then_some(founders)
    }

    /// Returns the list with the tickets, if all its servers answer, have the same list, and have no data.
    fn find_founders(&self, census: &Census) -> Result<Vec<Member>, Wait> {
        let names = |is_meant: fn(&Answer) -> bool| -> Vec<String> {
            let answers = census.answers.iter().filter(|answer| is_meant(answer));
            answers.map(|answer| answer.asked.label()).collect()
        };
        let silent = names(|answer| answer.result.is_err());
        let mut with_data = names(Answer::has_data);
        with_data.extend(self.has_old_data.then(|| self.server.label()));
        if !with_data.is_empty() {
            return Err(Wait::NoMajority { with_data, silent });
        }
        let found = |listed: &Member| {
            let answer = census.answers.iter().find(|it| it.asked.id == listed.id);
            let directory = match answer {
                Some(answer) => ticket(answer, &census.list)?,
                None if listed.name == self.server.name => self.server.directory,
                None => unreachable!("a census asks all others"),
            };
            Ok(Member {
                directory,
                ..listed.clone()
            })
        };
        census.list.iter().map(found).collect()
    }

    /// A server that has agreed to this founding turns to another one only if it finds all servers empty
    /// again, or if one of its fellows has done so. So no two clusters come from the same data directories.
    fn found_if_all_agree(&self, census: &Census) -> ApplicantStep {
        let own = founded_cluster(&self.founders);
        let disagrees = |answer: &&Answer| {
            let empty = answer.result.iter().find_map(Standing::empty);
            empty.is_none_or(|empty| empty.founding != own)
        };
        match census.answers.iter().find(disagrees) {
            None => ApplicantStep::Found,
            Some(answer) => ApplicantStep::Wait(Wait::Agreement(answer.asked.label())),
        }
    }
}

/// Returns the ticket of a server that has no data, if it is the expected one and has this list.
fn ticket(answer: &Answer, list: &[Member]) -> Result<u32, Wait> {
    let name = answer.asked.label();
    match &answer.result {
        Err(why) => Err(Wait::Founder {
            name,
            why: why.clone(),
        }),
        Ok(standing) if standing.server.name != answer.asked.name => Err(Wait::Founder {
            name,
            why: format!("its URL leads to {}", standing.server.label()),
        }),
        Ok(standing) if standing.empty().is_none_or(|empty| empty.list != list) => {
            Err(Wait::OtherList(name))
        }
        Ok(standing) => Ok(standing.server.directory),
    }
}
