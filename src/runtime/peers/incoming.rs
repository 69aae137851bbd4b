//! Receives messages from the other members.

use super::connection::{
    HELLO_TIMEOUT, LocalMember, PeerFailure, check_versions, connect, read_frame, read_hello,
};
use super::strangers::{Strangers, check_address};
use super::stream::PeerStream;
use crate::limits;
use crate::node::messages::{PeerBody, PeerMessage, ReplicaInput};
use crate::node::peer::frame::{Frame, Hello};
use crate::runtime::config::Url;
use crate::runtime::network::listen::PeerListener;
use crate::runtime::observability::metrics::PeerMetrics;
use crate::runtime::os;
use crate::runtime::threads::messages::WorkerInput;
use crate::runtime::threads::queue::{Full, Sender};
use socket2::SockRef;
use std::io::{self, BufReader, Read};
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of open connections, including those of strangers. Each member uses one, but
/// connections that it has abandoned may still be open here.
const CONNECTIONS_MAX: usize = 64;

/// The pause while the replica's inbox is full, and after a failed accept.
const PAUSE: Duration = Duration::from_millis(1);

/// Counts the bytes that it reads.
struct CountingReader<'m, R> {
    stream: R,
    received: &'m AtomicU64,
}

impl<R: Read> Read for CountingReader<'_, R> {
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
    pub others: Vec<(Arc<PeerMetrics>, Vec<Url>)>,
    /// Whether the certificate of a member must name the address from which it connects.
    pub checks_addresses: bool,
}

impl IncomingPeers {
    /// Accepts connections for the life of the process, and starts a thread for each.
    pub fn accept(self, listener: &PeerListener) {
        let secure = listener.secure;
        let (open, strangers) = (Arc::new(()), Arc::<Strangers>::default());
        loop {
            let Ok((socket, address)) = SockRef::from(&listener.socket).accept() else {
                thread::sleep(PAUSE);
                continue;
            };
            let (socket, address) = (TcpStream::from(socket), address.as_socket());
            if Arc::strong_count(&open) > CONNECTIONS_MAX {
                continue;
            }
            let Ok(stranger) = strangers.add(&socket, address.map(|at| at.ip())) else {
                continue;
            };
            let (peers, permit) = (self.clone(), Arc::clone(&open));
            let serve = move || {
                os::prefer_short_slices(limits::SLICE_NS);
                match peers.introduce(socket, (secure, address.map(|at| at.ip()))) {
                    Ok((stream, hello)) => {
                        drop(stranger);
                        if let Err(failure) = peers.serve(stream, hello) {
                            crate::log_warn!("a connection from another member ended: {failure}");
                        }
                    }
                    Err(failure) if stranger.may_log() => {
                        let address =
                            address.map_or("this machine".to_owned(), |at| at.to_string());
                        crate::log_warn!(
                            "a connection from {address} to the address for peers was refused: {failure}"
                        );
                    }
                    Err(_) => {}
                }
                drop(permit);
            };
            let name = "quoin-peer-in".to_owned();
            if let Err(error) = thread::Builder::new().name(name).spawn(serve) {
                crate::log_warn!("a connection from another member was refused: {error}");
            }
        }
    }

    /// Completes the handshake, if there is one, and reads the first frame. A connection over a
    /// Unix socket has no address.
    fn introduce(
        &self,
        socket: TcpStream,
        (secure, address): (bool, Option<IpAddr>),
    ) -> Result<(PeerStream, Hello), PeerFailure> {
        let deadline = Instant::now() + HELLO_TIMEOUT;
        let stream = self.local.open_stream(socket, (secure, None), deadline)?;
        let hello = read_hello(&mut stream.reader(Some(deadline)))?;
        if let Some(admission) = stream.admission().filter(|_| self.checks_addresses)
            && let Some(address) = address
        {
            let members = self.others.iter().flat_map(|(_, urls)| urls);
            check_address(admission, address, members)?;
        }
        Ok((stream, hello))
    }

    fn serve(&self, stream: PeerStream, hello: Hello) -> Result<(), PeerFailure> {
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
        let (metrics, urls) = other.ok_or(PeerFailure::Stranger(hello))?;
        check_versions(&answer, &hello)?;
        if answer.directory != hello.directory && answer.directory != 0 && hello.directory != 0 {
            return Err(PeerFailure::LostData(hello.from));
        }
        stream.socket.set_read_timeout(None)?;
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
        if has_ended(&received) && has_ended(&connect(urls, &self.local, hello.from).map(drop)) {
            let input = ReplicaInput::MemberEnded { member: hello.from };
            self.pass_on(input, 0);
        }
        received
    }

    /// Passes the messages of another member to the replica until the connection fails. Sets
    /// `has_messages` when there is one.
    fn receive(
        &self,
        stream: PeerStream,
        from: u64,
        metrics: &PeerMetrics,
        has_messages: &mut bool,
    ) -> Result<(), PeerFailure> {
        let (stream, received) = (stream.reader(None), &metrics.received_bytes);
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
