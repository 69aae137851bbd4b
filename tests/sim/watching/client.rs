//! A watching client that checks what it receives against the history. Events must be filtered,
//! ordered, unique, atomic, bookmarkable and resumable, as etcd guarantees, without a gap, and with
//! correct creations and previous pairs. One check covers all of this: what a watch receives must
//! be exactly the next expected events, up to the end of a revision.

use super::history::{Change, History};
use quoin_client::raw::{Connection, Options, RawReply};
use quoin_front::{ConnectionId, Front, SocketAction};
use quoin_protocol::api::{EventKind, OwnedEvent, WatchCreate, WatchRequest, WatchResponse};
use quoin_state::rng::Rng;
use std::collections::BTreeMap;

/// The parameters of a watch.
#[derive(Debug, Clone)]
pub struct Spec {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub prev_kv: bool,
    pub no_put: bool,
    pub no_delete: bool,
    pub fragment: bool,
    pub progress: bool,
}

impl Spec {
    fn selects(&self, change: &Change) -> bool {
        let key = &change.kv.key[..];
        let inside = match &self.range_end[..] {
            [] => key == self.key,
            [0] => key >= &self.key[..],
            end => key >= &self.key[..] && key < end,
        };
        let filtered = match change.kind {
            EventKind::Put => self.no_put,
            EventKind::Delete => self.no_delete,
        };
        inside && !filtered
    }
}

#[derive(Debug)]
struct Watch {
    spec: Spec,
    stream: u64,
    /// Every event up to this revision was received; `None` until the server has reported where the
    /// watch begins.
    received: Option<i64>,
    /// The watch exists on this connection.
    live: bool,
    /// Whether the cancellation of the watch was requested.
    cancelled: bool,
    fragments: Vec<OwnedEvent>,
}

pub struct Watcher {
    front: usize,
    id: Option<ConnectionId>,
    raw: Connection,
    watches: BTreeMap<i64, Watch>,
    last_id: i64,
    /// The client reads in one step out of this many.
    pub read_one_in: u64,
    pub stalled_until_ns: u64,
    /// The received messages, by kind.
    pub counts: MessageCounts,
}

/// Number of messages received, by kind.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct MessageCounts {
    pub events: u64,
    pub fragmented: u64,
    pub progress: u64,
    pub compacted: u64,
    pub resumed: u64,
    /// A hash of everything that was received.
    pub hash: u64,
}

impl MessageCounts {
    /// Adds what another client has received, or the clients of another run.
    pub fn add(&mut self, other: &MessageCounts) {
        self.events += other.events;
        self.fragmented += other.fragmented;
        self.progress += other.progress;
        self.compacted += other.compacted;
        self.resumed += other.resumed;
        self.hash = self.hash.rotate_left(9) ^ other.hash;
    }
}

