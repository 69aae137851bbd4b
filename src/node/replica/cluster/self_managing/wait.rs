//! Why a server that manages itself is not ready, and what the operator can do about it.

use quoin_etcd::ids::MemberId;
use quoin_node_base::cluster_version::UPGRADE_WAYS;
use std::fmt;

/// The reason for a wait. The names in it are quoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// It has not asked the others yet.
    Starting,
    /// An initial member has sent no usable response.
    InitialMember {
        /// Its name.
        name: String,
        /// What has happened instead.
        why: String,
    },
    /// The initial member with this name has another list.
    OtherList(String),
    /// The initial member with this name has not agreed yet.
    Agreement(String),
    /// Some servers have data, but none has a leader.
    NoMajority {
        /// Those that have data.
        with_data: Vec<String>,
        /// Those that do not answer.
        silent: Vec<String>,
    },
    /// The cluster wants this server; the text is the notice of a member.
    Admission(String),
    /// The server with this name runs a release that is too old to talk to.
    OldRelease(String),
    /// The cluster has no place for this server, which has no store.
    NotWanted,
    /// The cluster has removed the member of this store, and has no place for the server.
    Removed,
    /// The history of this store has ended, and no other cluster has a place for the server.
    Ended,
    /// The server with this name has an unrelated history, and both are written.
    TwoClusters(String),
    /// This store is unwritten, and the server with this name has another history.
    Unwritten(String),
    /// This store is a copy of that of the server with this name.
    Copy(String),
    /// This store belongs to the server with this name, which does not answer.
    Owner(String),
    /// This store was restored under other addresses.
    Moved {
        /// The peer URLs of its members.
        stored: String,
        /// The peer URLs in the list.
        listed: String,
    },
    /// This store is fenced, and its cluster has no leader that wants the server.
    Fenced,
    /// The member with this id is fenced, and does not manage itself.
    Replacement(MemberId),
    /// The log of this store cannot be used, for this reason, and its cluster has no leader.
    LogLost(String),
    /// There is no leader, and its log and that of the member with this name have diverged.
    Diverged(String),
    /// It is to force a new cluster, and the server with this name has not answered.
    Forcing(String),
    /// The archive keeps it from bootstrapping an empty cluster, for this reason.
    Archive(String),
    /// It cannot read its list, or write to its data directory, for this reason.
    Fault(String),
    /// It has no vote yet.
    Vote,
    /// The cluster was restored, and the member with this name has no vote yet.
    Restored(String),
}

impl Wait {
    /// Returns the name of the reason, for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Wait::Starting | Wait::Forcing(_) => "starting",
            Wait::InitialMember { .. } | Wait::OtherList(_) | Wait::Agreement(_) => "founders",
            Wait::NoMajority { .. } => "no-majority",
            Wait::Admission(_) | Wait::OldRelease(_) => "admission",
            Wait::NotWanted | Wait::Removed | Wait::Ended => "not-wanted",
            Wait::TwoClusters(_) | Wait::Unwritten(_) => "two-clusters",
            Wait::Copy(_) => "copy",
            Wait::Owner(_) => "owner",
            Wait::Moved { .. } => "moved",
            Wait::Fenced | Wait::Replacement(_) | Wait::LogLost(_) => "fenced",
            Wait::Diverged(_) => "diverged",
            Wait::Archive(_) => "archive",
            Wait::Fault(_) => "fault",
            Wait::Vote | Wait::Restored(_) => "vote",
        }
    }
}

const FENCED: &str = "this member is fenced, because its log has lost acknowledged entries or differs from \
                          that of its cluster";
const REJOINS: &str = "it joins again as a new member when its cluster has a leader and wants it, and otherwise \
                       'quoinctl recover' shows what to do";
const REPLACE: &str = "and start this server on an empty data directory; if the cluster has no leader, \
                       'quoinctl recover' shows what to do";
const LOG_LOST: &str = "if the WAL disk is not mounted, mount it and restart the server";
const ENDED: &str = "the history of this store has ended, by a forced recovery, a restore or your choice; stop \
                     this server, or add it to the current cluster with 'quoinctl member want'";
const CHOOSE: &str =
    "has unrelated data; 'quoinctl recover' compares both, and prints the command that keeps one";
