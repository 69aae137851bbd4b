//! Counters of applied commands, by kind.

use super::outcome::{Outcome, OutcomeKind};
use crate::command::CommandKind;
use quoin_protocol::api::{Request, Response};

/// The number of bounds in the histogram of TTLs. The last is 97 days, as in etcd.
const TTL_BOUNDS: usize = 24;

/// Counters since the process started; refused commands are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Puts, adds and appends, including those in transactions.
    pub puts: u64,
    /// Bytes of keys and values of puts outside transactions.
    pub put_bytes: u64,
    /// Deletes of keys or intervals, including those in transactions.
    pub deletes: u64,
    /// Ranges in transactions that also write.
    pub ranges: u64,
    /// Transactions.
    pub txns: u64,
    /// Adds that have written their sum, including those in transactions.
    pub adds: u64,
    /// Adds and transactions that a bound has cancelled.
    pub out_of_bounds: u64,
    /// Appends, including those in transactions.
    pub appends: u64,
    /// Claims, including empty ones and those in transactions.
    pub claims: u64,
    /// The items that they have chosen.
    pub claimed_items: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Leases granted, by their TTL: bucket `n` is for TTLs up to 2^`n` seconds, and the last one
    /// for all longer ones.
    pub ttls: [u64; TTL_BOUNDS + 1],
    /// The sum of these TTLs, in seconds.
    pub ttl_sum_s: u64,
    /// Leases revoked by clients.
    pub leases_revoked: u64,
    /// Leases revoked because they expired.
    pub leases_expired: u64,
}

impl Counts {
    /// Counts an applied command.
    #[inline]
    pub fn record(&mut self, request: &Request<'_>, kind: CommandKind, outcome: &Outcome) {
        match (request, &outcome.kind) {
            (_, OutcomeKind::Failed(_) | OutcomeKind::Denied(_) | OutcomeKind::Unchecked(_)) => {}
            (Request::Put(put), _) => {
                self.puts += 1;
                self.put_bytes += (put.key.len() + kind.value_of(put.value).len()) as u64;
            }
            (Request::DeleteRange(_), _) => self.deletes += 1,
            (
                Request::Txn(_) | Request::Add(_) | Request::Append(_) | Request::Claim(_),
                OutcomeKind::Done(response),
            ) => self.record_response(response),
            (Request::LeaseGrant(grant), _) => self.record_grant(grant.ttl.max(1).unsigned_abs()),
            (Request::LeaseRevoke(_), _) => self.leases_revoked += 1,
            (Request::LeaseExpire(expire), _) => {
                self.leases_expired += expire.leases.len() as u64;
            }
            _ => {}
        }
    }

    fn record_grant(&mut self, ttl_s: u64) {
        self.leases_granted += 1;
        let bucket = u64::BITS - (ttl_s - 1).leading_zeros();
        self.ttls[(bucket as usize).min(TTL_BOUNDS)] += 1;
        self.ttl_sum_s = self.ttl_sum_s.saturating_add(ttl_s);
    }

    /// Counts operations by their responses.
    fn record_response(&mut self, response: &Response) {
        match response {
            Response::Range(_) => self.ranges += 1,
            Response::Put(_) => self.puts += 1,
            Response::DeleteRange(_) => self.deletes += 1,
            Response::Add(_) => {
                self.puts += 1;
                self.adds += 1;
            }
            Response::OutOfBounds(_) => self.out_of_bounds += 1,
            Response::Append(_) => {
                self.puts += 1;
                self.appends += 1;
            }
            Response::Claim(claim) => {
                self.claims += 1;
                self.claimed_items += claim.kvs.len() as u64;
            }
            Response::Txn(txn) => {
                self.txns += 1;
                for response in &txn.responses {
                    self.record_response(response);
                }
            }
            _ => {}
        }
    }
}
