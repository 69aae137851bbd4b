//! What a request returns.

use std::sync::{Arc, Mutex};

use quoin_client::{ClientError, ClientResponse};
use quoin_protocol::api::{Error, OwnedEvent, OwnedKeyValue, Response};

use crate::cache::PrefixCache;
use crate::client::Attached;
use crate::error::{Fallible, quoin_error};
use crate::hold::Hold;
use crate::watch::Watch;

/// What a request has returned. It lends its bytes until it is freed.
#[derive(Default)]
pub struct quoin_result {
    pub revision: i64,
    pub pairs: Vec<OwnedKeyValue>,
    pub count: i64,
    pub has_more: bool,
    pub succeeded: bool,
    pub sum: i64,
    pub key: Vec<u8>,
    pub lease: i64,
    pub ttl: i64,
    pub operations: Vec<quoin_result>,
    pub events: Vec<OwnedEvent>,
    pub handles: Mutex<Handles>,
}

/// The handles that the caller has not taken. A result has at most one.
#[derive(Default)]
pub struct Handles {
    pub watch: Option<Box<quoin_watch>>,
    pub hold: Option<Box<quoin_hold>>,
    pub cache: Option<Box<quoin_cache>>,
}

/// A watch of keys, with a connection of its own. It delivers each change once, also across failovers.
pub struct quoin_watch(pub Arc<Attached<Watch>>);

/// A lease that renews itself, a lock, or a leadership.
pub struct quoin_hold(pub Arc<Attached<Hold>>);

/// A copy of the keys with a prefix, which the client keeps up to date.
pub struct quoin_cache(pub Arc<Attached<PrefixCache>>);

impl Drop for quoin_watch {
    fn drop(&mut self) {
        if let Ok(watch) = self.0.get() {
            watch.close();
        }
    }
}

impl Drop for quoin_hold {
    fn drop(&mut self) {
        if let Ok(hold) = self.0.get() {
            hold.close();
        }
    }
}

impl quoin_result {
    pub fn at(revision: i64) -> quoin_result {
        quoin_result {
            revision,
            ..quoin_result::default()
        }
    }

    pub fn of_pairs(revision: i64, pairs: impl IntoIterator<Item = OwnedKeyValue>) -> quoin_result {
        let pairs = Vec::from_iter(pairs);
        quoin_result {
            count: pairs.len() as i64,
            pairs,
            ..quoin_result::at(revision)
        }
    }

    /// Converts what the Rust client has returned for a request of the protocol.
    pub fn of_response(
        response: Result<ClientResponse<Response>, ClientError>,
        is_write: bool,
    ) -> Fallible<quoin_result> {
        let response = response.map_err(|error| quoin_error::of_request(error, is_write))?;
        match response.body {
            Response::OutOfBounds(refused) => {
                Err(ClientError::OutOfBounds(Box::new(refused)).into())
            }
            // A caller that checks only for errors must not rely on a lease that is gone.
            Response::LeaseKeepAlive(renewed) if renewed.ttl == 0 => {
                Err(ClientError::Refused(Error::LeaseNotFound).into())
            }
            body => Ok(quoin_result::of_body(response.header.revision, body)),
        }
    }

    fn of_body(revision: i64, body: Response) -> quoin_result {
        let mut result = quoin_result::at(revision);
        match body {
            Response::Range(range) => {
                result.pairs = range.kvs;
                result.count = range.count;
                result.has_more = range.more;
            }
            Response::Put(put) => result.pairs.extend(put.prev_kv),
            Response::DeleteRange(delete) => {
                result.pairs = delete.prev_kvs;
                result.count = delete.deleted;
            }
            Response::Txn(txn) => {
                let convert = |body| quoin_result::of_body(revision, body);
                result.operations = txn.responses.into_iter().map(convert).collect();
                result.succeeded = txn.succeeded;
            }
            Response::LeaseGrant(lease) => (result.lease, result.ttl) = (lease.id, lease.ttl),
            Response::LeaseKeepAlive(lease) => (result.lease, result.ttl) = (lease.id, lease.ttl),
            Response::Add(add) => result.sum = add.sum,
            Response::Append(append) => result.key = append.key,
            Response::Claim(claim) => return quoin_result::of_pairs(revision, claim.kvs),
            _ => {}
        }
        result
    }
}