const UNWRITTEN: &str = "has a different history; this server joins that cluster once it has a leader, so \
                         start its members with their volumes, or choose with 'quoinctl recover'";
const COPY: &str =
    "it joins as a new member when that cluster has a leader, and 'quoinctl member want' names it";
const OWNER: &str = "which does not respond, and may have the same store; start that server, or remove it from \
                     the list";
const MOVED: &str = "if the volumes were restored under other addresses, restart one server with \
                     --force-new-cluster-on NAME ('quoinctl recover' chooses it), and then run 'quoinctl member \
                     want' with the new list; otherwise correct the list";
const DIVERGED: &str = "have diverged, so they cannot elect a leader together; start the other members, or stop \
                        all but one, and force a new cluster on it";
const FORCING: &str =
    "and forces a new cluster unless a quorum responds within ten election timeouts";

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Starting => f.write_str("this server is asking the others which data they have"),
            Wait::InitialMember { name, why } => write!(
                f,
                "a new cluster is bootstrapped once all listed servers respond; waiting for {name}: {why}"
            ),
            Wait::OtherList(name) => write!(
                f,
                "{name} has a different member list or --initial-cluster-token; a new cluster is \
                 bootstrapped once these match on all servers"
            ),
            Wait::Agreement(name) => write!(
                f,
                "no listed server has data, and {name} has yet to agree to a new cluster; if this \
                 persists, check its log"
            ),
            Wait::NoMajority { with_data, silent } => describe_no_majority(f, with_data, silent),
            Wait::Admission(notice) => write!(f, "this server waits to be admitted: {notice}"),
            Wait::OldRelease(name) => write!(
                f,
                "{name} may have data, and its release is too old: {UPGRADE_WAYS}"
            ),
            Wait::NotWanted => f.write_str(
                "the cluster wants no member at this server's peer URLs; add it with 'quoinctl member \
                 want', or stop it",
            ),
            Wait::Removed => f.write_str(
                "this member was removed from the cluster; stop it, or add it again with 'quoinctl \
                 member want'",
            ),
            Wait::Ended => f.write_str(ENDED),
            Wait::TwoClusters(name) => write!(f, "this server has data of its own, and {name} {CHOOSE}"),
            Wait::Unwritten(name) => write!(f, "this server's store is empty, and {name} {UNWRITTEN}"),
            Wait::Copy(name) => write!(f, "this server has a copy of the store of {name}; {COPY}"),
            Wait::Owner(name) => write!(f, "this server has the store of {name}, {OWNER}"),
            Wait::Moved { stored, listed } => write!(
                f,
                "the peer URLs have changed: this store has {stored}, but the list has {listed}; {MOVED}"
            ),
            Wait::Fenced => write!(f, "{FENCED}; {REJOINS}"),
            Wait::Replacement(id) => write!(f, "{FENCED}; run 'quoinctl member replace {id:x}', {REPLACE}"),
            Wait::LogLost(why) => write!(f, "{why}; {LOG_LOST}; {REJOINS}"),
            Wait::Diverged(name) => write!(f, "the logs of this member and of {name} {DIVERGED}"),
            Wait::Forcing(name) => write!(f, "this server waits for {name}, {FORCING}"),
            Wait::Archive(why) | Wait::Fault(why) => f.write_str(why),
            Wait::Vote => f.write_str("this member becomes a voter once it has caught up"),
            Wait::Restored(name) => write!(
                f,
                "a restored cluster serves once all its members are voters, and {name} is not one yet; \
                 start it, or remove it with 'quoinctl member want'"
            ),
        }
    }
}

fn describe_no_majority(
    f: &mut fmt::Formatter<'_>,
    with_data: &[String],
    silent: &[String],
) -> fmt::Result {
    write!(
        f,
        "this server is empty, and the cluster has no leader, so it neither bootstraps a cluster nor \
         replaces a member: there is data on {}",
        with_data.join(", ")
    )?;
    if !silent.is_empty() {
        write!(f, ", and no response from {}", silent.join(", "))?;
    }
    f.write_str(
        "; start a majority of the voters with their data, or give up the writes that only the lost ones \
         have ('quoinctl recover' shows how), or empty all data directories, and each --wal-dir, to start over",
    )
}
