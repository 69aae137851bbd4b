//! The thread that opens the connections to one other member, and hands them to the replica's worker.
//! It sleeps while all connections are open.

use super::failure::PeerFailure;
use super::introduction::connect;
use super::link::{Direction, Link, LinkEvent, OpenConnection, Registration};
use super::local::LocalMember;
use super::process::Process;
use crate::config::Url;
use crate::logger;
use crate::logger::{Field, Level};
use crate::runtime::channels::queue::Receiver;
use quoin_replica::messages::{ProcessState, ReplicaInput};
use quoin_replica::peer::member_frame::{Lane, Purpose};
use std::mem::{self, Discriminant};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause after an attempt to connect.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// If the other member has not connected to this one for so long, it probably cannot, and this one
/// opens the connection for it. This is no time limit: the other member goes on dialling.
const REVERSE_AFTER: Duration = Duration::from_secs(2);

/// The lanes in the order in which they are dialled: elections must not wait for the lane of entries.
const LANES: [Lane; 2] = [Lane::Urgent, Lane::Data];

/// The thread and its data.
pub struct Dialler {
    local: Arc<LocalMember>,
    process: Arc<Process>,
    link: Arc<Link>,
    /// No attempt to connect begins before this time.
    retry_at: Instant,
    /// Since when all attempts have failed.
    failing_since: Option<Instant>,
    /// The URLs of the last attempt, and the kinds of failures at them that the log already has.
    tried: Vec<Url>,
    logged: Vec<Discriminant<PeerFailure>>,
    /// What the last attempt has shown about the other member's process.
    last_attempt: ProcessState,
    /// For each lane without an incoming connection: when to open one for the other member.
    reverse_at: [Option<Instant>; 2],
}

impl Dialler {
    pub fn new(local: Arc<LocalMember>, process: Arc<Process>, link: Arc<Link>) -> Dialler {
        Dialler {
            local,
            process,
            link,
            retry_at: Instant::now(),
            failing_since: None,
            tried: Vec::new(),
            logged: Vec::new(),
            last_attempt: ProcessState::MayRun,
            reverse_at: [None; 2],
        }
    }

    /// Runs until the other member has left the cluster. `changes` is the queue of the link.
    pub fn run(mut self, changes: &Receiver<()>) {
        while !self.link.is_closed() {
            if Instant::now() >= self.retry_at {
                self.open_outgoing();
            }
            self.report_process();
            for lane in LANES {
                self.open_reverse(lane);
            }
            changes.wait_take(&mut Vec::new(), self.time_to_next_attempt());
        }
    }

    /// Opens a connection for each lane that has none, or only one to former URLs. Operators change
    /// the URLs before the member listens there, so the old connection stays until a new one works.
    fn open_outgoing(&mut self) {
        let urls = self.link.urls();
        for lane in LANES {
            if self.link.is_connected_for(lane, &urls) {
                continue;
            }
            let began = Instant::now();
            let dialled = self.dial(lane, Direction::Outgoing, &urls);
            self.retry_at = Instant::now() + RETRY_AFTER;
            let failure = dialled.as_ref().err();
            self.last_attempt = failure.map_or(ProcessState::MayRun, PeerFailure::process_state);
            match dialled {
                Ok(()) => self.logged.clear(),
                Err(failure) => {
                    self.log_failure(&urls, &failure);
                    return self.report_unreachable(began);
                }
            }
        }
        self.failing_since = None;
    }

    /// Opens a connection for the messages of one direction, and hands it to the replica's worker.
    fn dial(&mut self, lane: Lane, direction: Direction, urls: &[Url]) -> Result<(), PeerFailure> {
        let link = &self.link;
        let introduced = connect(
            &link.in_preferred_order(lane, urls),
            &self.local,
            link.member(),
        )?;
        let position = urls.iter().position(|url| *url == introduced.url);
        link.prefer_url(lane, position.expect("only these URLs were tried"));
        let receipt_interval_ns = introduced.welcome.receipt_interval_ns;
        let purpose = match direction {
            Direction::Outgoing => Purpose::Send(lane),
            Direction::Incoming => Purpose::Receive(lane),
        };
        let stream = introduced.state(&self.local, purpose)?;
        let registration = match direction {
            Direction::Outgoing => Registration::outgoing(link, lane, urls.to_vec()),
            Direction::Incoming => Registration::incoming(link, lane),
        };
        self.process.hand_over(OpenConnection {
            stream,
            registration,
            receipt_interval_ns,
        });
        Ok(())
    }

