//! Executes claims. One of many items takes several turns.

use super::cursors::ClaimCursors;
use super::decisions::ChosenItems;
use crate::apply::failure::Failure;
use crate::apply::lease;
use crate::apply::progress::{CommandProgress, CommandStatus, READS_PER_STEP, charge_copy};
use crate::apply::replicated_limits::{
    CLAIM_KEY_BYTES_MAX, MARKED_ITEM_STEPS, REPLY_BYTES, REPLY_OP_BYTES, REPLY_PAIR_BYTES,
    RESULT_BYTES_MAX, TXN_KEYS_MAX, claim_rest_bytes_max, value_steps,
};
use quoin_protocol::api::{ClaimAction, ClaimRequest, ClaimResponse, Error, Response};
use quoin_storage::mvcc::{ScanItem, View, WriteTxn};
use quoin_storage::tree::{TreeRead, TreeWrite};

/// What the claims of one command may still visit and return.
#[derive(Debug)]
pub struct ClaimBudget {
    keys: u64,
    reply_bytes: usize,
    /// Whether a claim has chosen an item. Only the first one may exceed `reply_bytes`.
    has_chosen: bool,
}

impl ClaimBudget {
    /// Creates the budget of a command that may still visit this many `keys`, and executes this many `ops`.
    /// Its reply has `other_bytes` of keys beside those of the claims.
    pub fn new(keys: u64, ops: usize, other_bytes: usize) -> ClaimBudget {
        let taken = REPLY_BYTES + ops * REPLY_OP_BYTES + other_bytes;
        ClaimBudget {
            keys,
            reply_bytes: RESULT_BYTES_MAX.saturating_sub(taken),
            has_chosen: false,
        }
    }
}

/// Executes or continues a claim that is a command of its own.
pub fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &ClaimRequest<'_>,
    progress: &mut CommandProgress,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    if progress.decisions.is_none() {
        let budget = &mut ClaimBudget::new(TXN_KEYS_MAX, 1, 0);
        let chosen = decide(&store.view(), request, budget, cursors, steps)?;
        let decisions = progress.decisions.get_or_insert_default();
        decisions.claims.push_back(chosen);
    }
    Ok(write(store, request, progress, steps)?.into())
}

/// Chooses the items of a claim, without reading their values. The work is charged to `steps` even if the
/// claim is refused.
pub fn decide<T: TreeRead>(
    view: &View<'_, T>,
    request: &ClaimRequest<'_>,
    budget: &mut ClaimBudget,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<ChosenItems, Failure> {
    lease::check(view.tree(), request.lease())?;
    let prefixes = request.prefixes;
    let skipped_max = budget.keys / MARKED_ITEM_STEPS;
    let mut chosen = ChosenItems::default();
    let mut chosen_cost = 0;
    let mut is_too_long = false;
    let mut rest_bytes = claim_rest_bytes_max(request.limit);
    let mut choose = |item: &ScanItem<'_>| {
        let rest_len = item.key.len() - prefixes.items.len();
        // The longer key counts, so that the budget for the reply also bounds the marks that a command writes.
        let key_len = prefixes.items.len().max(prefixes.marks.len()) + rest_len;
        is_too_long = key_len > CLAIM_KEY_BYTES_MAX;
        let bytes = REPLY_PAIR_BYTES + key_len + item.latest.value_len as usize;
        let exceeds_reply = bytes > budget.reply_bytes && budget.has_chosen;
        if is_too_long || exceeds_reply || rest_len > rest_bytes {
            return false;
        }
        rest_bytes -= rest_len;
        budget.has_chosen = true;
        budget.reply_bytes = budget.reply_bytes.saturating_sub(bytes);
        chosen_cost += 1 + value_steps(item.latest.value_len.into());
        chosen.waiting.push_back((item.key.to_vec(), item.latest));
        chosen.waiting.len() < request.limit as usize
    };
    let mut reads = 0;
    let skipped = cursors.visit_unmarked(view, prefixes, skipped_max, &mut reads, &mut choose);
    *steps = steps.saturating_sub(reads / READS_PER_STEP);
    let marked_cost = skipped? * MARKED_ITEM_STEPS;

    // The items before one that is too long are still delivered.
    if is_too_long && chosen.waiting.is_empty() {
        return Err(Error::ClaimKeyTooLong.into());
    }
    let cause = if marked_cost > chosen_cost {
        Error::TooManyMarks
    } else {
        Error::TxnTooCostly
    };
    let cost = marked_cost + chosen_cost;
    budget.keys = budget.keys.checked_sub(cost).ok_or(cause)?;
    Ok(chosen)
}

/// Begins or continues to delete or mark the items of the next decision; returns `None` if that needs another
/// turn.
pub fn write<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &ClaimRequest<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<Option<Response>, Failure> {
    let claims = &mut progress.decisions.as_mut().expect("it has decided").claims;
    let mut chosen = claims.pop_front().expect("each claim has a decision");
    while let Some((key, latest)) = chosen.waiting.pop_front() {
        if !progress.response_limit.is_exceeded() {
            // No other operation writes a chosen key.
            let item = store.view().item_again(&key, latest).key_value()?;
            chosen.done.extend(progress.response_limit.take(&item)?);
            charge_copy(steps, item.value.len());
        }
        match request.action {
            ClaimAction::Delete => store.delete(&key)?,
            ClaimAction::Mark { lease } => {
                let mark = request.prefixes.mark_of(&key).expect("it is an item");
                store.put(&mark, b"", lease)?
            }
        };
        *steps = steps.saturating_sub(1);
        if *steps == 0 && !chosen.waiting.is_empty() {
            claims.push_front(chosen);
            return Ok(None);
        }
    }
    Ok(Some(Response::Claim(ClaimResponse::new(chosen.done))))
}
