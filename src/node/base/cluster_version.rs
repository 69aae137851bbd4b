//! The cluster version: the newest one that all members support. Each member publishes the newest
//! version that it supports, together with its addresses.
//!
//! The cluster version lets members of different releases work together while a cluster is
//! upgraded: a feature that older releases do not understand is used only when the cluster version
//! is at least the one that added it. Members that do not support the cluster version are refused.

use quoin_etcd::Member;
use quoin_protocol::api::PublishMemberRequest;
use quoin_state::apply::{Failure, member_record, version_floor};
use quoin_storage::tree::TreeRead;

/// The newest cluster version that this release supports. A release that adds a command, or a
/// message between members, raises it by one.
///
/// Version 8 adds [`ATOMIC_OPS`], [`UNPADDED_BACKUPS`] and the revision bump. The bump needs no check of the version:
/// only a sole member marks one as due in its log, and an older release cannot open a restored store with that mark.
pub const SUPPORTED: u8 = 8;

/// The cluster version from which add, append and claim may enter the log.
pub const ATOMIC_OPS: u8 = 8;

/// The cluster version from which backups may have snapshot format 5. Until then the upgrade can be rolled back, so the
/// older release must be able to restore them.
pub const UNPADDED_BACKUPS: u8 = 8;

/// The lowest cluster version. No member talks to one that supports less, so a lower version in a store was published
/// before an upgrade, and counts as this one.
pub const MINIMUM: u8 = 7;

/// What an operator can do about a member that supports less than [`MINIMUM`].
pub const UPGRADE_WAYS: &str =
    "upgrade all members to 0.10.0 first, or stop them all and upgrade them together";

/// Returns the cluster version that a store has after the `unapplied` commands; `members` are the ids of all members.
/// For a sole member it is [`SUPPORTED`].
pub fn cluster_version(
    tree: &impl TreeRead,
    members: impl ExactSizeIterator<Item = u64>,
    unapplied: &[PublishMemberRequest<'_>],
) -> Result<u8, Failure> {
    if members.len() <= 1 {
        return Ok(SUPPORTED);
    }
    let mut lowest = u8::MAX;
    for member in members {
        let record = match unapplied.iter().rfind(|it| it.member_id == member) {
            Some(newest) => Some(newest.record),
            None => member_record(tree, member)?,
        };
        let record = record.and_then(|record| Member::decode(record).ok());
        let published = record.map_or(0, |record| record.supported_version);
        lowest = lowest.min(published);
    }
    // A member that was added and has not started yet must not lower the version.
    Ok(lowest.max(reached_version(tree)?))
}

/// Returns the version below which the cluster never falls again.
pub fn reached_version(tree: &impl TreeRead) -> Result<u8, Failure> {
    Ok(version_floor(tree)?.max(MINIMUM))
}
