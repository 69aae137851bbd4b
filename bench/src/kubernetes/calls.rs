//! The calls of the load.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use etcd_client::{Client, Compare, CompareOp, Error, GetOptions, PutOptions, Txn, TxnOp};

use super::lanes::{Kind, Lane};
use super::objects::{Object, Objects, resource_prefix};
use super::pending::PendingChanges;
use crate::driver::etcd::failure;
use crate::record::Failure;

/// The number of objects in a page of a listing, as in Kubernetes.
const PAGE_OBJECTS: i64 = 500;

/// The size of a node's lease object in bytes.
const NODE_LEASE_BYTES: usize = 600;

/// The size of an event in bytes.
const EVENT_BYTES: usize = 900;

/// The time to live of an event's lease in seconds.
const EVENT_TTL: i64 = 60;

/// The number of events that share a lease, and the time in nanoseconds for which new events use it.
/// No call renews a lease, so another one replaces it long before it expires.
const EVENTS_PER_LEASE: u64 = 1000;
const EVENT_LEASE_NS: u64 = EVENT_TTL as u64 * 1_000_000_000 / 2;

/// The prefixes of nodes' leases and of events.
pub const NODE_LEASES: &str = "/registry/leases/kube-node-lease/";
const EVENTS: &str = "/registry/events/";

const NO_OBJECT: &str =
    "every object is deleted or being changed; give more --objects, or a lower --rate";

/// The lease of new events.
#[derive(Debug, Clone, Copy, Default)]
struct EventLease {
    /// 0 before the first one is granted.
    id: i64,
    /// The number of events that may still use it.
    left: u64,
    /// When another lease replaces it, in nanoseconds of the run.
    end: u64,
}

impl EventLease {
    /// Whether another lease must replace it at `now`.
    fn has_ended(self, now: u64) -> bool {
        self.left == 0 || now >= self.end
    }
}

/// The state that all calls share.
#[derive(Clone)]
pub struct Cluster {
    pub objects: RefCell<Objects>,
    /// The changes of objects and of nodes' leases, which all have a watch.
    pub changes: RefCell<PendingChanges>,
    /// The nodes whose leases no call is renewing: the number of each, and the revision of its
    /// lease.
    nodes: RefCell<VecDeque<(u64, i64)>>,
    event_lease: Cell<EventLease>,
    event_number: Cell<u64>,
    /// The newest revision seen, and the one seen at the previous compaction.
    revision: Cell<i64>,
    compact_to: Cell<i64>,
}

impl Cluster {
    pub fn new(objects: Objects) -> Cluster {
        Cluster {
            objects: RefCell::new(objects),
            changes: RefCell::default(),
            nodes: RefCell::default(),
            event_lease: Cell::default(),
            event_number: Cell::new(0),
            revision: Cell::new(0),
            compact_to: Cell::new(0),
        }
    }

    /// Makes a call of the lane's kind that was due at `start`, and records it.
    pub async fn call(&self, client: &mut Client, lane: &Lane, start: u64) {
        if lane.kind == Kind::ListPage {
            return self.list_pages(client, lane, start).await;
        }
        let call = async {
            match lane.kind {
                Kind::Create => self.create(client, start).await,
                Kind::Update => self.update(client, start).await,
                Kind::Delete => self.delete(client).await,
                Kind::Event => self.put_event(client, lane, start).await,
                Kind::NodeLease => self.renew_node(client, start).await,
                Kind::ListStream => self.list_stream(client).await,
                Kind::Compact => self.compact(client).await,
                Kind::ListPage | Kind::WatchEvent => unreachable!("not a single call"),
            }
        };
        lane.complete(start, call).await;
    }

    /// Creates an object, which must not exist yet.
    pub async fn create(&self, client: &mut Client, start: u64) -> Result<(), Failure> {
        let (number, key, value) = {
            let mut objects = self.objects.borrow_mut();
            let number = objects.create();
            (number, objects.key(number), objects.value(start))
        };
        let revision = self.put_if(client, key, 0, value).await?;
        let object = Object { number, revision };
        self.objects.borrow_mut().put_back(object);
        Ok(())
    }

    async fn update(&self, client: &mut Client, start: u64) -> Result<(), Failure> {
        let (object, key, value) = {
            let mut objects = self.objects.borrow_mut();
            let object = objects.take().ok_or(NO_OBJECT)?;
            (object, objects.key(object.number), objects.value(start))
        };
        let revision = self.put_if(client, key, object.revision, value).await?;
        let object = Object { revision, ..object };
        self.objects.borrow_mut().put_back(object);
        Ok(())
    }

    async fn delete(&self, client: &mut Client) -> Result<(), Failure> {
        let (object, key) = {
            let mut objects = self.objects.borrow_mut();
            let object = objects.take().ok_or(NO_OBJECT)?;
            (object, objects.key(object.number))
        };
        let unchanged = Compare::mod_revision(key.clone(), CompareOp::Equal, object.revision);
        let txn = Txn::new()
            .when([unchanged])
            .and_then([TxnOp::delete(key.clone(), None)])
            .or_else([TxnOp::get(key, None)]);
        self.commit(client, txn).await.map(|_| ())
    }

