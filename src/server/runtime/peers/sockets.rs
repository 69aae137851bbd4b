//! The open connections to the other members, on the replica's worker.

use super::link::{Direction, Link, LinkEvent, OpenConnection};
use super::local::LocalMember;
use super::outgoing::Outbox;
use super::receive::{Acceptor, SharedEnd};
use super::sender::LaneSender;
use crate::runtime::async_io::socket::submit_writes;
use crate::runtime::async_io::task::{Task, spawn, spawn_cancellable};
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{Receiver, Sender};
use crate::runtime::machine::pool::Pool;
use quoin_etcd::ids::MemberId;
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::liveness::{LaneTimes, ReceivingEnd};
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::PeerMessage;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
    members: RefCell<BTreeMap<MemberId, MemberSockets>>,
    /// The time of the last review.
    reviewed_ns: Cell<Option<u64>>,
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
    end: Weak<SharedEnd>,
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
            reviewed_ns: Cell::new(None),
        });
        let mut events = Vec::new();
        // The links that exist at the start are taken over now, before the task first runs.
        // Otherwise the replica's first messages would find no link, and be dropped.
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

    /// Sends messages, as far as the sockets accept them now; the others wait. A message that cannot
    /// be sent is dropped, and consensus sends it again. The threads of a `pool` write the long ones.
    pub fn send(&self, messages: impl Iterator<Item = PeerMessage>, pool: Option<&Arc<Pool>>) {
        let members = self.members.borrow();
        let mut has_sent = false;
        for message in messages {
            if !self.local.directories.takes_part() {
                self.refuse(message);
            } else if let Some(member) = members.get(&MemberId(message.to)) {
                let lane = &member.lanes[Lane::of(&message.body) as usize];
                lane.outbox.borrow_mut().push(message);
                has_sent = true;
            }
        }
        if has_sent {
            for lane in members.values().flat_map(|member| &member.lanes) {
                lane.outbox.borrow_mut().flush(pool);
            }
            submit_writes();
        }
    }

    /// Probes the connections, and closes the silent ones. Call this with each tick of the worker.
    pub fn review(&self, now_ns: u64) {
        let last_ns = self.reviewed_ns.replace(Some(now_ns));
        let passed_ns = now_ns.saturating_sub(last_ns.unwrap_or(now_ns));
        for (&member, sockets) in self.members.borrow_mut().iter_mut() {
            for lane in Lane::ALL {
                let change = sockets.lanes[lane as usize]
                    .outbox
                    .borrow_mut()
                    .review(passed_ns);
                if let (Lane::Data, Some(is_silent)) = (lane, change) {
                    self.notify(ReplicaInput::LaneSilent {
                        member: member.0,
                        is_silent,
                    });
                }
            }
            sockets.review_incoming(passed_ns);
        }
    }

    /// Passes an input to the replica before its next turn, even if its inbox is full. Between two
    /// turns, there are only a few for each link.
    fn notify(&self, input: ReplicaInput) {
        self.inbox.send(WorkerInput::Replica(input));
    }

    fn handle(&self, event: LinkEvent) {
        let mut members = self.members.borrow_mut();
        match event {
            LinkEvent::Added(link) => {
                members.insert(
                    link.member(),
                    MemberSockets::new(link, self.local.limits.lanes),
                );
            }
            LinkEvent::Removed(member) => {
                members.remove(&member);
                let is_silent = false;
                self.notify(ReplicaInput::LaneSilent {
                    member: member.0,
                    is_silent,
                });
            }
            LinkEvent::Opened(opened) => {
                let id = opened.registration.link.member();
                // The link may have been closed while the connection was being opened.
                if let Some(member) = members.get_mut(&id)
                    && Arc::ptr_eq(&member.link, &opened.registration.link)
                    && let Err(error) = self.take_over(member, *opened)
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

    fn take_over(&self, sockets: &mut MemberSockets, opened: OpenConnection) -> io::Result<()> {
        let own = self.local.limits.lanes;
        let member = sockets.link.member().0;
        let lane = opened.registration.lane;
        match opened.registration.direction {
            Direction::Outgoing => {
                let outbox = &sockets.lanes[lane as usize].outbox;
                outbox.borrow_mut().connect(LaneSender::new(opened, own)?);
                if lane == Lane::Data {
                    self.notify(ReplicaInput::Reconnected { member });
                }
            }
            Direction::Incoming => {
                let end = ReceivingEnd::new(opened.agreed_times(own));
                let stream = opened.stream.bind()?;
                let acceptor = Acceptor {
                    local: Arc::clone(&self.local),
                    inbox: self.inbox.clone(),
                    registration: opened.registration,
                    end: Rc::new(RefCell::new(end)),
                };
                sockets.add_incoming(IncomingConnection {
                    end: Rc::downgrade(&acceptor.end),
                    _task: spawn_cancellable(acceptor.run(stream)),
                });
            }
        }
        Ok(())
    }

    /// Answers the clients of writes that cannot be sent.
    fn refuse(&self, message: PeerMessage) {
        if let Some(refused) = message.refuse_unsent() {
            let input = ReplicaInput::Peer(Box::new(refused));
            // If the inbox is full, the refusal is dropped, and the clients get an error only when
            // their requests time out.
            let _ = self.inbox.try_send(WorkerInput::Replica(input));
        }
    }
}

impl MemberSockets {
    fn new(link: Arc<Link>, times: LaneTimes) -> MemberSockets {
        MemberSockets {
            lanes: Lane::ALL.map(|lane| OutgoingLane::start(&link, lane, times)),
            incoming: Vec::new(),
            link,
        }
    }

    fn add_incoming(&mut self, connection: IncomingConnection) {
        self.incoming.retain(|other| other.end.strong_count() > 0);
        if self.incoming.len() == INCOMING_MAX {
            self.incoming.remove(0);
        }
        self.incoming.push(connection);
    }

    /// Records that time has passed, and closes the incoming connections that are silent.
    fn review_incoming(&mut self, passed_ns: u64) {
        let link = &self.link;
        self.incoming.retain(|connection| {
            let is_silent = connection.is_silent_after(passed_ns);
            if is_silent {
                link.metrics
                    .receive_failures
                    .fetch_add(1, Ordering::Relaxed);
                let member = link.member();
                crate::log_warn!(
                    "a connection from member {member:x} was closed: nothing arrives on it"
                );
            }
            !is_silent
        });
    }
}

impl IncomingConnection {
    /// Records that time has passed; returns whether the connection is open and has to be given up.
    fn is_silent_after(&self, passed_ns: u64) -> bool {
        let Some(shared) = self.end.upgrade() else {
            return false;
        };
        let mut end = shared.borrow_mut();
        end.review(passed_ns);
        end.is_silent()
    }
}

impl OutgoingLane {
    fn start(link: &Arc<Link>, lane: Lane, times: LaneTimes) -> OutgoingLane {
        let outbox = Rc::new(RefCell::new(Outbox::new(Arc::clone(link), lane, times)));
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
