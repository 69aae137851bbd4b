//! Receives messages from the other members.

use super::connection::{
    Endpoint, HELLO_TIMEOUT, LocalMember, PeerFailure, check_versions, connect, read_frame,
    read_hello,
};
use crate::limits;
use crate::node::messages::{PeerBody, PeerMessage, ReplicaInput};
use crate::node::peer::frame::Frame;
use crate::runtime::observability::metrics::PeerMetrics;
use crate::runtime::os;
use crate::runtime::threads::messages::WorkerInput;
use crate::runtime::threads::queue::{Full, Sender};
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// The maximum number of open connections. Each member uses one, but connections that it has
/// abandoned may still be open here.
const CONNECTIONS_MAX: usize = 64;

/// The pause while the replica's inbox is full, and after a failed accept.
const PAUSE: Duration = Duration::from_millis(1);

/// Counts the bytes that it reads.
struct CountingReader<'m> {
    stream: TcpStream,
    received: &'m AtomicU64,
}

impl Read for CountingReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(into)?;
        self.received.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

/// Accepts connections from other members; see the module.
#[derive(Clone)]
pub struct IncomingPeers {
    pub local: LocalMember,
    pub replica: Sender<WorkerInput>,
    /// The counters for each other member, and where the member can be reached.
    pub others: Vec<(Arc<PeerMetrics>, Vec<Endpoint>)>,
}

impl IncomingPeers {
    /// Accepts connections for the life of the process, and starts a thread for each.
    pub fn accept(self, listener: &TcpListener) {
        let open = Arc::new(());
        for stream in listener.incoming() {
            let Ok(stream) = stream else {
                thread::sleep(PAUSE);
                continue;
            };
            if Arc::strong_count(&open) > CONNECTIONS_MAX {
                continue;
            }
            let (peers, permit) = (self.clone(), Arc::clone(&open));
            let serve = move || {
                os::prefer_short_slices(limits::SLICE_NS);
                if let Err(failure) = peers.serve(stream) {
                    crate::log_warn!("a connection from another member ended: {failure}");
                }
                drop(permit);
            };
            let name = "quoin-peer-in".to_owned();
            if let Err(error) = thread::Builder::new().name(name).spawn(serve) {
                crate::log_warn!("a connection from another member was refused: {error}");
            }
        }
    }

    fn serve(&self, mut stream: TcpStream) -> Result<(), PeerFailure> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(HELLO_TIMEOUT))?;
        let hello = read_hello(&mut stream)?;
        let mut answer = self.local.hello(hello.from);
        let is_for_this = (hello.cluster, hello.to) == (answer.cluster, answer.from);
        let mut others = self.others.iter();
        let other = others.find(|(metrics, _)| is_for_this && metrics.member == hello.from);
        answer.directory = match other {
            Some(_) => self.local.directories.record(hello.from, hello.directory),
            None => 0,
        };
        // Send this member's identity even if the two do not belong to the same cluster, so that
        // the other member can log the difference.
        let mut bytes = Vec::new();
        answer.encode(&mut bytes);
        stream.write_all(&bytes)?;
        let (metrics, endpoints) = other.ok_or(PeerFailure::Stranger(hello))?;
        check_versions(&answer, &hello)?;
        if answer.directory != hello.directory && answer.directory != 0 && hello.directory != 0 {
            return Err(PeerFailure::LostData(hello.from));
        }
        stream.set_read_timeout(None)?;
        let mut has_messages = false;
        let received = self.receive(stream, hello.from, metrics, &mut has_messages);
        // The other member has closed the connection, but may have opened a new one. So connect to
        // it to check whether its process has ended: if it has, an election can begin before the
        // election timeout.
        let has_ended = |result: &Result<_, PeerFailure>| {
            (result.as_ref().err()).is_some_and(PeerFailure::is_ended)
        };
        if has_ended(&received) && !has_messages {
            // A connection without messages was such a check by the other member. If this member
            // responded with a check of its own, the two would check each other without end.
            return Ok(());
        }
        if has_ended(&received) && has_ended(&connect(endpoints, &self.local, hello.from).map(drop))
        {
            let input = ReplicaInput::MemberEnded { member: hello.from };
            self.pass_on(input, 0);
        }
        received
    }

    /// Passes the messages of another member to the replica until the connection fails. Sets
    /// `has_messages` when there is one.
    fn receive(
        &self,
        stream: TcpStream,
        from: u64,
        metrics: &PeerMetrics,
        has_messages: &mut bool,
    ) -> Result<(), PeerFailure> {
        let received = &metrics.received_bytes;
        let mut stream = BufReader::with_capacity(64 << 10, CountingReader { stream, received });
        let mut needs_snapshot = false;
        loop {
            let Frame::Message(message) = read_frame(&mut stream)? else {
                return Err(PeerFailure::Unexpected);
            };
            if (message.from, message.to) != (from, self.local.id) {
                return Err(PeerFailure::Unexpected);
            }
            *has_messages = true;
            if !self.local.directories.takes_part() {
                continue;
            }
            record(&message, metrics, &mut needs_snapshot);
            let bytes = message.body.data_bytes();
            self.pass_on(ReplicaInput::Peer(Box::new(message)), bytes);
        }
    }

    /// Sends an input of this many bytes to the replica. While its inbox is full, the other member has
    /// to wait.
    fn pass_on(&self, input: ReplicaInput, bytes: usize) {
        let mut input = WorkerInput::Replica(input);
        while let Err(Full(rejected)) = self.replica.try_send_sized(input, bytes) {
            input = rejected;
            thread::sleep(PAUSE);
        }
    }
}

/// Counts and logs what a message says about the cluster; the log mentions a missing snapshot once.
fn record(message: &PeerMessage, metrics: &PeerMetrics, needs_snapshot: &mut bool) {
    match &message.body {
        PeerBody::Raft(message) if message.is_heartbeat_response() => {
            metrics.heartbeat_answered();
        }
        PeerBody::LogTruncated(first) if !std::mem::replace(needs_snapshot, true) => {
            crate::log_error!(
                "this member cannot catch up: the log of member {:x} begins with entry {first} \
                 (quoin explain 'A member needs a snapshot')",
                message.from
            );
        }
        _ => {}
    }
}
