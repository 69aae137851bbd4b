//! What each call must answer and change in a given state. It has no cursors, and searches from the first item.
//!
//! A call has at most one claim, whose few short items never reach the limits on its reply or its keys.

use super::calls::{
    COMPLETED, Call, Claim, IDS, ITEMS, STOCK, STOCK_MAX, block_len, mark_of, prepended_key, text,
};
use crate::values::value;
use quoin_protocol::api::{
    AddResponse, AppendResponse, ClaimResponse, DeleteRangeResponse, OutOfBoundsResponse,
    OwnedKeyValue, PutResponse, Response, TxnResponse,
};
use std::collections::{BTreeMap, BTreeSet};

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    pub key: String,
    /// The new value and its lease; `None` for a deletion.
    pub put: Option<(Vec<u8>, i64)>,
}

impl Change {
    pub fn put(key: &str, value: impl Into<Vec<u8>>, lease: i64) -> Change {
        let (key, put) = (key.to_owned(), Some((value.into(), lease)));
        Change { key, put }
    }

    pub fn delete(key: &str) -> Change {
        let key = key.to_owned();
        Change { key, put: None }
    }
}

/// The response of a call, and its changes in order.
type Effect = (Response, Vec<Change>);

/// The shared keys at some revision.
#[derive(Default)]
pub struct Model {
    pairs: BTreeMap<String, OwnedKeyValue>,
}

impl Model {
    pub fn apply(&mut self, revision: i64, changes: &[Change]) {
        for Change { key, put } in changes {
            let before = self.pairs.remove(key);
            let Some((value, lease)) = put else {
                continue;
            };
            let pair = OwnedKeyValue {
                key: key.clone().into_bytes(),
                create_revision: before.as_ref().map_or(revision, |it| it.create_revision),
                mod_revision: revision,
                version: before.map_or(0, |it| it.version) + 1,
                value: value.clone(),
                lease: *lease,
            };
            self.pairs.insert(key.clone(), pair);
        }
    }

    /// Returns whether these changes delete all keys of some leases, and nothing else.
    pub fn is_end_of_leases(&self, changes: &[Change]) -> bool {
        let changed = changes.iter().filter_map(|it| self.pairs.get(&it.key));
        let leases = BTreeSet::from_iter(changed.map(|it| it.lease).filter(|lease| *lease != 0));
        let ended = self
            .pairs
            .iter()
            .filter(|(_, it)| leases.contains(&it.lease));
        let mut sorted = changes.to_vec();
        sorted.sort();
        ended.map(|(key, _)| Change::delete(key)).eq(sorted)
    }

    /// Returns the effect that the call `number` would have now, if the next revision is `revision`.
    pub fn effect_of(&self, call: &Call, number: usize, revision: i64) -> Effect {
        match call {
            Call::Allocate => self.add(IDS, block_len(number)),
            Call::Adjust { delta } => {
                let stock = self.counter(STOCK);
                if (0..=STOCK_MAX).contains(&(stock + delta)) {
                    return self.add(STOCK, *delta);
                }
                let refused = OutOfBoundsResponse::new(STOCK.into(), stock, *delta > 0);
                (Response::OutOfBounds(refused), Vec::new())
            }
            Call::Append => {
                let key = format!("{ITEMS}{revision:016x}");
                let put = Change::put(&key, value(number), 0);
                (Response::Append(AppendResponse::new(key.into())), vec![put])
            }
            Call::Prepend => {
                let put = Change::put(&prepended_key(number), value(number), 0);
                (Response::Put(PutResponse::default()), vec![put])
            }
            Call::Take { limit } => self.claim(*limit, Change::delete),
            Call::Mark { limit, lease } => self.mark(*limit, *lease),
            Call::Complete(claim) => self.complete(claim),
        }
    }

    fn counter(&self, key: &str) -> i64 {
        let pair = self.pairs.get(key);
        pair.map_or(0, |it| text(&it.value).parse().expect("it is a number"))
    }

    fn add(&self, key: &str, delta: i64) -> Effect {
        let sum = self.counter(key) + delta;
        let put = Change::put(key, sum.to_string(), 0);
        (Response::Add(AddResponse::new(sum)), vec![put])
    }

    fn claim(&self, limit: u32, change_of: impl Fn(&str) -> Change) -> Effect {
        let (mut items, mut changes) = (Vec::new(), Vec::new());
        let is_free = |key: &str| key.starts_with(ITEMS) && !self.pairs.contains_key(&mark_of(key));
        let free = self.pairs.iter().filter(|(key, _)| is_free(key.as_str()));
        for (key, item) in free.take(limit as usize) {
            items.push(item.clone());
            changes.push(change_of(key));
        }
        (Response::Claim(ClaimResponse::new(items)), changes)
    }

    fn mark(&self, limit: u32, lease: i64) -> Effect {
        self.claim(limit, |item| Change::put(&mark_of(item), "", lease))
    }

    fn complete(&self, claim: &Claim) -> Effect {
        let mark = mark_of(&claim.item);
        if self.pairs.get(&mark).map(|it| it.mod_revision) != Some(claim.revision) {
            return (Response::Txn(TxnResponse::default()), Vec::new());
        }
        let delete = |key: &str| {
            let response = DeleteRangeResponse {
                deleted: i64::from(self.pairs.contains_key(key)),
                prev_kvs: Vec::new(),
            };
            (Response::DeleteRange(response), vec![Change::delete(key)])
        };
        let effects = [
            delete(&claim.item),
            delete(&mark),
            self.add(COMPLETED, 1),
            self.mark(1, claim.lease),
        ];
        let (responses, changes): (Vec<_>, Vec<_>) = effects.into_iter().unzip();
        (
            Response::Txn(TxnResponse::new(true, responses)),
            changes.concat(),
        )
    }
}
