//! The table that decides what another store means for this one. `facts` derives its input, and
//! `docs/internals/decisions/volumes.md` says for each row whose word is believed, and why.

use std::cmp::Ordering;

/// All that the table knows about two stores: *this* one, and the *other*.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Facts {
    /// Whether the other's log continues this one's, and has removed this member.
    pub has_removed_this: bool,
    /// Whether the other names this server, and reports that this store's history has ended.
    pub has_ended_this: bool,
    pub kinship: Kinship,
    pub sides: Sides,
}

/// What the other store is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kinship {
    /// Its member was removed, or its history has ended.
    Obsolete,
    /// A store of this member, of which this one is a copy.
    Original,
    /// A copy of this store.
    Duplicate,
    /// Another member of this history.
    Peer(Logs),
    /// A store of an unrelated history.
    Rival(Rivalry),
}

/// How the log of a peer compares with this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Logs {
    /// Raft can reconcile them, or the other one proves nothing.
    Compatible,
    /// The other has committed entries that Raft cannot give this log.
    Forked,
    /// The other has committed entries beyond the end of this log.
    Longer,
    /// This store is blank, although the other has made it a voter.
    VoterIsBlank,
}

/// How an unrelated history compares with this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rivalry {
    pub written: Written,
    /// `Greater` if the other history began later.
    pub began: Ordering,
    pub claim: Claim,
}

/// Which of two histories have data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Neither,
    This,
    Other,
    Both,
}

/// What this server is to the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    Unknown,
    /// It is in the other's list.
    Listed,
    /// It is a member or a vacancy of the other's cluster.
    Wanted,
}

/// What breaks a tie between the clusters of the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sides {
    pub voters: Voters,
    /// Whether the other has a leader, and does not owe it to members that this side has removed.
    pub other_has_leader: bool,
    pub quorum: Quorum,
    /// Whether random ids, which both sides compare alike, favour the other.
    pub other_wins_draw: bool,
}

/// How many voters the other side has, compared with this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Voters {
    /// This member alone, so the other is its learner.
    OnlyThis,
    /// One, while this member is not a sole voter.
    Sole,
    Fewer,
    AsMany,
    More,
}

/// Whether this side can elect a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    /// This member is the sole voter, so it always can.
    Alone,
    Present,
    /// That depends on servers that do not respond.
    Undecided,
    Lost,
}

/// What this store has to do because of the other. Of several verdicts, the first in this order applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Removed,
    Ended,
    Copy,
    Fence,
    /// Wait for the operator to choose a history.
    TwoClusters,
    /// Yield, because nothing is lost.
    Unwritten,
    Run,
}

impl Facts {
    /// Decides; the first row that matches applies.
    #[rustfmt::skip]
    pub fn verdict(self) -> Verdict {
        use {Kinship::*, Written::*};
        let is_alone = self.sides.quorum == Quorum::Alone;
        let loses_tie = self.sides.loses_tie();
        match self.kinship {
            _ if self.has_removed_this                                => Verdict::Removed,
            _ if self.has_ended_this                                  => Verdict::Ended,
            Original                                                  => Verdict::Copy,
            Peer(Logs::Forked) if loses_tie                           => Verdict::Fence,
            Peer(Logs::Longer) if is_alone                            => Verdict::Fence,
            Peer(Logs::VoterIsBlank) if self.sides.other_has_leader   => Verdict::Fence,
            Peer(_) | Duplicate | Obsolete                            => Verdict::Run,
            Rival(rival) => match (rival.written, rival.claim, rival.began) {
                (Other,   _,              _)                            => Verdict::Unwritten,
                (_,       Claim::Unknown, _)                            => Verdict::Run,
                (Neither, _,              _) if loses_tie               => Verdict::Unwritten,
                (Both,    Claim::Wanted,  _) if is_alone                => Verdict::TwoClusters,
                (Both,    _,              Ordering::Greater)            => Verdict::TwoClusters,
                (Both,    _,              Ordering::Equal) if loses_tie => Verdict::TwoClusters,
                (Neither | This | Both, _, _)                           => Verdict::Run,
            },
        }
    }
}

impl Sides {
    #[rustfmt::skip]
    fn loses_tie(self) -> bool {
        use {Quorum::*, Voters::*};
        match (self.voters, self.quorum) {
            // A sole voter leads whatever has happened to its disk, so its leadership proves nothing.
            (OnlyThis | More, Alone)           => true,
            (OnlyThis | Sole, _)               => false,
            _ if !self.other_has_leader        => false,
            (More,            _)               => true,
            (AsMany | Fewer,  Lost)            => true,
            (AsMany,          Alone | Present) => self.other_wins_draw,
            (AsMany | Fewer,  _)               => false,
        }
    }
}

#[cfg(test)]
mod tests;
