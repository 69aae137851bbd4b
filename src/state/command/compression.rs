//! Compresses the long values of a write before it becomes a command.

use super::format::CommandKind;
use quoin_protocol::api::{Request, RequestOp, TxnRequest};
use quoin_storage::mvcc::{CompressedValue, Value};

/// The values of all puts and appends of a write, in order; `None` for those that stay as they are.
#[derive(Debug)]
pub struct CompressedPuts {
    kind: CommandKind,
    values: Vec<Option<CompressedValue>>,
}

impl CompressedPuts {
    /// Returns the length of the values that [`CompressedPuts::of`] would try to compress.
    #[inline]
    pub fn promising_bytes(request: &Request<'_>) -> usize {
        let mut bytes = 0;
        visit_values(request, &mut |value| {
            if CompressedValue::is_promising(value) {
                bytes += value.len();
            }
        });
        bytes
    }

    /// Compresses a write that would be a command of this kind; `None` if it has to stay as it is.
    pub fn of(request: &Request<'_>, kind: CommandKind) -> Option<CompressedPuts> {
        let kind = kind.with_compression()?;
        let mut values = Vec::new();
        let mut is_ambiguous = false;
        visit_values(request, &mut |value| {
            let compressed = CompressedValue::of(value);
            // A frame that the client itself has made must not be taken for one of ours.
            is_ambiguous |= compressed.is_none() && kind.value_of(value).is_compressed();
            values.push(compressed);
        });
        let has_gained = values.iter().any(Option::is_some);
        (has_gained && !is_ambiguous).then_some(CompressedPuts { kind, values })
    }

    /// Returns the kind of the command.
    pub fn kind(&self) -> CommandKind {
        self.kind
    }

    /// Returns the values that were compressed.
    pub fn values(&self) -> impl Iterator<Item = Value<'_>> {
        self.values.iter().flatten().map(CompressedValue::value)
    }

    /// Returns the request of the command, given the one from which these values were made.
    pub fn replace_in<'r>(&'r self, request: &Request<'r>) -> Request<'r> {
        let mut values = self.values.iter();
        let mut replace = |value: &mut &'r [u8]| {
            if let Some(compressed) = values.next().expect("the request is the same") {
                assert_eq!(compressed.value().len(), value.len());
                *value = compressed.value().stored();
            }
        };
        let mut request = request.clone();
        match &mut request {
            Request::Put(put) => replace(&mut put.value),
            Request::Append(append) => replace(&mut append.value),
            Request::Txn(txn) => change_values(txn, &mut replace),
            _ => unreachable!("no other request has values"),
        }
        request
    }
}

#[inline]
fn visit_values(request: &Request<'_>, visit: &mut impl FnMut(&[u8])) {
    match request {
        Request::Put(put) => visit(put.value),
        Request::Append(append) => visit(append.value),
        Request::Txn(txn) => visit_values_of_txn(txn, visit),
        _ => {}
    }
}

/// Recursion is bounded by the depth to which requests may be nested.
fn visit_values_of_txn(txn: &TxnRequest<'_>, visit: &mut impl FnMut(&[u8])) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            RequestOp::Put(put) => visit(put.value),
            RequestOp::Append(append) => visit(append.value),
            RequestOp::Txn(nested) => visit_values_of_txn(nested, visit),
            RequestOp::Range(_) | RequestOp::DeleteRange(_) => {}
            RequestOp::Add(_) | RequestOp::Claim(_) => {}
        }
    }
}

/// Takes the values in the order of [`visit_values_of_txn`].
fn change_values<'r>(txn: &mut TxnRequest<'r>, change: &mut impl FnMut(&mut &'r [u8])) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            RequestOp::Put(put) => change(&mut put.value),
            RequestOp::Append(append) => change(&mut append.value),
            RequestOp::Txn(nested) => change_values(nested, change),
            RequestOp::Range(_) | RequestOp::DeleteRange(_) => {}
            RequestOp::Add(_) | RequestOp::Claim(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::{AppendRequest, PutRequest};

    fn put(value: &[u8]) -> RequestOp<'_> {
        RequestOp::Put(PutRequest {
            key: b"key",
            value,
            ..PutRequest::default()
        })
    }

    fn txn<'r>(success: Vec<RequestOp<'r>>, failure: Vec<RequestOp<'r>>) -> TxnRequest<'r> {
        TxnRequest {
            compare: Vec::new(),
            success,
            failure,
        }
    }

    #[test]
    fn each_put_of_a_transaction_gets_its_own_value_back() {
        let values = [vec![1; 2000], vec![2; 10], vec![], vec![3; 2000]];
        let nested = RequestOp::Txn(txn(vec![put(&values[1])], vec![put(&values[2])]));
        let append = RequestOp::Append(AppendRequest::new(b"key", &values[3]));
        let request = Request::Txn(txn(vec![put(&values[0]), nested], vec![append]));
        assert_eq!(CompressedPuts::promising_bytes(&request), 4000);

        let compressed = CompressedPuts::of(&request, CommandKind::DeletingTxn).unwrap();
        let kind = compressed.kind();
        assert_eq!(kind.txn_bound(), CommandKind::DeletingTxn.txn_bound());
        let mut found = Vec::new();
        visit_values(&compressed.replace_in(&request), &mut |value| {
            assert!(value.len() < 30);
            found.push(
                kind.value_of(value)
                    .decompress(b"key")
                    .unwrap()
                    .into_owned(),
            );
        });
        assert_eq!(found, values);
    }

    #[test]
    fn a_write_stays_as_it_is_if_a_client_has_compressed_one_of_its_values() {
        let long = [1; 2000];
        let of_client = CompressedValue::of(&long).unwrap();
        let ops = vec![put(&long), put(of_client.value().stored())];
        let request = Request::Txn(txn(ops, Vec::new()));
        assert!(CompressedPuts::of(&request, CommandKind::Txn).is_none());
    }
}
