//! A write in doubt can get its result in two ways: its session repeats it, or it arrives late on the
//! connection that the client has left. The session and that connection share the write's waiter.

use super::calls::Waiter;
use crate::ClientError;
use quoin_protocol::api::Error;
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The waiter of a write whose reply may still arrive on an old connection.
pub struct LateReply<W> {
    deadline: Instant,
    state: Mutex<State<W>>,
}

struct State<W> {
    /// `None` once it has a result, has given up, or belongs to the session alone again.
    waiter: Option<W>,
    /// Whether the old connection may still deliver the result.
    may_arrive: bool,
    /// Whether the session has repeated error 20.
    is_applied: bool,
}

/// Returns the error of a write that was applied, but whose result is lost.
pub fn result_not_kept() -> ClientError {
    ClientError::Refused(Error::ResponseTooLarge).unknown()
}

impl<W: Waiter> LateReply<W> {
    pub fn new(waiter: W, deadline: Instant) -> Arc<LateReply<W>> {
        let state = Mutex::new(State {
            waiter: Some(waiter),
            may_arrive: true,
            is_applied: false,
        });
        Arc::new(LateReply { deadline, state })
    }

    /// Returns the waiter, unless the other side has taken it.
    pub fn take_waiter(&self) -> Option<W> {
        lock(&self.state).waiter.take()
    }

    /// Returns whether the caller still waits.
    pub fn is_awaited(&self, now: Instant) -> bool {
        let state = lock(&self.state);
        now < self.deadline && state.waiter.as_ref().is_some_and(|it| !it.is_abandoned())
    }

    /// Records that the write was applied, and that the session has not kept its result.
    pub fn record_applied(&self) {
        let mut state = lock(&self.state);
        state.is_applied = true;
        state.fail_if_hopeless();
    }

    /// Records that the old connection will not deliver the result.
    pub fn record_loss(&self) {
        let mut state = lock(&self.state);
        state.may_arrive = false;
        state.fail_if_hopeless();
    }
}

impl<W: Waiter> State<W> {
    fn fail_if_hopeless(&mut self) {
        if self.is_applied
            && !self.may_arrive
            && let Some(waiter) = self.waiter.take()
        {
            waiter.resolve(Err(result_not_kept()));
        }
    }
}
