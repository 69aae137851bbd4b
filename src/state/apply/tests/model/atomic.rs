//! The model of add, append and claim. It has no limit on a single key, and none on the visited keys.

use super::{Model, Path, State, Step, execute_delete, key_given, within};
use quoin_protocol::api::*;

impl Model {
    /// Returns the first bound that cancels a transaction, or the first reason to refuse its atomic operations.
    pub(super) fn decide(&self, path: &Path<'_, '_>) -> Result<Option<Response>, Error> {
        let mut ops = Vec::new();
        flatten(path, &mut ops);
        for op in &ops {
            match op {
                RequestOp::Add(add) => {
                    self.lease_exists(add.lease)?;
                    if let Some(refused) = self.check_sum(add)? {
                        return Ok(Some(Response::OutOfBounds(refused)));
                    }
                }
                RequestOp::Append(append) => self.lease_exists(append.lease)?,
                RequestOp::Claim(claim) => self.lease_exists(claim.lease())?,
                _ => {}
            }
        }
        for (at, op) in ops.iter().enumerate() {
            for key in self.chosen_keys(path, op) {
                let mut others = ops[..at].iter().chain(&ops[at + 1..]);
                if others.any(|other| self.writes(path, other, &key)) {
                    return Err(Error::DuplicateKey);
                }
            }
        }
        Ok(None)
    }

    fn number(&self, key: &[u8]) -> Result<i64, Error> {
        let Some(kv) = self.now().get(key) else {
            return Ok(0);
        };
        let text = String::from_utf8_lossy(&kv.value);
        text.parse().map_err(|_| Error::NotANumber)
    }

    fn check_sum(&self, add: &AddRequest<'_>) -> Result<Option<OutOfBoundsResponse>, Error> {
        let before = self.number(add.key)?;
        let sum = i128::from(before) + i128::from(add.delta);
        let refused = |above| Some(OutOfBoundsResponse::new(add.key.to_vec(), before, above));
        match (add.floor, add.ceiling) {
            (Some(floor), _) if sum < i128::from(floor) => Ok(refused(false)),
            (_, Some(ceiling)) if sum > i128::from(ceiling) => Ok(refused(true)),
            _ if before.checked_add(add.delta).is_none() => Err(Error::Overflow),
            _ => Ok(None),
        }
    }

    fn appended_key(&self, append: &AppendRequest<'_>) -> Vec<u8> {
        let revision = format!("{:016x}", self.revision() + 1);
        [append.prefix, revision.as_bytes(), append.suffix].concat()
    }

    /// Returns the items without a mark, each with the key that its mark would have.
    pub fn unmarked(&self, prefixes: ClaimPrefixes<'_>) -> Vec<(OwnedKeyValue, Vec<u8>)> {
        let with_mark = |kv: &OwnedKeyValue| {
            let rest = kv.key.strip_prefix(prefixes.items)?;
            Some((kv.clone(), [prefixes.marks, rest].concat()))
        };
        let items = self.now().values().filter_map(with_mark);
        items
            .filter(|(_, mark)| !self.now().contains_key(mark))
            .collect()
    }

    /// Returns the items and marks of the claim `op`. They depend on the earlier claims of the `whole` transaction.
    fn claimed(&self, whole: &Path<'_, '_>, op: &RequestOp<'_>) -> Vec<(OwnedKeyValue, Vec<u8>)> {
        let mut ops = Vec::new();
        flatten(whole, &mut ops);
        let mut reply_bytes = 64 + 32 * count_steps(whole);
        for other in &ops {
            if let RequestOp::Append(append) = other {
                reply_bytes += self.appended_key(append).len();
            }
        }
        let mut is_first = true;
        for other in ops {
            let RequestOp::Claim(claim) = other else {
                continue;
            };
            let limit = claim.limit as usize;
            let (mut chosen, mut rest_bytes) = (Vec::new(), 0);
            for (item, mark) in self.unmarked(claim.prefixes).into_iter().take(limit) {
                let bytes = 48 + item.key.len().max(mark.len()) + item.value.len();
                rest_bytes += item.key.len() - claim.prefixes.items.len();
                let fits_reply = is_first || reply_bytes + bytes <= 256 * 1024;
                if !fits_reply || rest_bytes > 4096 + 128 * limit {
                    break;
                }
                reply_bytes += bytes;
                is_first = false;
                chosen.push((item, mark));
            }
            if std::ptr::eq(other, op) {
                return chosen;
            }
        }
        panic!("{op:?} is no claim of the transaction")
    }

