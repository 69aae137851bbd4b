//! What the branch of a transaction may consist of, and how operations are combined.

use std::vec::IntoIter;

use quoin_protocol::api::{RequestOp, Response};

/// Any number of operations of a transaction, with the type of their result.
///
/// | operation | output |
/// |---|---|
/// | [`Get`](super::Get), [`Put`](super::Put), [`Delete`](super::Delete), [`GetPrefix`](super::GetPrefix), [`DeletePrefix`](super::DeletePrefix) | the body of the client's call of that name |
/// | [`Add`](super::Add), [`Append`](super::Append), [`Claim`](super::Claim) | likewise: the sum, the key, and the items |
/// | `RangeRequest`, `PutRequest` and `DeleteRangeRequest`, which have all options | their responses |
/// | a nested [`Txn`](super::Txn) | its [`TxnOutcome`](super::TxnOutcome) |
/// | a tuple of up to eight operations, a `Vec` or an `Option` | the outputs, in the same shape |
/// | [`RequestOp`], for a `Vec` of different operations | [`Response`] |
///
/// Operations run in their order, and a read sees the writes before it. An add and a claim see none of them.
pub trait Operation {
    /// The result of the operations.
    type Output;

    /// Appends one request for each operation.
    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>);

    /// Takes one response for each request; `None` if one is missing or of the wrong kind.
    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output>;
}

impl Operation for RequestOp<'_> {
    type Output = Response;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(self.clone());
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        responses.next()
    }
}

impl Operation for () {
    type Output = ();

    fn push_requests<'a>(&'a self, _: &mut Vec<RequestOp<'a>>) {}

    fn take_output(&self, _: &mut IntoIter<Response>) -> Option<Self::Output> {
        Some(())
    }
}

impl<T: Operation> Operation for Option<T> {
    type Output = Option<T::Output>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        if let Some(operation) = self {
            operation.push_requests(requests);
        }
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        match self {
            Some(operation) => operation.take_output(responses).map(Some),
            None => Some(None),
        }
    }
}

impl<T: Operation> Operation for Vec<T> {
    type Output = Vec<T::Output>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        for operation in self {
            operation.push_requests(requests);
        }
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        self.iter().map(|it| it.take_output(responses)).collect()
    }
}

/// Implements [`Operation`] for the tuple with these types and indexes.
macro_rules! tuple {
    ($($Part:ident $index:tt),+) => {
        impl<$($Part: Operation),+> Operation for ($($Part,)+) {
            type Output = ($(<$Part as Operation>::Output,)+);

            fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
                $(self.$index.push_requests(requests);)+
            }

            fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
                Some(($(self.$index.take_output(responses)?,)+))
            }
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);
tuple!(A 0, B 1, C 2, D 3, E 4);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);