    /// Writes an object if its last change was at `revision`; returns the revision of the write.
    async fn put_if(
        &self,
        client: &mut Client,
        key: Vec<u8>,
        revision: i64,
        value: Vec<u8>,
    ) -> Result<i64, Failure> {
        let unchanged = Compare::mod_revision(key.clone(), CompareOp::Equal, revision);
        let txn = Txn::new()
            .when([unchanged])
            .and_then([TxnOp::put(key.clone(), value, None)])
            .or_else([TxnOp::get(key, None)]);
        self.commit(client, txn).await
    }

    async fn commit(&self, client: &mut Client, txn: Txn) -> Result<i64, Failure> {
        let response = client.txn(txn).await.map_err(failure)?;
        if !response.succeeded() {
            return Err("an object has changed that no other call may change".into());
        }
        let revision = response.header().map_or(0, |header| header.revision());
        self.revision.set(self.revision.get().max(revision));
        self.changes.borrow_mut().record_response(revision);
        Ok(revision)
    }

    async fn put_event(&self, client: &mut Client, lane: &Lane, start: u64) -> Result<(), Failure> {
        let mut lease = self.event_lease.get();
        if lease.has_ended(lane.now()) {
            // Until the new lease is granted, other events use the old one.
            self.event_lease.set(EventLease {
                left: EVENTS_PER_LEASE,
                end: lane.now() + EVENT_LEASE_NS,
                ..lease
            });
            let granted = client.lease_grant(EVENT_TTL, None).await.map_err(failure)?;
            lease = EventLease {
                id: granted.id(),
                ..self.event_lease.get()
            };
        }
        lease.left = lease.left.saturating_sub(1);
        self.event_lease.set(lease);
        let number = self.event_number.replace(self.event_number.get() + 1);
        let value = self.objects.borrow_mut().value_of_size(start, EVENT_BYTES);
        let key = format!("{EVENTS}namespace-{}/event-{number:012}", number % 50);
        let options = (lease.id != 0).then(|| PutOptions::new().with_lease(lease.id));
        client.put(key, value, options).await.map_err(failure)?;
        Ok(())
    }

    /// Creates the lease object of a node.
    pub async fn add_node(&self, client: &mut Client, node: u64) -> Result<(), Failure> {
        self.write_node(client, node, 0, 0).await
    }

    async fn renew_node(&self, client: &mut Client, start: u64) -> Result<(), Failure> {
        let next = self.nodes.borrow_mut().pop_front();
        let (node, revision) =
            next.ok_or("all nodes are renewing their leases; give more --nodes")?;
        self.write_node(client, node, revision, start).await
    }

    async fn write_node(
        &self,
        client: &mut Client,
        node: u64,
        revision: i64,
        start: u64,
    ) -> Result<(), Failure> {
        let key = format!("{NODE_LEASES}node-{node:06}").into_bytes();
        let value = self
            .objects
            .borrow_mut()
            .value_of_size(start, NODE_LEASE_BYTES);
        let revision = self.put_if(client, key, revision, value).await?;
        self.nodes.borrow_mut().push_back((node, revision));
        Ok(())
    }

    /// Lists a resource page by page, all at the revision of the first page. If this revision is
    /// compacted meanwhile, the listing begins again, as in Kubernetes. Each page counts as a
    /// call.
    async fn list_pages(&self, client: &mut Client, lane: &Lane, mut start: u64) {
        let resource = self.objects.borrow_mut().pick_resource();
        let first = resource_prefix(resource).into_bytes();
        let (mut from, end) = (first.clone(), prefix_end(&first));
        let mut revision = 0;
        loop {
            let options = GetOptions::new()
                .with_range(end.clone())
                .with_limit(PAGE_OBJECTS)
                .with_revision(revision);
            let page = async {
                match client.get(from, Some(options)).await {
                    Err(Error::GRpcStatus(status)) if status.message().contains("compacted") => {
                        Ok(None)
                    }
                    page => page.map(Some).map_err(failure),
                }
            };
            let Some(page) = lane.complete(start, page).await else {
                return;
            };
            let Some(page) = page else {
                (from, revision, start) = (first.clone(), 0, lane.now());
                continue;
            };
            let Some(last) = page.kvs().last().filter(|_| page.more()) else {
                return;
            };
            if revision == 0 {
                revision = page.header().map_or(0, |header| header.revision());
            }
            from = last.key().to_vec();
            from.push(0);
            start = lane.now();
        }
    }

    async fn list_stream(&self, client: &mut Client) -> Result<(), Failure> {
        let resource = self.objects.borrow_mut().pick_resource();
        let from = resource_prefix(resource).into_bytes();
        let options = GetOptions::new().with_range(prefix_end(&from));
        let mut kv = client.kv_client();
        let mut stream = kv.get_stream(from, Some(options)).await.map_err(failure)?;
        while stream.message().await.map_err(failure)?.is_some() {}
        Ok(())
    }

    /// Compacts up to the newest revision at the time of the previous compaction.
    async fn compact(&self, client: &mut Client) -> Result<(), Failure> {
        let revision = self.compact_to.replace(self.revision.get());
        if revision > 0 {
            client.compact(revision, None).await.map_err(failure)?;
        }
        Ok(())
    }
}

/// Returns the end of the interval of all keys with this prefix, which must not end in 0xff.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_after_a_number_of_events_or_a_time() {
        let lease = EventLease {
            id: 1,
            left: 1,
            end: EVENT_LEASE_NS,
        };
        assert!(!lease.has_ended(EVENT_LEASE_NS - 1));
        assert!(lease.has_ended(EVENT_LEASE_NS));
        assert!(EventLease { left: 0, ..lease }.has_ended(0));
    }
}
