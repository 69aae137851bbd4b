//! Chooses the sessions that the store forgets when it has too many.
//!
//! They are the least recently used ones of the class that takes most space. So neither a flood of
//! short-lived clients nor a few with large results can push out the others.

use super::record::Head;
use crate::apply::replicated_limits::{BRIEF_SESSION_NUMBERS, HEAVY_SESSION_BYTES};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::TreeRead;

/// Returns the id and the head of each stored session.
pub fn all(tree: &impl TreeRead) -> Result<Vec<(u64, Head)>, Error> {
    let mut found = Vec::new();
    state::scan(tree, StateKind::SESSION, b"", &mut |name, value| {
        let id = name.try_into().ok().map(u64::from_be_bytes);
        found.extend(id.zip(Head::decode(value).map(|(head, _)| head)));
        true
    })?;
    Ok(found)
}

/// Reduces `sessions` to those that must go to free this cost, which is less than a third of theirs.
pub fn choose(sessions: &mut Vec<(u64, Head)>, cost: u64) {
    let class = |head: &Head| match head {
        _ if head.result_bytes > HEAVY_SESSION_BYTES => 2,
        _ => usize::from(head.last <= BRIEF_SESSION_NUMBERS),
    };
    let mut costs = [0; 3];
    sessions
        .iter()
        .for_each(|(_, head)| costs[class(head)] += head.cost());
    let largest = (0..costs.len()).max_by_key(|class| costs[*class]);
    sessions.retain(|(_, head)| Some(class(head)) == largest);
    sessions.sort_unstable_by_key(|(id, head)| (head.used_at, *id));
    let mut freed = 0;
    sessions.retain(|(_, head)| {
        let is_needed = freed < cost;
        freed += head.cost();
        is_needed
    });
}
