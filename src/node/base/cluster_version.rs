//! The cluster version: the newest one that all members support. Each member publishes the newest
//! version that it supports, together with its addresses.
//!
//! The cluster version lets members of different releases work together while a cluster is
//! upgraded: a feature that older releases do not understand is used only when the cluster version
//! is at least the one that added it. Members that do not support the cluster version are refused.

use quoin_etcd::Member;
use quoin_state::apply::{Failure, member_record, version_floor};
use quoin_storage::tree::TreeRead;

/// The newest cluster version that this release supports. A release that adds a command, or a
/// message between members, raises it by one.
///
/// Version 8 adds the revision bump. It needs no check of the version: only a sole member marks a bump as due in its
/// log, and an older release cannot open a restored store with that mark.
pub const SUPPORTED: u8 = 8;

/// The first cluster version in which members ask each other for hashes of their history.
pub const HASHES: u8 = 1;

/// The first cluster version in which members also ask for hashes of the other replicated state.
pub const STATE_HASHES: u8 = 2;

/// The first cluster version in which members change, and send each other snapshots.
pub const MEMBER_CHANGES: u8 = 3;

/// The first cluster version in which a transaction may delete any number of keys.
pub const LONG_DELETES: u8 = 3;
/// The first cluster version with users, and with commands that say who has sent them.
pub const USERS: u8 = 3;

/// The first cluster version with sessions.
pub const SESSIONS: u8 = 4;

/// The first cluster version in which sessions have nonces, can be closed, and outlive their long results.
pub const NONCES: u8 = 5;

/// The first cluster version with vacancies, and in which servers ask each other for their status.
pub const VACANCIES: u8 = 6;

/// The first cluster version with compressed values, and with compressed snapshots between members.
pub const COMPRESSION: u8 = 6;

/// The first cluster version in which a member can take the peer URLs of a vacancy.
pub const RELOCATION: u8 = 7;

/// The first cluster version in which the conditions of a transaction may take several turns.
pub const LONG_CONDITIONS: u8 = 7;

/// Returns the cluster version according to a store; `members` are the ids of all members. For a
/// sole member it is [`SUPPORTED`].
pub fn cluster_version(
    tree: &impl TreeRead,
    members: impl ExactSizeIterator<Item = u64>,
) -> Result<u8, Failure> {
    if members.len() <= 1 {
        return Ok(SUPPORTED);
    }
    let mut lowest = u8::MAX;
    for member in members {
        // Releases without a cluster version publish none.
        let record = member_record(tree, member)?.and_then(|record| Member::decode(record).ok());
        let published = record.map_or(0, |record| record.supported_version);
        lowest = lowest.min(published);
    }
    // A member that was added and has not started yet must not lower the version.
    Ok(lowest.max(version_floor(tree)?))
}
