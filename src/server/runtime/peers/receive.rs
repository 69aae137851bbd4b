//! Receives the messages of another member on one connection, and sends the receipts for them, on the
//! replica's worker.

use super::failure::PeerFailure;
use super::link::Registration;
use super::local::LocalMember;
use super::partial_frame::PartialFrame;
use super::stream::WorkerStream;
use crate::runtime::async_io::task::yield_now;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{Full, Sender};
use quoin_etcd::ids::MemberId;
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::frame::{Frame, Signal};
use quoin_replica::peer::liveness::ReceivingEnd;
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::{PeerBody, PeerMessage};
use quoin_state::limits;
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// After this many bytes, other tasks run first, such as the one that receives heartbeats.
const BYTES_PER_TURN: usize = limits::MIB;

/// The pause while the replica's inbox is full.
const PAUSE: Duration = Duration::from_millis(1);

/// A connection to receive on.
pub struct Acceptor {
    pub local: Arc<LocalMember>,
    /// The inbox of the replica's worker.
    pub inbox: Sender<WorkerInput>,
    pub registration: Registration,
    pub end: Rc<SharedEnd>,
}

/// The liveness of a connection, which the worker's ticks review.
pub type SharedEnd = RefCell<ReceivingEnd>;

impl Acceptor {
    /// Passes messages to the replica until the connection ends, and logs why it did.
    pub async fn run(self, mut stream: WorkerStream) {
        let Err(failure) = self.receive(&mut stream).await;
        let Registration { link, lane, .. } = &self.registration;
        if !failure.is_ended() {
            let failures = &link.metrics.receive_failures;
            failures.fetch_add(1, Ordering::Relaxed);
        }
        // If the other member has closed its connections, only the urgent lane logs that, so that
        // there is one line for both.
        if !failure.is_ended() || *lane == Lane::Urgent {
            crate::log_warn!("a connection from another member ended: {failure}");
        }
    }

    async fn receive(
        &self,
        stream: &mut WorkerStream,
    ) -> Result<std::convert::Infallible, PeerFailure> {
        let mut frame = PartialFrame::default();
        let mut messages = Vec::new();
        let mut bytes_in_turn = 0;
        loop {
            bytes_in_turn += poll_fn(|cx| {
                let read = stream.poll_read(cx);
                read.map(|bytes| self.decode(bytes?, &mut frame, &mut messages))
            })
            .await?;
            for message in messages.drain(..) {
                self.pass_on(message, stream).await;
            }
            self.send_receipt_if_due(stream).await;
            if bytes_in_turn >= BYTES_PER_TURN {
                bytes_in_turn = 0;
                yield_now().await;
            }
        }
    }

    /// Adds the messages that are complete with these bytes; returns the number of the bytes.
    fn decode(
        &self,
        mut bytes: &[u8],
        frame: &mut PartialFrame,
        messages: &mut Vec<PeerMessage>,
    ) -> Result<usize, PeerFailure> {
        let count = bytes.len();
        let received_bytes = &self.registration.link.metrics.received_bytes;
        received_bytes.fetch_add(count as u64, Ordering::Relaxed);
        while let Some(complete) = frame.extend(&mut bytes)? {
            match complete {
                Frame::Message(message) => messages.push(self.check(message)?),
                Frame::Signal(Signal::Probe) => self.end.borrow_mut().probe_arrived(),
                Frame::Signal(Signal::Receipt) | Frame::Hello(_) | Frame::Opening(_) => {
                    return Err(PeerFailure::Unexpected);
                }
            }
        }
        Ok(count)
    }

    /// Returns the message, if the other member has sent it to this one.
    fn check(&self, message: PeerMessage) -> Result<PeerMessage, PeerFailure> {
        let link = &self.registration.link;
        if MemberId(message.from) != link.member() || MemberId(message.to) != self.local.id {
            return Err(PeerFailure::Unexpected);
        }
        if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat_response()) {
            link.metrics.heartbeat_answered();
        }
        Ok(message)
    }

    /// Passes a message to the replica, and waits while its inbox is full.
    async fn pass_on(&self, message: PeerMessage, stream: &mut WorkerStream) {
        if !self.local.directories.takes_part() {
            return;
        }
        let bytes = message.body.data_bytes();
        let mut input = WorkerInput::Replica(ReplicaInput::Peer(Box::new(message)));
        while let Err(Full(rejected)) = self.inbox.try_send_sized(input, bytes) {
            input = rejected;
            self.send_receipt_if_due(stream).await;
            sleep(PAUSE).await;
        }
    }

    /// Records that bytes have arrived, or are held back, and tells the other member from time to time.
    async fn send_receipt_if_due(&self, stream: &mut WorkerStream) {
        let is_due = self.end.borrow_mut().bytes_arrived();
        if is_due {
            let mut receipt = Vec::new();
            Signal::Receipt.encode(&mut receipt);
            let sent_bytes = &self.registration.link.metrics.sent_bytes;
            sent_bytes.fetch_add(receipt.len() as u64, Ordering::Relaxed);
            // If the connection has ended, its last messages may still be unread. A read reports the end.
            let _ = stream.write_all(&receipt).await;
        }
    }
}