    /// Records a failed attempt. The waiting messages are dropped only after several, because a proxy
    /// may refuse one connection and accept the next.
    fn report_unreachable(&mut self, attempt_began: Instant) {
        let failing_for = self.failing_since.get_or_insert(attempt_began).elapsed();
        if failing_for < Duration::from_nanos(self.local.limits.lanes.interval_ns / 2) {
            return;
        }
        for lane in LANES {
            if !self.link.is_connected(lane, Direction::Outgoing) {
                let event = LinkEvent::Unreachable(self.link.member(), lane);
                self.process.report(event);
            }
        }
    }

    /// Reports the state of the other member's process to the replica. The URLs of that member may not
    /// work yet, so a connection with it counts more than a failed attempt.
    fn report_process(&self) {
        let is_connected = |direction| self.link.is_connected(Lane::Urgent, direction);
        let state = if is_connected(Direction::Incoming) || is_connected(Direction::Outgoing) {
            ProcessState::MayRun
        } else {
            self.last_attempt
        };
        let member = self.link.member().0;
        self.process
            .pass_on(ReplicaInput::MemberProcess { member, state });
    }

    /// Opens a connection on which the other member can send, if it has not opened one for long.
    fn open_reverse(&mut self, lane: Lane) {
        let is_needed = self.link.is_connected(lane, Direction::Outgoing)
            && !self.link.is_connected(lane, Direction::Incoming);
        let reverse_at = &mut self.reverse_at[lane as usize];
        if !is_needed {
            *reverse_at = None;
            return;
        }
        if Instant::now() < *reverse_at.get_or_insert_with(|| Instant::now() + REVERSE_AFTER) {
            return;
        }
        // A failure needs no handling: the lane then still lacks an incoming connection, so the
        // attempt is repeated at the time that is set below.
        let _ = self.dial(lane, Direction::Incoming, &self.link.urls());
        self.reverse_at[lane as usize] = Some(Instant::now() + REVERSE_AFTER);
    }

    /// Returns how long the thread may sleep; `None` if it needs no further connection.
    fn time_to_next_attempt(&self) -> Option<Duration> {
        let urls = self.link.urls();
        let is_connected = |lane: &Lane| self.link.is_connected_for(*lane, &urls);
        let retry_at = (!LANES.iter().all(is_connected)).then_some(self.retry_at);
        let next = self
            .reverse_at
            .into_iter()
            .flatten()
            .chain(retry_at)
            .min()?;
        Some(next.saturating_duration_since(Instant::now()))
    }

    /// Of several failures in a row at the same URLs, logs the first of each kind.
    fn log_failure(&mut self, urls: &[Url], failure: &PeerFailure) {
        if self.tried != urls {
            self.tried = urls.to_vec();
            self.logged.clear();
        }
        let kind = mem::discriminant(failure);
        if self.logged.contains(&kind) {
            return;
        }
        self.logged.push(kind);
        let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let urls = urls.join(" or ");
        let member = self.link.member();
        let kept = if self.link.is_connected(Lane::Urgent, Direction::Outgoing) {
            "; the open connection stays until its new URL works"
        } else {
            ""
        };
        let fields: &[_] = match failure {
            // Start scripts wait for etcd's field, and then delete the data. So, as in etcd, only the
            // side that has dialled logs it.
            PeerFailure::OtherCluster { .. } => &[("error", Field::Text("cluster ID mismatch"))],
            _ => &[],
        };
        logger::log_with(
            Level::Warn,
            concat!(file!(), ":", line!()),
            format_args!("member {member:x} cannot be reached at {urls}: {failure}{kept}"),
            fields,
        );
    }
}
