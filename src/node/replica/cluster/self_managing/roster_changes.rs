//! Names the differences between two rosters, for the log and the metrics.

use quoin_etcd::Member;
use quoin_node_base::roster::Roster;

/// A kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A vacancy was opened for a further member.
    Wanted,
    /// A vacancy was closed without a member.
    Unwanted,
    /// A member was added.
    Added,
    /// A member has got its vote.
    Promoted,
    /// A member was removed, and its place stays.
    Replaced,
    /// A member was removed together with its place.
    Removed,
}

impl Change {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Change; 6] = [
        Change::Wanted,
        Change::Unwanted,
        Change::Added,
        Change::Promoted,
        Change::Replaced,
        Change::Removed,
    ];

    /// Returns the name, for metrics.
    pub fn name(self) -> &'static str {
        match self {
            Change::Wanted => "wanted",
            Change::Unwanted => "unwanted",
            Change::Added => "added",
            Change::Promoted => "promoted",
            Change::Replaced => "replaced",
            Change::Removed => "removed",
        }
    }

    /// Returns the line for the log.
    pub fn describe(self, member: &Member) -> String {
        let id = member.id;
        let urls = member.peer_urls.join(",");
        match self {
            Change::Wanted => format!("the cluster wants a member at {urls}"),
            Change::Unwanted => format!("the cluster no longer wants a member at {urls}"),
            Change::Added => format!("member {id:x} at {urls} was added"),
            Change::Promoted => format!("member {id:x} at {urls} was promoted to a voter"),
            Change::Replaced => {
                format!("member {id:x} was removed, so that the server at {urls} can replace it")
            }
            Change::Removed => format!("member {id:x} at {urls} was removed"),
        }
    }
}

/// Returns the changes that lead from one roster to another, each with its member or vacancy.
pub fn changes<'r>(before: &'r Roster, after: &'r Roster) -> Vec<(Change, &'r Member)> {
    let mut changes = Vec::new();
    for old in before.wanted() {
        let is_gone = after.wanted().all(|it| it.id != old.id);
        let change = match (before.member(old.id), after.place_of(old)) {
            _ if !is_gone => continue,
            (Some(_), Some(_)) => Change::Replaced,
            (Some(_), None) => Change::Removed,
            (None, Some(_)) => continue,
            (None, None) => Change::Unwanted,
        };
        changes.push((change, old));
    }
    let opened = after
        .vacancies
        .iter()
        .filter(|new| before.place_of(new).is_none());
    changes.extend(opened.map(|new| (Change::Wanted, new)));
    for member in &after.members {
        if before.member(member.id).is_none() {
            changes.push((Change::Added, member));
        }
        if after.voters.contains(&member.id) && !before.voters.contains(&member.id) {
            changes.push((Change::Promoted, member));
        }
    }
    changes
}
