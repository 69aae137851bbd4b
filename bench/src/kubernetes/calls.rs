//! The calls of the load.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use quoin_protocol::api::{Error, RangeRequest};

use super::lanes::{Kind, Lane};
use super::objects::{Object, Objects, resource_prefix};
use super::pending::PendingChanges;
use crate::grpc::{Client, Request, response};
use crate::record::Failure;
use quoin_client::recipes::prefix_end;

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
    /// The objects, with their last known revisions.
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
    /// Creates the state of a run that has made no call yet.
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
    pub async fn call(&self, client: &Client, lane: &Lane, start: u64) {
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
    pub async fn create(&self, client: &Client, start: u64) -> Result<(), Failure> {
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

    async fn update(&self, client: &Client, start: u64) -> Result<(), Failure> {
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

    async fn delete(&self, client: &Client) -> Result<(), Failure> {
        let (object, key) = {
            let mut objects = self.objects.borrow_mut();
            let object = objects.take().ok_or(NO_OBJECT)?;
            (object, objects.key(object.number))
        };
        let txn = Request::delete(&key).if_unchanged(&key, object.revision);
        self.commit(client, txn).await.map(|_| ())
    }

    /// Writes an object if its last change was at `revision`; returns the revision of the write.
    async fn put_if(
        &self,
        client: &Client,
        key: Vec<u8>,
        revision: i64,
        value: Vec<u8>,
    ) -> Result<i64, Failure> {
        let txn = Request::put(&key, &value, 0).if_unchanged(&key, revision);
        self.commit(client, txn).await
    }

    async fn commit(&self, client: &Client, txn: Request) -> Result<i64, Failure> {
        let response = client.call(&txn).await?;
        if !response::has_succeeded(&response)? {
            return Err("an object has changed that no other call may change".into());
        }
        let revision = response::revision(&response)?;
        self.revision.set(self.revision.get().max(revision));
        self.changes.borrow_mut().record_response(revision);
        Ok(revision)
    }

    async fn put_event(&self, client: &Client, lane: &Lane, start: u64) -> Result<(), Failure> {
        let mut lease = self.event_lease.get();
        if lease.has_ended(lane.now()) {
            // Until the new lease is granted, other events use the old one.
            self.event_lease.set(EventLease {
                left: EVENTS_PER_LEASE,
                end: lane.now() + EVENT_LEASE_NS,
                ..lease
            });
            let granted = client.call(&Request::grant(0, EVENT_TTL)).await?;
            lease = EventLease {
                id: response::Lease::decode(&granted)?.id,
                ..self.event_lease.get()
            };
        }
        lease.left = lease.left.saturating_sub(1);
        self.event_lease.set(lease);
        let number = self.event_number.replace(self.event_number.get() + 1);
        let value = self.objects.borrow_mut().value_of_size(start, EVENT_BYTES);
        let key = format!("{EVENTS}namespace-{}/event-{number:012}", number % 50);
        client
            .call(&Request::put(key.as_bytes(), &value, lease.id))
            .await?;
        Ok(())
    }

    /// Creates the lease object of a node.
    pub async fn add_node(&self, client: &Client, node: u64) -> Result<(), Failure> {
        self.write_node(client, node, 0, 0).await
    }

    async fn renew_node(&self, client: &Client, start: u64) -> Result<(), Failure> {
        let next = self.nodes.borrow_mut().pop_front();
        let (node, revision) =
            next.ok_or("all nodes are renewing their leases; give more --nodes")?;
        self.write_node(client, node, revision, start).await
    }

    async fn write_node(
        &self,
        client: &Client,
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
    async fn list_pages(&self, client: &Client, lane: &Lane, mut start: u64) {
        let resource = self.objects.borrow_mut().pick_resource();
        let prefix = resource_prefix(resource).into_bytes();
        let mut cursor = ListCursor::start(&prefix);
        while let Some(Some(next)) = lane
            .complete(start, cursor.read_page(client, &prefix))
            .await
        {
            cursor = next;
            start = lane.now();
        }
    }

    async fn list_stream(&self, client: &Client) -> Result<(), Failure> {
        let resource = self.objects.borrow_mut().pick_resource();
        let from = resource_prefix(resource).into_bytes();
        let request = Request::range_stream(&RangeRequest::new(&from, &prefix_end(&from)));
        let mut stream = client.stream(&request).await?;
        while stream.receive().await?.is_some() {}
        Ok(())
    }

    /// Compacts up to the newest revision at the time of the previous compaction.
    async fn compact(&self, client: &Client) -> Result<(), Failure> {
        let revision = self.compact_to.replace(self.revision.get());
        if revision == 0 {
            return Ok(());
        }
        let result = client.call(&Request::compact(revision)).await;
        match result.map_err(Failure::from) {
            // Nothing was written between two compactions, or a later one has overtaken this one. The history is
            // gone either way, so the server has not failed.
            Err(failure) if failure.ends_with(Error::Compacted.message()) => Ok(()),
            result => result.map(drop),
        }
    }
}

/// The position of a listing.
struct ListCursor {
    /// The first key of the next page.
    from: Vec<u8>,
    /// The revision of the first page, once that was read.
    revision: Option<i64>,
}

impl ListCursor {
    fn start(prefix: &[u8]) -> ListCursor {
        ListCursor {
            from: prefix.to_vec(),
            revision: None,
        }
    }

    /// Reads a page, and returns the position after it; `None` at the end of the listing.
    async fn read_page(
        self,
        client: &Client,
        prefix: &[u8],
    ) -> Result<Option<ListCursor>, Failure> {
        let request = Request::range(&RangeRequest {
            limit: PAGE_OBJECTS,
            revision: self.revision.unwrap_or(0),
            ..RangeRequest::new(&self.from, &prefix_end(prefix))
        });
        let message = match client.call(&request).await {
            Err(error)
                if error
                    .refusal()
                    .is_some_and(|text| text.contains("compacted")) =>
            {
                return Ok(Some(ListCursor::start(prefix)));
            }
            message => message?,
        };
        let page = response::Range::decode(&message)?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            return Ok(None);
        };
        Ok(Some(ListCursor {
            from: [last.key, &[0]].concat(),
            revision: Some(self.revision.unwrap_or(response::revision(&message)?)),
        }))
    }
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
