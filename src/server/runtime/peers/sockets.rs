//! The open connections to the other members, on the replica's worker.

use super::link::{Direction, Link, LinkEvent, Registration};
use super::local::LocalMember;
use super::outgoing::{Outbox, stall_limit};
use super::receive::Reception;
use super::stream::PeerStream;
use crate::runtime::async_io::socket::submit_writes;
use crate::runtime::async_io::task::{Task, spawn, spawn_cancellable};
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{Receiver, Sender};
use quoin_node::messages::{PeerBody, PeerMessage, RefusedWrites, ReplicaInput};
use quoin_node::peer::member_frame::Lane;
use quoin_protocol::api::Error;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;

/// The most connections on which one member sends to this one. It uses two, but those that it has
/// abandoned may still be open here; beyond this number, the oldest is closed.
const INCOMING_MAX: usize = 8;

/// The parts from which [`PeerSockets`] are created, on the replica's worker.
pub struct PeerSocketParts {
    pub(super) local: Arc<LocalMember>,
    pub(super) events: Receiver<LinkEvent>,
    /// The inbox of that worker.
    pub(super) inbox: Sender<WorkerInput>,
}

/// Sends the replica's messages to the other members, and passes theirs to its inbox.
pub struct PeerSockets {
    local: Arc<LocalMember>,
    inbox: Sender<WorkerInput>,
    members: RefCell<BTreeMap<u64, MemberSockets>>,
}

/// The connections with one other member. Dropping the value closes them.
struct MemberSockets {
    link: Arc<Link>,
    lanes: [OutgoingLane; 2],
    /// The oldest comes first.
    incoming: Vec<IncomingConnection>,
}

struct OutgoingLane {
    outbox: Rc<RefCell<Outbox>>,
    _task: Task,
}

struct IncomingConnection {
    /// Can be upgraded until the task ends.
    is_open: Weak<()>,
    _task: Task,
}

impl PeerSockets {
    /// Starts the task that takes over links and connections from the threads that open them. Must be
    /// called on the executor of the replica's worker.
    pub fn start(parts: PeerSocketParts) -> Rc<PeerSockets> {
        let sockets = Rc::new(PeerSockets {
            local: parts.local,
            inbox: parts.inbox,
            members: RefCell::default(),
        });
        let mut events = Vec::new();
        // The first messages of the replica must find their links.
        parts.events.take(&mut events);
        events.drain(..).for_each(|event| sockets.handle(event));
        let own = Rc::clone(&sockets);
        spawn(poll_fn(move |cx| {
            while parts.events.poll_take(cx, &mut events).is_ready() {
                events.drain(..).for_each(|event| own.handle(event));
            }
            Poll::Pending
        }));
        sockets
    }

    /// Returns whether there is no other member.
    pub fn is_empty(&self) -> bool {
        self.members.borrow().is_empty()
    }

    /// Sends messages, as far as the sockets accept them now; the others wait. A message that cannot
    /// be sent is dropped, and consensus sends it again.
    pub fn send(&self, messages: impl Iterator<Item = PeerMessage>) {
        let members = self.members.borrow();
        let mut has_sent = false;
        for message in messages {
            if !self.local.directories.takes_part() {
                self.refuse(message);
            } else if let Some(member) = members.get(&message.to) {
                let lane = &member.lanes[Lane::of(&message.body) as usize];
                lane.outbox.borrow_mut().push(message);
                has_sent = true;
            }
        }
        if has_sent {
            for lane in members.values().flat_map(|member| &member.lanes) {
                lane.outbox.borrow_mut().flush();
            }
            submit_writes();
        }
    }

    fn handle(&self, event: LinkEvent) {
        let mut members = self.members.borrow_mut();
        match event {
            LinkEvent::Added(link) => {
                members.insert(link.member(), MemberSockets::new(link));
            }
            LinkEvent::Removed(member) => {
                members.remove(&member);
            }
            LinkEvent::Opened(stream, registration) => {
                let id = registration.link.member();
                // The link may have been closed while the connection was being opened.
                if let Some(member) = members.get_mut(&id)
                    && Arc::ptr_eq(&member.link, &registration.link)
                    && let Err(error) = self.take_over(member, *stream, registration)
                {
                    crate::log_warn!("a new connection with member {id:x} was closed: {error}");
                }
            }
            LinkEvent::Unreachable(member, lane) => {
                if let Some(member) = members.get(&member) {
                    let outbox = &member.lanes[lane as usize].outbox;
                    let unsent = outbox.borrow_mut().take_unsendable();
                    unsent.into_iter().for_each(|message| self.refuse(message));
                }
            }
        }
    }

    fn take_over(
        &self,
        member: &mut MemberSockets,
        stream: PeerStream,
        registration: Registration,
    ) -> io::Result<()> {
        match registration.direction {
            Direction::Outgoing => {
                stream.limit_sending(stall_limit(registration.lane))?;
                let outbox = &member.lanes[registration.lane as usize].outbox;
                outbox.borrow_mut().connect(stream.bind()?, registration);
            }
            Direction::Incoming => {
                stream.limit_receiving(None)?;
                let stream = stream.bind()?;
                let reception = Reception {
                    local: Arc::clone(&self.local),
                    inbox: self.inbox.clone(),
                    registration,
                    has_messages: false,
                };
                member.add_incoming(reception.run(stream));
            }
        }
        Ok(())
    }

    /// Answers clients whose writes were never sent. All other messages are sent again anyway.
    fn refuse(&self, message: PeerMessage) {
        if let PeerBody::Writes(writes) = message.body {
            let refused = PeerMessage {
                // From this member itself, because the writes have not reached the leader.
                to: message.from,
                body: PeerBody::WritesRefused(RefusedWrites {
                    id: writes.id,
                    error: Error::NoLeader,
                }),
                ..message
            };
            let input = ReplicaInput::Peer(Box::new(refused));
            // If the replica is busy, the clients are answered when their time is up.
            let _ = self.inbox.try_send(WorkerInput::Replica(input));
        }
    }
}

impl MemberSockets {
    fn new(link: Arc<Link>) -> MemberSockets {
        MemberSockets {
            lanes: Lane::ALL.map(|lane| OutgoingLane::start(&link, lane)),
            incoming: Vec::new(),
            link,
        }
    }

    /// Starts the task of an incoming connection.
    fn add_incoming(&mut self, receive: impl Future<Output = ()> + 'static) {
        self.incoming
            .retain(|other| other.is_open.strong_count() > 0);
        if self.incoming.len() == INCOMING_MAX {
            self.incoming.remove(0);
        }
        let open = Rc::new(());
        self.incoming.push(IncomingConnection {
            is_open: Rc::downgrade(&open),
            _task: spawn_cancellable(async move {
                receive.await;
                drop(open);
            }),
        });
    }
}

impl OutgoingLane {
    fn start(link: &Arc<Link>, lane: Lane) -> OutgoingLane {
        let outbox = Rc::new(RefCell::new(Outbox::new(Arc::clone(link), lane)));
        let own = Rc::clone(&outbox);
        let task = spawn_cancellable(poll_fn(move |cx| {
            own.borrow_mut().poll(cx);
            Poll::Pending
        }));
        OutgoingLane {
            outbox,
            _task: task,
        }
    }
}

#[cfg(test)]
mod tests;
