//! A well-behaved client of either protocol. For the native one, this also has what the runtime does for its connection.

use super::calls::{Call, OpenCall};
use super::grpc::GrpcConnection;
use super::http2::Stack;
use super::link::Link;
use crate::MS;
use crate::server::Server;
use crate::watching::client::receive;
use quoin_client::raw::{Connection, Options};
use quoin_front::{ConnectionId, FrontConnection, SocketAction};
use quoin_protocol::api::Error;
use quoin_protocol::wire::{self, Reply};
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

/// The window for responses of a gRPC client that has not measured a longer link.
const WINDOW_BYTES: usize = 260_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Native,
    Grpc(Stack),
}

pub struct Client {
    pub front: usize,
    id: ConnectionId,
    link: Link,
    pub open: BTreeMap<u64, OpenCall>,
    last_number: u64,
    /// The calls to cancel, by time.
    cancellations: BTreeMap<u64, Vec<u64>>,
    /// The renewal by which the storm checks that other calls do not delay it.
    pub timed_renewal: u64,
    /// Absent for the native protocol.
    pub grpc: Option<GrpcConnection>,
    raw: Connection,
    unsent_frames: VecDeque<u8>,
}

impl Client {
    pub fn connect(server: &mut Server, front: usize, protocol: Protocol, link: Link) -> Client {
        let now_ns = server.now_ns;
        let id = server.front(front).at(now_ns).connect(None).unwrap();
        let grpc = match protocol {
            Protocol::Native => None,
            Protocol::Grpc(stack) => Some(GrpcConnection::new(
                server.front(front),
                id,
                stack,
                link,
                WINDOW_BYTES,
            )),
        };
        let raw = Connection::new(Options::default());
        Client {
            front,
            id,
            link,
            open: BTreeMap::new(),
            last_number: 0,
            cancellations: BTreeMap::new(),
            timed_renewal: 0,
            grpc,
            unsent_frames: raw.to_send().to_vec().into(),
            raw,
        }
    }

    /// Begins a call, and returns its number. Unless `patience_ms` is 0, the call has a deadline, or is cancelled.
    pub fn begin(&mut self, call: Call, patience_ms: u16, now_ns: u64) -> u64 {
        self.last_number += 1;
        let number = self.last_number;
        self.open.insert(
            number,
            OpenCall {
                call,
                since_ns: now_ns,
                may_give_up: patience_ms > 0,
            },
        );
        let timeout_ms = if number.is_multiple_of(2) {
            patience_ms
        } else {
            0
        };
        if timeout_ms < patience_ms {
            let at_ns = now_ns + u64::from(patience_ms) * MS;
            self.cancellations.entry(at_ns).or_default().push(number);
        }
        match &mut self.grpc {
            Some(grpc) => grpc.begin(number, timeout_ms),
            None => {
                let mut frame = Vec::new();
                call.encode(number, timeout_ms, &mut frame);
                self.unsent_frames.extend(frame);
            }
        }
        number
    }

    /// Sends and receives; returns whether anything has moved.
    pub fn step(&mut self, server: &mut Server) -> bool {
        let now_ns = server.now_ns;
        for number in self.cancellations.remove(&now_ns).unwrap_or_default() {
            self.cancel(number);
        }
        let is_changed = server.take_wake_up(self.front, self.id);
        let front = server.front(self.front);
        if let Some(grpc) = &mut self.grpc {
            if is_changed {
                grpc.wake();
            }
            return grpc.step(front, self.id, &mut self.open, now_ns);
        }
        let front = &mut front.at(now_ns).connection(self.id).unwrap();
        assert_eq!(
            front.socket_action(),
            SocketAction::Open,
            "a client is disconnected"
        );
        self.send_frames(front) | self.receive_frames(front)
    }

    fn cancel(&mut self, number: u64) {
        if let Some(grpc) = &mut self.grpc {
            self.open.remove(&number);
            grpc.cancel(number);
        } else {
            let mut frame = Vec::new();
            wire::encode_cancel(number, &mut frame);
            self.unsent_frames.extend(frame);
        }
    }

    fn send_frames(&mut self, front: &mut FrontConnection<'_>) -> bool {
        if self.unsent_frames.is_empty() || !front.can_read() {
            return false;
        }
        let (bytes, _) = self.unsent_frames.as_slices();
        let count = front
            .input_capacity(1)
            .min(limits::READ_BYTES_PER_TURN)
            .min(bytes.len());
        front.received(&bytes[..count]);
        self.unsent_frames.drain(..count);
        count > 0
    }

    fn receive_frames(&mut self, front: &mut FrontConnection<'_>) -> bool {
        let count = front.output().len().min(self.link.down_bytes);
        if count == 0 {
            return false;
        }
        receive(&mut self.raw, &front.output()[..count], |reply| {
            let open = self
                .open
                .remove(&reply.id)
                .expect("a call has one response");
            if let Reply::Refused(refusal) = &reply.body {
                // The last error tells that a write has timed out before it was proposed.
                let is_late = matches!(
                    refusal.error(),
                    Some(Error::Timeout | Error::Cancelled | Error::TooManyRequests)
                );
                assert!(open.may_give_up && is_late, "{open:?}: {refusal:?}");
            }
        });
        front.sent(count);
        true
    }

    pub fn disconnect(self, server: &mut Server) {
        server.front(self.front).disconnect(self.id);
    }
}
