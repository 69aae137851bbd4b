//! A native client that makes one call at a time, or watches the key `key`.

use super::Server;
use crate::watching::client::receive;
use quoin_client::raw::{Connection, Options};
use quoin_front::ConnectionId;
use quoin_protocol::api::{Request, WatchCreate, WatchRequest, WatchResponse};
use quoin_protocol::wire::Reply;

pub struct Peer {
    front: usize,
    id: ConnectionId,
    raw: Connection,
    last_request: u64,
}

impl Server {
    pub fn connect(&mut self, front: usize) -> Peer {
        let now_ns = self.now_ns;
        let id = self.front(front).at(now_ns).connect(None).unwrap();
        Peer {
            front,
            id,
            raw: Connection::new(Options::default()),
            last_request: 0,
        }
    }

    fn send(&mut self, peer: &mut Peer) {
        let now_ns = self.now_ns;
        let mut connection = self
            .front(peer.front)
            .at(now_ns)
            .connection(peer.id)
            .unwrap();
        connection.received(peer.raw.to_send());
        peer.raw.sent(peer.raw.to_send().len());
    }

    pub fn request(&mut self, peer: &mut Peer, request: &Request<'_>) {
        peer.last_request += 1;
        peer.raw.request(request, peer.last_request).unwrap();
        self.send(peer);
    }

    /// Returns the revision of each response: that of its last event, or 0.
    pub fn read(&mut self, peer: &mut Peer, bytes_max: usize) -> Vec<i64> {
        let now_ns = self.now_ns;
        let mut connection = self
            .front(peer.front)
            .at(now_ns)
            .connection(peer.id)
            .unwrap();
        let count = connection.output().len().min(bytes_max);
        let mut revisions = Vec::new();
        receive(&mut peer.raw, &connection.output()[..count], |reply| {
            assert!(!matches!(reply.body, Reply::Refused(_)));
            revisions.push(match reply.body.to_watch() {
                Some(WatchResponse::Events { events, .. }) => {
                    events.last().unwrap().kv.mod_revision
                }
                _ => 0,
            });
        });
        connection.sent(count);
        revisions
    }

    /// Creates a watch that matches all writes, and the idle ones.
    pub fn watch(&mut self, peer: &mut Peer, idle_watches: usize) {
        let idle = WatchCreate {
            key: b"idle",
            ..WatchCreate::default()
        };
        let matching = WatchCreate {
            key: b"key",
            start_revision: 1,
            ..WatchCreate::default()
        };
        for create in std::iter::repeat_n(idle, idle_watches).chain([matching]) {
            peer.raw.watch(&WatchRequest::Create(create), 1).unwrap();
        }
        self.send(peer);
    }
}
