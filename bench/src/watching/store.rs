//! Reads the versions of keys, and the leases, from the store, and compacts it.

use bytes::Bytes;
use quoin_client::BlockingClient;
use quoin_protocol::api::{CompactRequest, RangeRequest, Request, Response, SortOrder, SortTarget};

use super::event_checker::{KeyVersion, Layout};
use crate::grpc::{self, GrpcError, response};
use crate::options::{Options, Target};

/// The number of keys per request.
const PAGE: i64 = 10_000;

/// A key and its version.
pub type KeyEntry = (Vec<u8>, KeyVersion);

/// Returns the versions of all keys of a layout, by number; zeros for keys that do not exist.
pub fn key_versions(options: &Options, layout: &Layout) -> Result<Vec<KeyVersion>, String> {
    let mut key_versions = vec![KeyVersion::default(); layout.keys as usize];
    let mut end = layout.key(layout.keys - 1);
    end.push(0);
    for_each_key(options, layout.key(0), &end, |key, key_version| {
        *key_versions.get_mut(layout.number(key)? as usize)? = key_version;
        Some(())
    })?;
    Ok(key_versions)
}

/// Passes the keys of a range to `visit`, which returns `None` for a key that is not one of the load.
pub fn for_each_key(
    options: &Options,
    mut from: Vec<u8>,
    end: &[u8],
    mut visit: impl FnMut(&[u8], KeyVersion) -> Option<()>,
) -> Result<(), String> {
    let mut store = connect(options)?;
    loop {
        let (page, more) = store.page(&from, end, PAGE)?;
        for (key, key_version) in &page {
            visit(key, *key_version).ok_or("the store has a key that this run did not write")?;
        }
        match page.last() {
            Some((last, _)) if more => from = [last, &[0][..]].concat(),
            _ => return Ok(()),
        }
    }
}

/// Returns the ids of all leases.
pub fn leases(options: &Options) -> Result<Vec<i64>, String> {
    connect(options)?.leases()
}

/// Connects to the first endpoint of a load. Over the native protocol, it fails over to the others.
pub fn connect(options: &Options) -> Result<Box<dyn Store>, String> {
    match options.target {
        Target::Quoin => Ok(Box::new(options.dialer.blocking_client(&options.endpoints))),
        Target::Etcd => Ok(Box::new(Etcd::open(options)?)),
        Target::Redis => Err("--target: this server has neither versions nor leases".into()),
    }
}

/// A connection to the store.
pub trait Store {
    /// Returns the newest revision.
    fn revision(&mut self) -> Result<i64, String>;

    /// Compacts up to a revision, without waiting for the purge.
    fn compact(&mut self, revision: i64) -> Result<(), String>;

    /// Returns the first `limit` keys of a range in ascending order, and whether there are more.
    fn page(
        &mut self,
        from: &[u8],
        end: &[u8],
        limit: i64,
    ) -> Result<(Vec<KeyEntry>, bool), String>;

    /// Returns the ids of all leases.
    fn leases(&mut self) -> Result<Vec<i64>, String>;
}

impl Store for BlockingClient {
    fn revision(&mut self) -> Result<i64, String> {
        let response = self.range(RangeRequest::new(b"0", b""));
        Ok(response.map_err(|error| error.to_string())?.header.revision)
    }

    fn compact(&mut self, revision: i64) -> Result<(), String> {
        let response = self.request(&Request::Compact(CompactRequest {
            revision,
            physical: false,
        }));
        response.map(drop).map_err(|error| error.to_string())
    }

    fn page(
        &mut self,
        from: &[u8],
        end: &[u8],
        limit: i64,
    ) -> Result<(Vec<KeyEntry>, bool), String> {
        let request = RangeRequest {
            key: from,
            range_end: end,
            limit,
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Key,
            keys_only: true,
            ..RangeRequest::default()
        };
        let response = self.range(request).map_err(|error| error.to_string())?;
        let kvs = response.body.kvs.into_iter().map(|kv| {
            let key_version = KeyVersion {
                version: kv.version,
                revision: kv.mod_revision,
            };
            (kv.key.to_vec(), key_version)
        });
        Ok((kvs.collect(), response.body.more))
    }

    fn leases(&mut self) -> Result<Vec<i64>, String> {
        let response = self.request(&Request::Leases);
        match response.map_err(|error| error.to_string())?.body {
            Response::Leases(leases) => Ok(leases.ids),
            other => Err(format!("the server did not list its leases: {other:?}")),
        }
    }
}

struct Etcd {
    runtime: tokio::runtime::Runtime,
    client: grpc::Client,
}

impl Etcd {
    fn open(options: &Options) -> Result<Etcd, String> {
        let runtime = grpc::runtime()?;
        let client = grpc::Client::open(&runtime, &options.dialer, options.endpoints[0])?;
        Ok(Etcd { runtime, client })
    }

    fn call(&self, request: &grpc::Request) -> Result<Bytes, GrpcError> {
        self.runtime.block_on(self.client.call(request))
    }
}

impl Store for Etcd {
    fn revision(&mut self) -> Result<i64, String> {
        let message = self.call(&grpc::Request::get(b"0"))?;
        Ok(response::revision(&message)?)
    }

    fn compact(&mut self, revision: i64) -> Result<(), String> {
        self.call(&grpc::Request::compact(revision))?;
        Ok(())
    }

    fn page(
        &mut self,
        from: &[u8],
        end: &[u8],
        limit: i64,
    ) -> Result<(Vec<KeyEntry>, bool), String> {
        let message = self.call(&grpc::Request::range(&RangeRequest {
            limit,
            keys_only: true,
            ..RangeRequest::new(from, end)
        }))?;
        let page = response::Range::decode(&message)?;
        let kvs = page.kvs.iter().map(|kv| {
            let key_version = KeyVersion {
                version: kv.version,
                revision: kv.mod_revision,
            };
            (kv.key.to_vec(), key_version)
        });
        Ok((kvs.collect(), page.more))
    }

    fn leases(&mut self) -> Result<Vec<i64>, String> {
        let message = self.call(&grpc::Request::leases())?;
        Ok(response::lease_ids(&message)?)
    }
}