    /// Returns the keys that the server chooses for an operation, whether or not it writes them.
    fn chosen_keys(&self, whole: &Path<'_, '_>, op: &RequestOp<'_>) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        match op {
            RequestOp::Append(append) => keys.push(self.appended_key(append)),
            RequestOp::Claim(claim) => {
                for (item, mark) in self.claimed(whole, op) {
                    keys.push(item.key);
                    keys.extend((claim.action != ClaimAction::Delete).then_some(mark));
                }
            }
            _ => {}
        }
        keys
    }

    fn writes(&self, whole: &Path<'_, '_>, op: &RequestOp<'_>, key: &[u8]) -> bool {
        match op {
            RequestOp::Put(put) => put.key == key,
            RequestOp::Add(add) => add.key == key,
            RequestOp::DeleteRange(delete) => within(key, delete.key, delete.range_end),
            RequestOp::Append(append) => self.appended_key(append) == key,
            RequestOp::Claim(claim) => {
                let mut claimed = self.claimed(whole, op).into_iter();
                claimed.any(|(item, mark)| match claim.action {
                    ClaimAction::Delete => item.key == key,
                    ClaimAction::Mark { .. } => mark == key,
                })
            }
            RequestOp::Range(_) | RequestOp::Txn(_) => false,
        }
    }

    /// Executes an operation as ordinary puts and deletes. It decides on the state before the transaction.
    pub(super) fn execute_atomic(
        &self,
        whole: &Path<'_, '_>,
        op: &RequestOp<'_>,
        state: &mut State,
        changed: &mut bool,
    ) -> Response {
        match op {
            RequestOp::Add(add) => {
                let sum = self.number(add.key).expect("checked") + add.delta;
                let lease = self.now().get(add.key).map_or(add.lease, |kv| kv.lease);
                let value = sum.to_string();
                self.execute_put(&leased(add.key, value.as_bytes(), lease), state, changed);
                Response::Add(AddResponse::new(sum))
            }
            RequestOp::Append(append) => {
                let key = self.appended_key(append);
                self.execute_put(&leased(&key, append.value, append.lease), state, changed);
                Response::Append(AppendResponse::new(key))
            }
            RequestOp::Claim(claim) => {
                let mut kvs = Vec::new();
                for (item, mark) in self.claimed(whole, op) {
                    if let ClaimAction::Mark { lease } = claim.action {
                        self.execute_put(&leased(&mark, b"", lease), state, changed);
                    } else {
                        execute_delete(&DeleteRangeRequest::new(&item.key, b""), state, changed);
                    }
                    kvs.push(item);
                }
                Response::Claim(ClaimResponse::new(kvs))
            }
            other => panic!("{other:?} is not atomic"),
        }
    }
}

fn leased<'a>(key: &'a [u8], value: &'a [u8], lease: i64) -> PutRequest<'a> {
    PutRequest {
        lease,
        ..PutRequest::new(key, value)
    }
}

fn flatten<'t, 'r>(path: &Path<'t, 'r>, ops: &mut Vec<&'t RequestOp<'r>>) {
    for step in &path.steps {
        match step {
            Step::Op(op) => ops.push(*op),
            Step::Nested(path) => flatten(path, ops),
        }
    }
}

/// Returns the number of operations that run, including the nested transactions themselves.
fn count_steps(path: &Path<'_, '_>) -> usize {
    let counts = path.steps.iter().map(|step| match step {
        Step::Op(_) => 1,
        Step::Nested(path) => 1 + count_steps(path),
    });
    counts.sum()
}

pub fn add_valid(add: &AddRequest<'_>) -> Result<(), Error> {
    key_given(add.key)?;
    if add.floor.unwrap_or(i64::MIN) > add.ceiling.unwrap_or(i64::MAX) {
        return Err(Error::InvalidBounds);
    }
    Ok(())
}

pub fn claim_valid(claim: &ClaimRequest<'_>) -> Result<(), Error> {
    let (items, marks) = (claim.prefixes.items, claim.prefixes.marks);
    key_given(items)?;
    key_given(marks)?;
    if items.iter().zip(marks).all(|(a, b)| a == b) {
        return Err(Error::PrefixesOverlap);
    }
    if claim.limit == 0 || (claim.action != ClaimAction::Delete && claim.lease() == 0) {
        return Err(Error::InvalidClaim);
    }
    Ok(())
}
