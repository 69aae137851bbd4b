//! The table that decides what another store means for this one. `facts` derives its input.
//!
//! # Whose word is believed
//!
//! Only these steps cannot be undone. Each needs the word of a party that cannot be the one that went back:
//!
//! - **Fence: acknowledged entries are missing,** on the word of the leader, in a heartbeat. It repeats what
//!   this member has acknowledged to its running process, which no disk can change.
//! - **Fence: a blank store is a voter, or a sole voter lacks committed entries,** on the word of a member of
//!   the same history. Neither can happen without this member's log. Going back removes entries, and never
//!   adds them.
//! - **Fence: the logs have forked,** on the word of a member of the same history whose side wins the tie. It
//!   may have gone back, but not alone: a majority of several voters has elected its leader, which is a
//!   restore of the cluster. A leader whose voters this store has removed counts only once this side has lost
//!   its quorum.
//! - **Fence: a sole voter has forked,** on the word of its learner, or a member with more voters, unless it
//!   has removed that member. All of that member's log goes back to the sole voter, which has forgotten a
//!   part.
//! - **Set aside: removed,** on the word of a log of the same history, without a fork. A log that went back
//!   has fewer removals, and one that went on from there has forked.
//! - **Set aside: removed,** on the word of a forced recovery of this history. It has this history's lineage,
//!   and at most one of its members. Another restore of the same backup has the same ids, but a lineage of
//!   its own.
//! - **Set aside: ended,** on the word of any server that names this one. Only the operator ends a history,
//!   and going back only forgets that.
//! - **Set aside: a copy,** on the word of the store of the same member on its own server. Either may be
//!   older, so the copy is kept unless the cluster has all its entries.
//! - **Set aside: fenced or unwritten,** on the word of the store itself. It can never vote again, or has
//!   nothing to lose.
//!
//! A restored store has no lineage until its first election. Until then, all restores of one backup look
//! alike, so a removal in an earlier restore's log can set the store aside. It holds only the backup at that
//! point.
//!
//! # Ties
//!
//! Two histories may have the same age, or both be unwritten, or one history may have forked. A side then
//! yields only to one that has a leader:
//!
//! - To more voters, it always yields. A sole voter does so even if the other side has no leader, because it
//!   always has one itself.
//! - To as many voters, it yields if it has provably lost its quorum: all its servers respond, or the other
//!   side has the same voters. If it has a quorum, a random id that both sides know decides.
//! - To fewer voters, but several, it yields if all its servers respond, and it still has no quorum. A silent
//!   member may only be starting.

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
            // A sole voter elects itself even if its disk has gone back, so its leadership proves
            // nothing. The first two rows therefore decide without asking who has a leader.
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
