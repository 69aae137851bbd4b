//! Receives the messages of another member on one connection.

use super::connection::{connect, read_frame};
use super::failure::PeerFailure;
use super::local::LocalMember;
use super::process::Process;
use super::senders::Link;
use super::stream::PeerStream;
use quoin_node::messages::{PeerBody, ReplicaInput};
use quoin_node::peer::frame::Frame;
use quoin_node::peer::member_frame::Lane;
use std::io::{self, BufReader, Read};
use std::sync::atomic::{AtomicU64, Ordering};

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

/// Passes messages to the replica until the connection ends, and logs why it did.
pub fn receive(
    stream: PeerStream,
    link: &Link,
    lane: Lane,
    local: &LocalMember,
    process: &Process,
) {
    let (member, incoming) = (link.member(), &link.lanes[lane as usize].incoming);
    let mut has_messages = false;
    incoming.fetch_add(1, Ordering::Relaxed);
    let received = pass_on(&stream, link, local, process, &mut has_messages);
    incoming.fetch_sub(1, Ordering::Relaxed);
    drop(stream);
    let Err(failure) = received else {
        return;
    };
    (link.metrics.receive_failures).fetch_add(u64::from(!failure.is_ended()), Ordering::Relaxed);
    // A connection without messages may have been a check like the one below. If this member
    // responded with a check of its own, the two would check each other without end.
    if failure.is_ended() && !has_messages {
        return;
    }
    // The other member has closed the connection, but may have opened a new one. So connect to it to
    // check whether its process has ended: if it has, an election can begin before the election
    // timeout. Its URLs may not work yet, so another connection from it counts more than the check.
    if failure.is_ended()
        && connect(&link.urls(), local, member).is_err_and(|check| check.is_ended())
        && incoming.load(Ordering::Relaxed) == 0
    {
        process.pass_on(ReplicaInput::MemberEnded { member }, 0);
    }
    if lane == Lane::Urgent || !failure.is_ended() {
        crate::log_warn!("a connection from another member ended: {failure}");
    }
}

/// Returns when the connection fails, or when the other member has left the cluster. Sets
/// `has_messages` when there is a message.
fn pass_on(
    stream: &PeerStream,
    link: &Link,
    local: &LocalMember,
    process: &Process,
    has_messages: &mut bool,
) -> Result<(), PeerFailure> {
    stream.limit_receiving(None)?;
    let (stream, received) = (stream.reader(None), &link.metrics.received_bytes);
    let mut stream = BufReader::with_capacity(64 << 10, CountingReader { stream, received });
    while !link.is_closed.load(Ordering::Relaxed) {
        let Frame::Message(message) = read_frame(&mut stream)? else {
            return Err(PeerFailure::Unexpected);
        };
        if (message.from, message.to) != (link.member(), local.id) {
            return Err(PeerFailure::Unexpected);
        }
        *has_messages = true;
        if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat_response()) {
            link.metrics.heartbeat_answered();
        }
        if local.directories.takes_part() {
            let bytes = message.body.data_bytes();
            process.pass_on(ReplicaInput::Peer(Box::new(message)), bytes);
        }
    }
    Ok(())
}
