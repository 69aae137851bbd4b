//! Checks writes as far as a member can do so alone, and proposes them.
#![forbid(unsafe_code)]

use super::pending::{Pending, RequestInfo, Waiter};
use super::quota::Quota;
use super::response_size;
use crate::api::{self, LeaseGrantRequest, Request};
use crate::apply::{self, validate};
use crate::limits;
use crate::node::front::config::FrontConfig;
use crate::node::front::connections::clients::Client;
use crate::node::front::turn::TurnContext;
use crate::rng::Rng;
use crate::wire;

/// The state with which a front proposes writes.
pub struct Writes {
    pub quota: Quota,
    /// The shortest TTL of a lease in seconds.
    lease_ttl_min: i64,
    rng: Rng,
}

impl Writes {
    pub fn new(config: &FrontConfig) -> Writes {
        Writes {
            quota: Quota::new(config),
            lease_ttl_min: config.limits.lease_ttl_min,
            rng: Rng::new(config.seed.wrapping_add(u64::from(config.front.0))),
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

    /// Proposes a client's write, or refuses it.
    pub fn propose(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        (info, request): (&RequestInfo<'_>, &Request<'_>),
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if let Request::Txn(txn) = request
            && apply::has_intervals(txn)
        {
            // The transaction is checked again when it is applied. A refusal here saves the other
            // members the work.
            let view = turn.view();
            let view = view.map_err(|error| client.shared.report_damage(error))?;
            let checked = apply::check_reads(&view, txn);
            let entries_read = checked.map_err(|failure| client.shared.report_failure(&failure))?;
            turn.charge_entries(entries_read as usize);
        }
        let deadline_ns = info.deadline_ns(request, client.shared);
        let mut waiter = Waiter::new(client, info);
        if validate::adds_data(request) && !self.quota.fits(info.bytes, turn.reader)? {
            waiter.no_space = true;
            let waiter = pending.add(client, waiter, deadline_ns)?;
            self.quota.raise_alarm(pending, waiter);
            return Ok(());
        }
        waiter.response_bytes = response_size::reserve(client, request, turn)?;
        let body_bytes = match info.body {
            Some(body) => Ok(body.len()),
            None => wire::body_bytes(request),
        };
        if !body_bytes.is_ok_and(|bytes| bytes <= limits::COMMAND_BYTES_MAX) {
            return Err(api::Error::RequestTooLarge);
        }
        let waiter = pending.add(client, waiter, deadline_ns)?;
        pending.propose(waiter, request, info.body);
        Ok(())
    }
}
