//! The waiters that stand for runs of gets.

use super::Pending;
use crate::connections::budget::Budgets;
use crate::connections::clients::Client;
use crate::requests::get::Gets;
use crate::requests::parked::{Parked, Reason, Work};
use crate::waiting::waiter::{Stage, Waiter};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api;
use quoin_state::limits;
use std::rc::Rc;

/// No get joins a run later than this after the run's first get. The whole run has the deadline of that first get, so a
/// get that joins loses this much of its time at most.
const JOIN_TIME_NS: u64 = 1_000_000;

impl Pending {
    /// Lets a run wait for the next barrier.
    pub fn hold_run(&mut self, client: &mut Client<'_>, run: Waiter) -> Result<(), api::Error> {
        let earlier = self.run_before(&run);
        let mut parked = self.add_run(client, run)?;
        if let Some(earlier) = earlier {
            let later = self.waiters.take(parked.waiter).expect("it was just added");
            let joined = self.waiters.get_mut(earlier).expect("it was just found");
            joined.bytes += later.bytes;
            let (gets, later_gets) = joined.gets.as_mut().zip(later.gets).expect("both are runs");
            gets.append(*later_gets);
            parked = record(earlier, joined);
            self.parking.drop_last_for_next_barrier();
        }
        self.parking.park(parked);
        Ok(())
    }

    /// Lets the rest of a run whose barrier has succeeded wait for its connection's next turn.
    pub fn defer_run(&mut self, client: &mut Client<'_>, rest: Waiter) -> Result<(), api::Error> {
        let parked = self.add_run(client, rest)?;
        self.parking.defer(parked);
        Ok(())
    }

    /// Returns a parked run that `later` can join, so that both wait as one record. This joins gets that arrive
    /// separately, such as gRPC calls, or gets with puts between them. The front must not have asked for that run's
    /// barrier yet: a barrier that began before `later` arrived may miss writes that `later` has to see.
    fn run_before(&self, later: &Waiter) -> Option<WaiterId> {
        let id = self.parking.last_for_next_barrier()?;
        let run = self.waiters.get(id)?;
        let fits = run.gets.is_some()
            && run.connection == later.connection
            && later.since_ns <= run.since_ns + JOIN_TIME_NS
            && run.timeout_ms == later.timeout_ms
            && run.caller.as_ref().map(Rc::as_ptr) == later.caller.as_ref().map(Rc::as_ptr)
            && run.count() + later.count() <= limits::RUN_REQUESTS;
        fits.then_some(id)
    }

    fn add_run(&mut self, client: &mut Client<'_>, mut run: Waiter) -> Result<Parked, api::Error> {
        run.stage = Stage::ParkedRead(Reason::Barrier);
        let deadline_ns = run.deadline_ns(client.shared.request_limit_ns);
        let id = self.add(client, run, deadline_ns)?;
        Ok(record(id, self.waiters.get(id).expect("it was just added")))
    }

    /// Like [`Pending::take`], but takes only those gets of a run for whose numbers `is_taken` returns true; the others
    /// go on waiting. It must be true for at least one, because a waiter cannot stand for an empty run.
    pub(super) fn take_part(
        &mut self,
        id: WaiterId,
        is_taken: impl Fn(u64) -> bool,
        budgets: &mut Budgets,
    ) -> Option<Waiter> {
        let waiter = self.waiters.get_mut(id)?;
        if waiter.numbers().all(&is_taken) {
            return self.take(id, budgets);
        }
        let (taken, kept) = {
            let (taken, kept): (Gets<'_>, Gets<'_>) =
                waiter.gets().partition(|get| is_taken(get.number));
            (waiter.for_gets(&taken), waiter.for_gets(&kept))
        };
        *waiter = kept;
        self.release(&taken, budgets);
        Some(taken)
    }
}

fn record(id: WaiterId, run: &Waiter) -> Parked {
    Parked {
        waiter: id,
        connection: run.connection,
        reason: Reason::Barrier,
        since_ns: run.since_ns,
        work: Work::Gets { count: run.count() },
        body: Vec::new(),
    }
}