/// Passes bytes from a front to a client, and each reply that they complete to `handle`.
pub fn receive(client: &mut Connection, mut bytes: &[u8], mut handle: impl FnMut(&RawReply<'_>)) {
    while !bytes.is_empty() {
        let space = client.space();
        let count = space.len().min(bytes.len());
        space[..count].copy_from_slice(&bytes[..count]);
        client.received(count);
        bytes = &bytes[count..];
        while let Some(reply) = client.next_reply().expect("the protocol is kept") {
            handle(&reply);
        }
    }
}

impl Watcher {
    pub fn new(front: usize) -> Watcher {
        Watcher {
            front,
            id: None,
            raw: Connection::new(Options::default()),
            watches: BTreeMap::new(),
            last_id: 0,
            read_one_in: 1,
            stalled_until_ns: 0,
            counts: MessageCounts::default(),
        }
    }

    pub fn front(&self) -> usize {
        self.front
    }

    /// Lets a client without a connection continue on another front.
    pub fn move_to(&mut self, front: usize) {
        assert!(self.id.is_none(), "it is connected");
        self.front = front;
    }

    pub fn is_connected(&self) -> bool {
        self.id.is_some()
    }

    pub fn watches(&self) -> usize {
        self.watches.len()
    }

    fn ask(&mut self, stream: u64, request: &WatchRequest<'_>) {
        self.raw.watch(request, stream).expect("a small request");
    }

    fn create(&mut self, id: i64) {
        let watch = &self.watches[&id];
        let (spec, stream) = (watch.spec.clone(), watch.stream);
        let create = WatchCreate {
            key: &spec.key,
            range_end: &spec.range_end,
            start_revision: watch.received.map_or(0, |received| received + 1),
            watch_id: id,
            prev_kv: spec.prev_kv,
            progress_notify: spec.progress,
            fragment: spec.fragment,
            no_put: spec.no_put,
            no_delete: spec.no_delete,
        };
        self.ask(stream, &WatchRequest::Create(create));
    }

    /// Watches from a revision on, or from now on.
    pub fn watch(&mut self, spec: Spec, start: Option<i64>, stream: u64) {
        self.last_id += 1;
        let watch = Watch {
            spec,
            stream,
            received: start.map(|start| start - 1),
            live: false,
            cancelled: false,
            fragments: Vec::new(),
        };
        self.watches.insert(self.last_id, watch);
        if self.id.is_some() {
            self.create(self.last_id);
        }
    }

    /// Cancels some watch.
    pub fn cancel(&mut self, rng: &mut Rng) {
        let at = rng.below(self.watches.len().max(1) as u64) as usize;
        let Some((&watch_id, watch)) = self.watches.iter_mut().nth(at) else {
            return;
        };
        if watch.live && !watch.cancelled {
            watch.cancelled = true;
            let stream = watch.stream;
            self.ask(stream, &WatchRequest::Cancel { watch_id });
        }
    }

    pub fn request_progress(&mut self, stream: u64) {
        if self.id.is_some() {
            self.ask(stream, &WatchRequest::Progress);
        }
    }

    /// Connects, and continues every watch after the last event that it received.
    pub fn connect(&mut self, front: &mut Front, now_ns: u64) {
        self.id = front.at(now_ns).connect(None);
        assert!(self.id.is_some(), "below the connection limit");
        self.raw = Connection::new(Options::default());
        self.watches.retain(|_, watch| !watch.cancelled);
        let ids: Vec<i64> = self.watches.keys().copied().collect();
        for id in ids {
            let watch = self.watches.get_mut(&id).expect("it is there");
            watch.live = false;
            watch.fragments.clear();
            self.counts.resumed += u64::from(watch.received.is_some());
            self.create(id);
        }
    }

    /// Breaks the connection; messages in transit are lost.
    pub fn drop_connection(&mut self, front: Option<&mut Front>) {
        if let (Some(id), Some(front)) = (self.id.take(), front) {
            front.disconnect(id);
        }
        self.id = None;
    }

    /// Delivers some of the client's output to the front.
    pub fn send_requests(&mut self, front: &mut Front, most: usize, now_ns: u64) {
        let Some(id) = self.id else { return };
        let mut connection = front.at(now_ns).connection(id).expect("it is connected");
        if connection.can_read() {
            let bytes = self.raw.to_send();
            let count = bytes.len().min(most);
            connection.received(&bytes[..count]);
            self.raw.sent(count);
        }
        assert_eq!(
            connection.socket_action(),
            SocketAction::Open,
            "nothing was wrong"
        );
    }

    /// Delivers some of the front's output to the client.
    pub fn receive_responses(
        &mut self,
        front: &mut Front,
        most: usize,
        now_ns: u64,
        history: &History,
    ) {
        let Some(id) = self.id else { return };
        let mut connection = front.at(now_ns).connection(id).expect("it is connected");
        let bytes = connection.output();
        let bytes = bytes[..bytes.len().min(most)].to_vec();
        connection.sent(bytes.len());
        let mut responses = Vec::new();
        receive(&mut self.raw, &bytes, |reply| {
            let response = reply.body.to_watch().expect("watches only");
            responses.push((reply.id, reply.header.revision, response));
        });
        for (stream, revision, response) in responses {
            self.handle_response(stream, revision, response, history);
        }
    }

    fn handle_response(
        &mut self,
        stream: u64,
        revision: i64,
        response: WatchResponse,
        history: &History,
    ) {
        let noted = self.counts.hash.rotate_left(5) ^ revision as u64 ^ stream << 32;
        self.counts.hash = noted.wrapping_mul(0x0000_0100_0000_01b3);
        match response {
            WatchResponse::Created { watch_id } => {
                let watch = self.watches.get_mut(&watch_id).expect("it was asked for");
                assert!(!watch.live, "created twice");
                assert!(revision <= history.revision);
                watch.live = true;
                watch.received.get_or_insert(revision);
            }
            WatchResponse::Events {
                watch_ids,
                events,
                fragment,
            } => {
                let last = events.last().expect("never empty").kv.mod_revision;
                assert!(revision >= last, "the header says when, or later");
                for id in watch_ids {
                    let watch = self.watches.get_mut(&id).expect("it is watched");
                    assert!(watch.live && watch.stream == stream);
                    watch.fragments.extend(events.iter().cloned());
                    if fragment {
                        assert!(watch.spec.fragment, "it did not allow that");
                        self.counts.fragmented += 1;
                        continue;
                    }
                    let received = std::mem::take(&mut watch.fragments);
                    self.counts.events += received.len() as u64;
                    check(watch, &received, history);
                }
            }
            WatchResponse::Progress { watch_ids } => {
                self.counts.progress += 1;
                assert!(revision <= history.revision);
                for (id, watch) in &mut self.watches {
                    let named = watch_ids.contains(id);
                    let all = watch_ids.is_empty() && watch.stream == stream && watch.live;
                    if named || all {
                        let received = watch.received.expect("it was created");
                        assert!(!named || revision >= received, "it has not begun");
                        assert!(
                            watch.fragments.is_empty(),
                            "between the parts of a revision"
                        );
                        assert_eq!(missing(watch, revision, history), 0, "not told yet");
                        watch.received = Some(received.max(revision));
                    }
                }
            }
            WatchResponse::Cancelled {
                watch_id,
                compact_revision,
                reason,
            } => {
                assert_eq!(reason, "");
                let watch = self.watches.remove(&watch_id).expect("it is watched");
                assert!(watch.live && watch.stream == stream);
                if compact_revision == 0 {
                    assert!(watch.cancelled, "nobody asked for that");
                    return;
                }
                self.counts.compacted += 1;
                assert_eq!(revision, 0, "as in etcd");
                assert!(compact_revision <= history.compacted);
                let received = watch.received.expect("it was created");
                assert!(received + 1 < compact_revision, "it could have been told");
                // The client reads the current state, and continues after it.
                self.watch(watch.spec, Some(compact_revision), stream);
            }
            WatchResponse::Refused { .. } | WatchResponse::Closed => panic!("{response:?}"),
        }
    }

    /// Returns whether the client is connected, and each of its watches has received all events.
    pub fn has_all(&self, history: &History) -> bool {
        let is_complete =
            |watch: &Watch| watch.live && missing(watch, history.revision, history) == 0;
        self.id.is_some() && self.watches.values().all(is_complete)
    }

    /// Returns the revision up to which the client knows that all its watches are complete.
    pub fn confirmed_revision(&self) -> Option<i64> {
        self.watches.values().map(|watch| watch.received).min()?
    }

    /// At the end, checks that everything was received.
    pub fn check_all(&self, history: &History) {
        assert!(self.id.is_some());
        for (id, watch) in &self.watches {
            assert!(watch.live, "watch {id} was never created");
            assert!(watch.fragments.is_empty());
            let missing = missing(watch, history.revision, history);
            assert_eq!(missing, 0, "watch {id} was never told: {watch:?}");
        }
    }
}

/// Returns how many events up to a revision a watch has not received.
fn missing(watch: &Watch, last: i64, history: &History) -> usize {
    let received = watch.received.expect("it was created");
    let wanted = history.between(received + 1, last);
    wanted.filter(|change| watch.spec.selects(change)).count()
}

fn check(watch: &mut Watch, events: &[OwnedEvent], history: &History) {
    let received = watch.received.expect("it was created");
    let last = events.last().expect("never empty").kv.mod_revision;
    assert!(last > received, "told again: {last} after {received}");
    assert!(last <= history.revision, "told before it was published");
    let wanted = history.between(received + 1, last);
    let wanted: Vec<&Change> = wanted.filter(|change| watch.spec.selects(change)).collect();
    for (event, wanted) in events.iter().zip(&wanted) {
        assert_eq!(event.kind, wanted.kind);
        assert_eq!(event.kv, wanted.kv);
        assert_eq!(event.borrow().is_create(), {
            wanted.kind == EventKind::Put && wanted.before.is_none()
        });
        match &event.prev_kv {
            Some(before) => {
                assert!(watch.spec.prev_kv, "nobody asked for the pair before");
                assert_eq!(Some(before), wanted.before.as_ref());
            }
            None => assert!(
                !watch.spec.prev_kv
                    || wanted.before.is_none()
                    || event.kv.mod_revision <= history.compacted,
                "the pair before is missing"
            ),
        }
    }
    assert_eq!(events.len(), wanted.len(), "from {received} to {last}");
    watch.received = Some(last);
}
