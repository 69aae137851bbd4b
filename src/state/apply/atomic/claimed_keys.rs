//! Bounds what claims write, by their request alone. Their items may still be in the log, so the store cannot give a
//! bound.

use crate::apply::replicated_limits::{
    CLAIM_KEY_BYTES_MAX, REPLY_PAIR_BYTES, RESULT_BYTES_MAX, claim_rest_bytes_max,
};
use quoin_protocol::api::{ClaimAction, ClaimRequest, Request, RequestOp, TxnRequest};

/// The most items that the claims of one command choose.
const ITEMS_MAX: usize = RESULT_BYTES_MAX / REPLY_PAIR_BYTES;

/// An upper bound on the keys that the claims of one request write; for a transaction, those of both branches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClaimedKeys {
    /// The number of keys.
    pub count: usize,
    /// Their total length.
    pub bytes: usize,
}

impl ClaimedKeys {
    /// Returns the bound on the marks that a request puts, and on the items that it deletes.
    #[inline]
    pub fn written_by(request: &Request<'_>) -> ClaimedKeys {
        ClaimedKeys::of(request, |_| true)
    }

    /// Returns the bound on the marks alone.
    #[inline]
    pub fn marked_by(request: &Request<'_>) -> ClaimedKeys {
        ClaimedKeys::of(request, |action| action != ClaimAction::Delete)
    }

    #[inline]
    fn of(request: &Request<'_>, counts: fn(ClaimAction) -> bool) -> ClaimedKeys {
        let mut keys = ClaimedKeys::default();
        match request {
            Request::Claim(claim) if counts(claim.action) => keys.add_claim(claim),
            Request::Txn(txn) => keys.add_txn(txn, counts),
            _ => {}
        }
        keys
    }

    /// Recursion is bounded by the depth to which requests may be nested.
    fn add_txn(&mut self, txn: &TxnRequest<'_>, counts: fn(ClaimAction) -> bool) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                RequestOp::Claim(claim) if counts(claim.action) => self.add_claim(claim),
                RequestOp::Txn(nested) => self.add_txn(nested, counts),
                _ => {}
            }
        }
    }

    fn add_claim(&mut self, claim: &ClaimRequest<'_>) {
        let prefix = match claim.action {
            ClaimAction::Delete => claim.prefixes.items,
            ClaimAction::Mark { .. } => claim.prefixes.marks,
        };
        let count = (claim.limit as usize).min(ITEMS_MAX);
        let bytes = count * prefix.len() + claim_rest_bytes_max(claim.limit);
        let bytes = bytes.min(count * CLAIM_KEY_BYTES_MAX);
        // All claims of a command share the budget for its reply.
        self.count = (self.count + count).min(ITEMS_MAX);
        self.bytes = (self.bytes + bytes).min(RESULT_BYTES_MAX);
    }
}
