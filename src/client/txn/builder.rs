//! A transaction, and its outcome.

use std::vec::IntoIter;

use super::condition::Condition;
use super::operation::Operation;
use quoin_protocol::api::{RequestOp, Response, TxnRequest, TxnResponse};

/// A transaction whose branches are the [operations](Operation) `S`, for success, and `F`, for failure.
/// [`Client::commit`](crate::Client::commit) runs it; [the module](super) has an example.
///
/// Each branch can be set only once, so a second call cannot replace operations by accident:
///
/// ```compile_fail,E0599
/// # use quoin_client::txn::{Put, Txn};
/// let both = Txn::new().then(Put::new("a", "1")).then(Put::new("b", "2"));
/// ```
///
/// Pass several operations as a tuple or a `Vec` instead:
///
/// ```
/// # use quoin_client::txn::{Put, Txn};
/// let both = Txn::new().then((Put::new("a", "1"), Put::new("b", "2")));
/// ```
#[derive(Debug, Clone)]
#[must_use = "a transaction runs when a client commits it"]
pub struct Txn<S = (), F = ()> {
    conditions: Vec<Condition>,
    success: S,
    failure: F,
}

/// The branch of a transaction that has run, with the output of its operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnOutcome<S, F> {
    /// Every condition held, so the operations of [`Txn::then`] have run.
    Succeeded(S),
    /// A condition did not hold, so the operations of [`Txn::otherwise`] have run.
    Failed(F),
}

impl<S, F> TxnOutcome<S, F> {
    /// Returns whether every condition held.
    pub fn succeeded(&self) -> bool {
        matches!(self, TxnOutcome::Succeeded(_))
    }
}

impl Txn {
    /// Creates a transaction without conditions and operations.
    pub fn new() -> Txn {
        Txn {
            conditions: Vec::new(),
            success: (),
            failure: (),
        }
    }
}

impl Default for Txn {
    fn default() -> Txn {
        Txn::new()
    }
}

impl<F> Txn<(), F> {
    /// Sets the operations that run if every condition holds.
    pub fn then<S: Operation>(self, success: S) -> Txn<S, F> {
        Txn {
            conditions: self.conditions,
            success,
            failure: self.failure,
        }
    }
}

impl<S> Txn<S, ()> {
    /// Sets the operations that run if a condition does not hold.
    pub fn otherwise<F: Operation>(self, failure: F) -> Txn<S, F> {
        Txn {
            conditions: self.conditions,
            success: self.success,
            failure,
        }
    }
}

impl<S: Operation, F: Operation> Txn<S, F> {
    /// Adds a condition: a [`Condition`], or a comparison such as that of
    /// [`LockGuard::held`](crate::recipes::LockGuard::held).
    pub fn when(mut self, condition: impl Into<Condition>) -> Txn<S, F> {
        self.conditions.push(condition.into());
        self
    }

    /// Returns the request, for example to [submit](crate::BlockingClient::submit) it.
    pub fn to_request(&self) -> TxnRequest<'_> {
        let mut request = TxnRequest {
            compare: self.conditions.iter().map(Condition::to_compare).collect(),
            ..TxnRequest::default()
        };
        self.success.push_requests(&mut request.success);
        self.failure.push_requests(&mut request.failure);
        request
    }

    /// Converts the response to [`Txn::to_request`]; `None` if it does not fit the operations.
    pub fn outcome_of(&self, response: TxnResponse) -> Option<TxnOutcome<S::Output, F::Output>> {
        let mut responses = response.responses.into_iter();
        let outcome = if response.succeeded {
            TxnOutcome::Succeeded(self.success.take_output(&mut responses)?)
        } else {
            TxnOutcome::Failed(self.failure.take_output(&mut responses)?)
        };
        responses.next().is_none().then_some(outcome)
    }
}

impl<S: Operation, F: Operation> Operation for Txn<S, F> {
    type Output = TxnOutcome<S::Output, F::Output>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::Txn(self.to_request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        match responses.next()? {
            Response::Txn(response) => self.outcome_of(response),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::{Get, Put};
    use quoin_protocol::api::{PutResponse, RangeResponse};

    #[test]
    fn a_response_must_fit_the_branch_that_has_run() {
        let txn = Txn::new().then(Put::new("k", "v")).otherwise(Get::new("k"));
        let outcome = |succeeded, responses| txn.outcome_of(TxnResponse::new(succeeded, responses));
        let put = || Response::Put(PutResponse::default());
        let range = || Response::Range(RangeResponse::default());
        let written = TxnOutcome::Succeeded(PutResponse::default());
        assert_eq!(outcome(true, vec![put()]), Some(written));
        assert_eq!(
            outcome(false, vec![range()]),
            Some(TxnOutcome::Failed(None))
        );
        assert_eq!(outcome(false, vec![put()]), None);
        for wrong in [vec![], vec![range()], vec![put(), put()]] {
            assert_eq!(outcome(true, wrong), None);
        }
    }
}
