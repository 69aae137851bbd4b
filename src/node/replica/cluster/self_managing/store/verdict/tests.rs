//! Visits every combination of facts, and checks what must hold for all of them.

use super::*;
use std::collections::BTreeSet;

fn all_sides() -> Vec<Sides> {
    let mut all = Vec::new();
    for voters in [
        Voters::OnlyThis,
        Voters::Sole,
        Voters::Fewer,
        Voters::AsMany,
        Voters::More,
    ] {
        for quorum in [
            Quorum::Alone,
            Quorum::Present,
            Quorum::Undecided,
            Quorum::Lost,
        ] {
            all.extend(
                both_flags().map(|[other_has_leader, other_wins_draw]| Sides {
                    voters,
                    other_has_leader,
                    quorum,
                    other_wins_draw,
                }),
            );
        }
    }
    all
}

fn both_flags() -> [[bool; 2]; 4] {
    [[false, false], [false, true], [true, false], [true, true]]
}

fn all_kinships() -> Vec<Kinship> {
    let mut all = vec![Kinship::Obsolete, Kinship::Original, Kinship::Duplicate];
    all.extend(
        [
            Logs::Compatible,
            Logs::Forked,
            Logs::Longer,
            Logs::VoterIsBlank,
        ]
        .map(Kinship::Peer),
    );
    for written in [
        Written::Neither,
        Written::This,
        Written::Other,
        Written::Both,
    ] {
        for began in [Ordering::Less, Ordering::Equal, Ordering::Greater] {
            all.extend([Claim::Unknown, Claim::Listed, Claim::Wanted].map(|claim| {
                Kinship::Rival(Rivalry {
                    written,
                    began,
                    claim,
                })
            }));
        }
    }
    all
}

fn all_facts() -> Vec<Facts> {
    let mut all = Vec::new();
    for kinship in all_kinships() {
        for sides in all_sides() {
            all.extend(
                both_flags().map(|[has_removed_this, has_ended_this]| Facts {
                    has_removed_this,
                    has_ended_this,
                    kinship,
                    sides,
                }),
            );
        }
    }
    all
}

#[test]
fn every_verdict_has_its_proof() {
    let mut seen = BTreeSet::new();
    for facts in all_facts() {
        let Sides {
            voters,
            quorum,
            other_has_leader,
            ..
        } = facts.sides;
        let may_be_majority = quorum != Quorum::Lost;
        let is_justified = match (facts.verdict(), facts.kinship) {
            (Verdict::Removed, _) => facts.has_removed_this,
            (Verdict::Ended, _) => facts.has_ended_this,
            _ if facts.has_removed_this || facts.has_ended_this => false,
            (Verdict::Copy, Kinship::Original) => true,
            (Verdict::Fence, Kinship::Peer(Logs::Longer)) => quorum == Quorum::Alone,
            (Verdict::Fence, Kinship::Peer(Logs::VoterIsBlank)) => other_has_leader,
            (Verdict::Fence, Kinship::Peer(Logs::Forked)) => {
                (other_has_leader || quorum == Quorum::Alone)
                    && voters != Voters::Sole
                    && !(may_be_majority && voters == Voters::Fewer)
            }
            (Verdict::Unwritten, Kinship::Rival(rival)) => {
                matches!(rival.written, Written::Neither | Written::Other)
            }
            (Verdict::TwoClusters, Kinship::Rival(rival)) => {
                rival.written == Written::Both && rival.claim != Claim::Unknown
            }
            (Verdict::Run, Kinship::Rival(rival)) => rival.written != Written::Other,
            (Verdict::Run, kinship) => kinship != Kinship::Original,
            _ => false,
        };
        assert!(is_justified, "{:?} for {facts:?}", facts.verdict());
        seen.insert(facts.verdict());
    }
    assert_eq!(seen.len(), Verdict::Run as usize + 1);
}

#[test]
fn silent_servers_never_make_a_side_lose() {
    for sides in all_sides()
        .into_iter()
        .filter(|sides| sides.quorum == Quorum::Undecided)
    {
        let answered = Sides {
            quorum: Quorum::Present,
            ..sides
        };
        assert!(answered.loses_tie() || !sides.loses_tie(), "{sides:?}");
    }
}

#[test]
fn of_two_sides_with_leaders_exactly_one_loses() {
    use {Quorum::*, Voters::*};
    let loses = |(voters, quorum), other_wins_draw| {
        Sides {
            voters,
            quorum,
            other_wins_draw,
            other_has_leader: true,
        }
        .loses_tie()
    };
    for [one, other] in [
        [(More, Alone), (Sole, Present)],
        [(More, Present), (Fewer, Present)],
        [(AsMany, Alone); 2],
        [(AsMany, Present); 2],
    ] {
        for draw in [false, true] {
            assert_ne!(loses(one, draw), loses(other, !draw), "{one:?}");
        }
    }
}
