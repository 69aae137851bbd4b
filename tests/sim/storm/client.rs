//! A well-behaved client, together with what the runtime does for its connection.

use super::calls::Call;
use crate::MS;
use crate::server::Server;
use crate::watching::client::receive;
use quoin_client::raw::{Connection, Options};
use quoin_front::{CallResponse, ConnectionId, FrontConnection, SocketAction};
use quoin_protocol::api::Error;
use quoin_protocol::wire::{self, Reply};
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Native,
    Grpc,
}

#[derive(Debug)]
pub struct OpenCall {
    pub call: Call,
    pub since_ns: u64,
    may_give_up: bool,
}

pub struct Client {
    pub front: usize,
    id: ConnectionId,
    protocol: Protocol,
    /// What the link carries to the client in each step.
    link_bytes: usize,
    pub open: BTreeMap<u64, OpenCall>,
    last_number: u64,
    /// The calls to cancel, by time.
    cancellations: BTreeMap<u64, Vec<u64>>,
    raw: Connection,
    unsent_frames: VecDeque<u8>,
    unsent_calls: VecDeque<u64>,
    /// Responses over gRPC, each with the bytes that have yet to cross the link.
    arriving: VecDeque<(CallResponse, usize)>,
}

impl Client {
    pub fn connect(
        server: &mut Server,
        front: usize,
        protocol: Protocol,
        link_bytes: usize,
    ) -> Client {
        let id = server.fronts[front].connect(None, server.now_ns).unwrap();
        if protocol == Protocol::Grpc {
            server.fronts[front].connection(id).unwrap().require_http1();
        }
        let raw = Connection::new(Options::default());
        Client {
            front,
            id,
            protocol,
            link_bytes,
            open: BTreeMap::new(),
            last_number: 0,
            cancellations: BTreeMap::new(),
            unsent_frames: raw.to_send().to_vec().into(),
            raw,
            unsent_calls: VecDeque::new(),
            arriving: VecDeque::new(),
        }
    }

    /// Begins a call. Unless `patience_ms` is 0, the call has a deadline, or is cancelled.
    pub fn begin(&mut self, call: Call, patience_ms: u16, now_ns: u64) {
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
        let has_deadline = self.protocol == Protocol::Native && number.is_multiple_of(2);
        if patience_ms > 0 && !has_deadline {
            let at_ns = now_ns + u64::from(patience_ms) * MS;
            self.cancellations.entry(at_ns).or_default().push(number);
        }
        match self.protocol {
            Protocol::Native => {
                let mut frame = Vec::new();
                call.encode(
                    number,
                    if has_deadline { patience_ms } else { 0 },
                    &mut frame,
                );
                self.unsent_frames.extend(frame);
            }
            Protocol::Grpc => self.unsent_calls.push_back(number),
        }
    }

    /// Sends and receives; returns whether anything has moved.
    pub fn step(&mut self, server: &mut Server) -> bool {
        let now_ns = server.now_ns;
        let front = &mut server.fronts[self.front].connection(self.id).unwrap();
        assert!(
            matches!(
                front.socket_action(),
                SocketAction::Open | SocketAction::Http(_)
            ),
            "a client is disconnected"
        );
        for number in self.cancellations.remove(&now_ns).unwrap_or_default() {
            self.cancel(number, front);
        }
        match self.protocol {
            Protocol::Native => {
                self.send_frames(front, now_ns) | self.receive_frames(front, now_ns)
            }
            Protocol::Grpc => self.send_calls(front, now_ns) | self.receive_messages(front, now_ns),
        }
    }

    fn cancel(&mut self, number: u64, front: &mut FrontConnection<'_>) {
        if self.protocol == Protocol::Native {
            let mut frame = Vec::new();
            wire::encode_cancel(number, &mut frame);
            self.unsent_frames.extend(frame);
        } else if self.open.remove(&number).is_some() {
            front.end_call(number);
        }
    }

    fn send_frames(&mut self, front: &mut FrontConnection<'_>, now_ns: u64) -> bool {
        if self.unsent_frames.is_empty() || !front.can_read() {
            return false;
        }
        let (bytes, _) = self.unsent_frames.as_slices();
        let count = front
            .input_capacity(1)
            .min(limits::READ_BYTES_PER_TURN)
            .min(bytes.len());
        front.received(&bytes[..count], now_ns);
        self.unsent_frames.drain(..count);
        count > 0
    }

    fn receive_frames(&mut self, front: &mut FrontConnection<'_>, now_ns: u64) -> bool {
        let count = front.output().len().min(self.link_bytes);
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
        front.sent(count, now_ns);
        true
    }

    fn send_calls(&mut self, front: &mut FrontConnection<'_>, now_ns: u64) -> bool {
        let unsent = self.unsent_calls.len();
        let mut allowance = front.allowance(now_ns);
        while let Some(&number) = self.unsent_calls.front()
            && front.can_accept_call()
        {
            if allowance.is_used() {
                front.wait_for_quantum();
                break;
            }
            if let Some(open) = self.open.get(&number) {
                let (method, message) = open.call.message();
                if open.call != Call::Renew && !front.has_capacity_for(message.len()) {
                    break;
                }
                allowance.charge(front.call(number, method, &message, now_ns));
            }
            self.unsent_calls.pop_front();
        }
        front.settle(allowance);
        self.unsent_calls.len() < unsent
    }

    fn receive_messages(&mut self, front: &mut FrontConnection<'_>, now_ns: u64) -> bool {
        let taken = front.take_responses().into_messages();
        self.arriving
            .extend(taken.map(|(response, message)| (response, message.len())));
        let has_any = !self.arriving.is_empty();
        let mut link_bytes = self.link_bytes;
        while let Some((response, bytes)) = self.arriving.pop_front() {
            front.sent(bytes.min(link_bytes), now_ns);
            if bytes > link_bytes {
                self.arriving.push_front((response, bytes - link_bytes));
                break;
            }
            link_bytes -= bytes;
            if response.more {
                front.continue_response(response.stream, now_ns);
            } else if let Some(open) = self.open.remove(&response.stream) {
                assert_eq!(response.refused, None, "{open:?}");
            }
        }
        has_any
    }

    pub fn disconnect(self, server: &mut Server) {
        server.fronts[self.front].disconnect(self.id);
    }
}
