//! Checks writes as far as a member can do so alone, and adds them to the batch for the replica.

use super::quota::{Quota, QuotaVerdict};
use super::response_size;
use crate::config::FrontConfig;
use crate::connections::clients::Client;
use crate::flow_control::turn::{TurnContext, output_cost};
use crate::metrics::counts::CompressionCounts;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use aws_lc_rs::hmac;
use quoin_node_base::loading::probes;
use quoin_protocol::api::{self, LeaseGrantRequest, Request, TxnRequest};
use quoin_protocol::wire;
use quoin_state::apply::{self, ReadCheck};
use quoin_state::command::{CommandKind, CompressedPuts};
use quoin_state::limits;
use quoin_state::rng::Rng;

/// What a write adds to the cost of its request, for applying and answering it.
const WRITE_COST: usize = 1;

/// The state with which a front proposes writes.
pub struct Writes {
    pub quota: Quota,
    /// The shortest TTL of a lease in seconds.
    lease_ttl_min: i64,
    /// The most bytes of keys and values in one write.
    request_bytes: usize,
    rng: Rng,
    /// The secret key from which the ids of sessions are derived. Clients must not guess these ids, so they cannot come
    /// from `rng` directly: clients can compute its numbers from lease ids.
    session_key: hmac::Key,
    compress_values: bool,
    compression: CompressionCounts,
}

impl Writes {
    pub fn new(config: &FrontConfig) -> Writes {
        Writes {
            quota: Quota::new(config),
            lease_ttl_min: config.limits.lease_ttl_min,
            request_bytes: config.limits.request_bytes,
            rng: Rng::new(config.seed.wrapping_add(u64::from(config.front.0))),
            session_key: hmac::Key::new(hmac::HMAC_SHA256, &config.hash_seed.to_le_bytes()),
            compress_values: config.compress_values,
            compression: CompressionCounts::default(),
        }
    }

    pub fn compression(&self) -> CompressionCounts {
        self.compression
    }

    /// Returns the command for a grant. The server fills in what the client left open before the
    /// command enters the log, so that all members grant the same lease.
    pub fn complete_grant(&mut self, grant: &LeaseGrantRequest) -> LeaseGrantRequest {
        let mut completed = *grant;
        completed.ttl = grant.ttl.max(self.lease_ttl_min);
        while completed.id == 0 {
            // The shift clears the sign bit.
            completed.id = (self.rng.next_u64() >> 1) as i64;
        }
        completed
    }

    /// Returns an id for a new session, which is not 0. The server chooses it, so that no late or repeated
    /// request can bring back a session that the store has forgotten.
    pub fn new_session_id(&mut self) -> u64 {
        let drawn = hmac::sign(&self.session_key, &self.rng.next_u64().to_le_bytes());
        let bytes = drawn.as_ref().first_chunk().expect("a hash has 32 bytes");
        u64::from_le_bytes(*bytes) | 1
    }

    /// Checks a client's write, and adds it to the next batch for the replica.
    pub fn submit(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        turn.cost += WRITE_COST;
        let kind = match request {
            Request::Txn(txn) if apply::may_be_costly(txn) => {
                Writes::check_txn_cost(client, txn, turn)?
            }
            _ => CommandKind::from_wire(wire::request_kind(request)).expect("a write"),
        };
        let now_ns = client.shared.now_ns();
        let deadline_ns = info.deadline_ns(
            request,
            client.shared.request_limit_ns,
            client.shared.now_ns(),
        );
        let mut waiter = Waiter::new(client, info);
        match self.quota.charge(request, info.bytes, turn.reader, now_ns) {
            QuotaVerdict::Fits => {
                waiter.response_bytes =
                    response_size::bytes_to_reserve(client, request, self.request_bytes, turn)?;
                check_command_size(info, request)?;
                let waiter = pending.add_write(client, waiter, deadline_ns)?;
                prefetch_pages(client, request, turn);
                match self.compress(request, kind, turn) {
                    None => {
                        pending.queue_write_as(waiter, &info.envelope, kind, request, info.body)
                    }
                    Some(puts) => {
                        let request = puts.replace_in(request);
                        pending.queue_write_as(waiter, &info.envelope, puts.kind(), &request, None);
                    }
                }
                Ok(())
            }
            QuotaVerdict::RaiseAlarm => {
                waiter.no_space = true;
                let waiter = pending.add(client, waiter, deadline_ns)?;
                self.quota.raise_alarm(pending, waiter, &info.envelope);
                Ok(())
            }
            QuotaVerdict::Refuse => Err(api::Error::NoSpace),
        }
    }

    /// Compresses the long values of a write. The limits and the quota apply to the uncompressed write, so the caller
    /// must check them first.
    #[inline]
    fn compress(
        &mut self,
        request: &Request<'_>,
        kind: CommandKind,
        turn: &mut TurnContext<'_>,
    ) -> Option<CompressedPuts> {
        if !self.compress_values {
            return None;
        }
        let bytes = CompressedPuts::promising_bytes(request);
        if bytes == 0 {
            return None;
        }
        turn.cost += output_cost(bytes);
        let puts = CompressedPuts::of(request, kind)?;
        for value in puts.values() {
            self.compression.input_bytes += value.len() as u64;
            self.compression.output_bytes += value.stored().len() as u64;
        }
        Some(puts)
    }

    /// Refuses a transaction that would visit too many keys. Returns its kind of command, which
    /// decides what counts.
    ///
    /// The transaction is checked again when it is applied. A refusal here saves the other members
    /// the work.
    fn check_txn_cost(
        client: &mut Client<'_>,
        txn: &TxnRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<CommandKind, api::Error> {
        let shared = &mut *client.shared;
        let kind = if apply::deletes_intervals(txn) {
            CommandKind::DeletingTxn
        } else {
            CommandKind::Txn
        };
        let view = turn.view().map_err(|error| shared.report_damage(error))?;
        let checked = apply::check_reads(&view, txn, kind.txn_bound());
        match checked {
            Ok(ReadCheck::Complete(entries)) => turn.charge_entries(entries as usize),
            // The check may have stopped only at its limit on reads, so it is charged a whole quantum.
            Ok(ReadCheck::LongConditions) | Err(_) => turn.cost += limits::QUANTUM,
        }
        checked.map_err(|failure| shared.report_failure(&failure))?;
        Ok(kind)
    }
}

/// Refuses a write that is too long for a command of the log.
#[inline]
fn check_command_size(info: &RequestInfo<'_>, request: &Request<'_>) -> Result<(), api::Error> {
    let body_bytes = match info.body {
        Some(body) => body.len(),
        None => wire::body_bytes(request).map_err(|_| api::Error::RequestTooLarge)?,
    };
    if body_bytes + info.envelope.command_bytes() > limits::COMMAND_BYTES_MAX {
        return Err(api::Error::RequestTooLarge);
    }
    Ok(())
}

/// Begins to load the pages that a write needs. The write does not wait for them here: they are read
/// while its entry is written to the log.
#[inline]
fn prefetch_pages(client: &mut Client<'_>, request: &Request<'_>, turn: &mut TurnContext<'_>) {
    let now_ns = client.shared.now_ns();
    let loading = &mut client.shared.loading;
    let visits = loading.prefetch(turn.reader, now_ns, |view| probes::request(view, request));
    turn.charge_entries(visits);
}
