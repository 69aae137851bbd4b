//! Checks writes as far as a member can do so alone, and proposes them.

use super::pending::{Pending, RequestInfo, Waiter};
use super::quota::Quota;
use super::response_size;
use crate::cluster::roster::Roster;
use crate::front::config::FrontConfig;
use crate::front::connections::clients::Client;
use crate::front::turn::TurnContext;
use crate::loading::{PageWait, probes};
use crate::peer::cluster_version::LONG_DELETES;
use aws_lc_rs::hmac;
use quoin_etcd::Member;
use quoin_protocol::api::{self, LeaseGrantRequest, Request, TxnRequest};
use quoin_protocol::wire;
use quoin_state::apply::{self, Failure, validate};
use quoin_state::command::CommandKind;
use quoin_state::limits;
use quoin_state::rng::Rng;
use quoin_storage::tree::Reader;

/// The state with which a front proposes writes.
pub struct Writes {
    pub quota: Quota,
    /// The shortest TTL of a lease in seconds.
    lease_ttl_min: i64,
    rng: Rng,
    /// Clients can compute the numbers of `rng` from lease ids, and must not guess the id of a session.
    session_key: hmac::Key,
    /// This member, and all members at its start.
    member_id: u64,
    members: Vec<Member>,
}

impl Writes {
    pub fn new(config: &FrontConfig) -> Writes {
        Writes {
            quota: Quota::new(config),
            lease_ttl_min: config.limits.lease_ttl_min,
            rng: Rng::new(config.seed.wrapping_add(u64::from(config.front.0))),
            session_key: hmac::Key::new(hmac::HMAC_SHA256, &config.hash_seed.to_le_bytes()),
            member_id: config.member_id,
            members: config.members.to_vec(),
        }
    }

    /// Returns the command for a grant. The server fills in what the client left open before the
    /// command enters the log, so that all members grant the same lease.
    pub fn complete_grant(&mut self, grant: &LeaseGrantRequest) -> LeaseGrantRequest {
        let mut settled = *grant;
        settled.ttl = grant.ttl.max(self.lease_ttl_min);
        while settled.id == 0 {
            settled.id = (self.rng.next_u64() >> 1) as i64;
        }
        settled
    }

    /// Returns the kind of command for a transaction: one that all members can apply.
    fn kind_of(&self, txn: &TxnRequest<'_>, reader: &Reader) -> Result<CommandKind, Failure> {
        if !apply::deletes_intervals(txn) {
            return Ok(CommandKind::Txn);
        }
        let roster = Roster::read_newest(reader, self.member_id, &self.members)?;
        Ok(match roster.version >= LONG_DELETES {
            true => CommandKind::DeletingTxn,
            false => CommandKind::Txn,
        })
    }

    /// Returns an id for a new session, which is not 0. The server chooses it, so that no late or repeated
    /// request can bring back a session that the store has forgotten.
    pub fn new_session_id(&mut self) -> u64 {
        let drawn = hmac::sign(&self.session_key, &self.rng.next_u64().to_le_bytes());
        let bytes = drawn.as_ref().first_chunk().expect("a hash has 32 bytes");
        u64::from_le_bytes(*bytes) | 1
    }

    /// Proposes a client's write, or refuses it.
    pub fn propose(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        info: &RequestInfo<'_>,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let mut kind = CommandKind::from_wire(wire::request_kind(request)).expect("a write");
        if let Request::Txn(txn) = request
            && apply::has_intervals(txn)
        {
            let chosen = self.kind_of(txn, turn.reader);
            kind = chosen.map_err(|failure| client.shared.report_failure(&failure))?;
            // The transaction is checked again when it is applied. A refusal here saves the other
            // members the work.
            let view = turn.view();
            let view = view.map_err(|error| client.shared.report_damage(error))?;
            let checked = apply::check_reads(&view, txn, kind.txn_bound());
            let entries_read = checked.map_err(|failure| client.shared.report_failure(&failure))?;
            turn.charge_entries(entries_read as usize);
        }
        let deadline_ns = info.deadline_ns(request, client.shared);
        let mut waiter = Waiter::new(client, info);
        let now_ns = client.shared.now_ns;
        if validate::adds_data(request) && !self.quota.fits(info.bytes, turn.reader, now_ns)? {
            waiter.no_space = true;
            let waiter = pending.add(client, waiter, deadline_ns)?;
            self.quota.raise_alarm(pending, waiter, &info.envelope);
            return Ok(());
        }
        waiter.response_bytes = response_size::reserve(client, request, turn)?;
        let body_bytes = match info.body {
            Some(body) => Ok(body.len()),
            None => wire::body_bytes(request),
        };
        if !body_bytes
            .is_ok_and(|bytes| bytes + info.envelope.command_bytes() <= limits::COMMAND_BYTES_MAX)
        {
            return Err(api::Error::RequestTooLarge);
        }
        let waiter = pending.add(client, waiter, deadline_ns)?;
        // The write does not wait here: its pages are read while its entry is written to the log.
        let (mut wait, at) = (PageWait::default(), (turn.reader, client.shared.now_ns));
        (client.shared.loading).must_wait(&mut wait, at, |view| probes::request(view, request));
        turn.charge_entries(client.shared.loading.visits());
        pending.propose_as(waiter, &info.envelope, kind, request, info.body);
        Ok(())
    }
}
