//! Accepts the connections of the other members. Each has a thread until both ends have introduced
//! themselves; then the replica's worker takes over those that carry messages.

use super::answers::{self, AdmissionPolicy};
use super::connection::{
    DECLINED, FirstBytes, check_minimum, check_versions, open_stream, read_first, read_opening,
    send_opening,
};
use super::failure::PeerFailure;
use super::link::{OpenConnection, Registration};
use super::links::Links;
use super::reporter::Reporter;
use super::stream::PeerStream;
use super::unverified::{UnverifiedConnections, check_address};
use super::{pages, transfer};
use crate::runtime::machine::os;
use crate::runtime::network::hosts::AllowedHosts;
use crate::runtime::network::listen::{self, PeerListener};
use quoin_etcd::ids::{MemberId, are_different};
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::{Opening, Purpose, Welcome};
use quoin_state::limits;
use socket2::SockRef;
use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of connections that have a thread, including the unverified ones.
const CONNECTIONS_MAX: usize = 64;

/// The pause after a failed accept.
const PAUSE: Duration = Duration::from_millis(1);

/// Accepts connections from other members.
#[derive(Clone)]
pub struct IncomingPeers {
    pub links: Arc<Links>,
    pub reporter: Arc<Reporter>,
    /// The number of snapshots that are being sent.
    pub transfers: Arc<AtomicUsize>,
    /// Whether the certificate of a member must name the address from which it connects.
    pub checks_addresses: bool,
    pub hosts: Arc<AllowedHosts>,
    pub admission: AdmissionPolicy,
    /// Whether the server has been alone since its start. It then accepts no members, and only
    /// receives statuses, which can prove that its data directory was replaced by an older copy.
    pub only_takes_statuses: Arc<AtomicBool>,
}

impl IncomingPeers {
    /// Accepts connections for the life of the process, and starts a thread for each.
    pub fn accept(self, listener: &PeerListener) {
        let secure = listener.secure;
        let open = Arc::new(());
        let unverified = Arc::<UnverifiedConnections>::default();
        loop {
            let Ok((socket, address)) = SockRef::from(&listener.socket).accept() else {
                thread::sleep(PAUSE);
                continue;
            };
            let socket = TcpStream::from(socket);
            let address = address.as_socket();
            let address = address.map(listen::unmapped);
            if Arc::strong_count(&open) > CONNECTIONS_MAX {
                continue;
            }
            let Ok(pending) = unverified.add(&socket, address.map(|at| at.ip())) else {
                continue;
            };
            let peers = self.clone();
            let permit = Arc::clone(&open);
            let serve = move || {
                os::prefer_short_slices(limits::SLICE_NS);
                match peers.introduce(socket, secure, address.map(|at| at.ip())) {
                    Ok(None) => {}
                    Ok(Some((stream, hello))) => {
                        drop(pending);
                        if let Err(failure) = peers.serve(stream, hello) {
                            crate::log_warn!("a connection from another member ended: {failure}");
                        }
                    }
                    Err(failure) if pending.may_log() => {
                        let address =
                            address.map_or("this machine".to_owned(), |at| at.to_string());
                        crate::log_warn!(
                            "a connection from {address} to the peer port was refused: {failure}"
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

    /// Completes the handshake, if there is one, and reads the first frame; `None` if the other end is
    /// no member, and needs no further answer. A connection over a Unix socket has no address.
    fn introduce(
        &self,
        socket: TcpStream,
        secure: bool,
        address: Option<IpAddr>,
    ) -> Result<Option<(PeerStream, Hello)>, PeerFailure> {
        let local = &self.links.local;
        let deadline = Instant::now() + local.limits.introduction;
        // The health check of a load balancer sends nothing, with or without a handshake.
        if !has_bytes(&socket, local.limits.introduction) {
            return Ok(None);
        }
        let stream = open_stream(socket, local.tls.as_deref(), secure, None, deadline)?;
        let hello = match read_first(&stream, deadline)? {
            FirstBytes::Hello(hello) => Some(hello),
            FirstBytes::HttpQuestion => None,
            FirstBytes::OtherHttp => return Err(PeerFailure::Http),
            FirstBytes::Declined => return Err(PeerFailure::Unexpected),
            FirstBytes::Closed | FirstBytes::Late => return Ok(None),
        };
        let announces_status =
            hello.is_some_and(|hello| hello.from == MemberId::NONE && hello.directory.is_some());
        let only_takes_statuses = self.only_takes_statuses.load(Ordering::Relaxed);
        if only_takes_statuses && !announces_status {
            if hello.is_some() {
                stream.write_all(&[DECLINED])?;
            }
            return Ok(None);
        }
        let roster = local.roster();
        if let Some(admission) = stream.admission().filter(|_| self.checks_addresses)
            && let Some(address) = address
        {
            // To check an address, this member may ask its peers for their members. It does so only
            // for a hello that names its cluster. The hello of that question names none, so members
            // cannot keep asking each other in a circle.
            let may_ask = hello.is_some_and(|hello| hello.cluster == local.cluster);
            let reported = may_ask.then(|| self.links.reported_members());
            check_address(local, admission, address, reported.into_iter().flatten())?;
        }
        match hello {
            None => pages::answer(&stream, &roster, secure, &self.hosts, deadline)?,
            // A hello without ids comes from a server that is about to join, or that exchanges
            // statuses. It gets the list of members, in which a joining server finds its id.
            Some(
                hello @ Hello {
                    from: MemberId::NONE,
                    ..
                },
            ) => {
                let answer = local.hello(MemberId::NONE);
                let mut bytes = Vec::new();
                answer.encode(&mut bytes);
                let members = if only_takes_statuses {
                    Vec::new()
                } else {
                    roster.members.clone()
                };
                answer.encode_opening(&Opening::Members(members), &mut bytes);
                stream.write_all(&bytes)?;
                check_minimum(&hello)?;
                if only_takes_statuses {
                    // This server reads the status, but does not send its own. That would reveal
                    // the random ids of its terms, with which anyone could forge a status that
                    // fences it.
                    answers::receive_question(&self.links, &stream)?;
                } else if hello.directory.is_some() {
                    answers::answer(&self.links, &stream, &answer, self.admission)?;
                }
            }
            // A server that is detached or has no store must not exchange messages. It declines,
            // and the member then treats it like one whose process has ended: if it was the leader,
            // an election begins at once.
            Some(_) if !local.is_attached() || !local.has_store() => {
                stream.write_all(&[DECLINED])?
            }
            Some(hello) => return Ok(Some((stream, hello))),
        }
        Ok(None)
    }

    /// Answers a hello, and returns the answer if the other end may go on.
    fn answer(&self, stream: &PeerStream, hello: &Hello) -> Result<Hello, PeerFailure> {
        let local = &self.links.local;
        let roster = self.links.local.roster();
        let mut answer = local.hello(hello.from);
        let is_removed = roster.removed.contains(&hello.from);
        // An unknown id is accepted too, because members may have joined while this one was away.
        // The exception is a sole voter: nobody can have joined without it.
        let may_be_member =
            roster.member(hello.from).is_some() || is_removed || roster.voters != [local.id];
        let is_for_this = (hello.cluster, hello.to) == (answer.cluster, answer.from);
        let is_admitted = is_for_this && may_be_member && hello.from != local.id;
        answer.directory = if is_admitted {
            local.admit_directory(hello.from, hello.directory)
        } else {
            None
        };
        // Send this member's identity even if the two do not belong to the same cluster, so that
        // the other member can log the difference.
        let mut bytes = Vec::new();
        answer.encode(&mut bytes);
        if is_admitted {
            let welcome = Welcome {
                directory: local.directory,
                leader: self.links.process.leader(),
                is_removed,
                receipt_interval_ns: local.limits.receipt_interval_ns(),
            };
            answer.encode_opening(&Opening::Welcome(welcome), &mut bytes);
        }
        stream.write_all(&bytes)?;
        if !is_admitted {
            let mismatch = PeerFailure::mismatch(&answer, hello, hello.to, local.id);
            return Err(mismatch.unwrap_or(PeerFailure::UnknownMember(hello.from)));
        }
        check_versions(&answer, hello)?;
        if are_different(answer.directory, hello.directory) {
            return Err(PeerFailure::LostData(hello.from));
        }
        if is_removed {
            return Err(PeerFailure::Removed(hello.from));
        }
        local.responder.heard(hello.from);
        Ok(answer)
    }

    fn serve(&self, stream: PeerStream, hello: Hello) -> Result<(), PeerFailure> {
        let answer = self.answer(&stream, &hello)?;
        let (local, process) = (&self.links.local, &self.links.process);
        let opening = read_opening(&stream, Instant::now() + local.limits.introduction);
        let statement = match opening {
            Ok(Opening::Purpose(statement)) => statement,
            Ok(_) => return Err(PeerFailure::Unexpected),
            // The other member has only checked whether this one runs, or which one leads.
            Err(failure) if failure.is_ended() => return Ok(()),
            Err(failure) => return Err(failure),
        };
        let hand_over = |stream, registration| {
            process.hand_over(OpenConnection {
                stream,
                registration,
                receipt_interval_ns: statement.receipt_interval_ns,
            });
        };
        let link = || {
            self.links
                .admit(hello.from, &statement.urls)
                .ok_or(PeerFailure::UnknownMember(hello.from))
        };
        match statement.purpose {
            Purpose::Send(lane) => hand_over(stream, Registration::incoming(&link()?, lane)),
            // An initial member that still waits must go on dialling, because only the answer to its
            // own hello confirms that its directory is recorded.
            Purpose::Receive(_) if !local.directories.takes_part() => {}
            // The other member offers a connection only if it has no incoming one on this lane. So
            // if this member still has an outgoing one, that is broken, and the new one replaces
            // it.
            Purpose::Receive(lane) => {
                let link = link()?;
                hand_over(stream, Registration::outgoing(&link, lane, link.urls()));
            }
            Purpose::Report(has_own) => self.reporter.answer(&stream, &answer, has_own),
            Purpose::Snapshot(applied_min) => {
                let reply = |found| send_opening(&stream, &answer, &Opening::SnapshotAnswer(found));
                transfer::send(
                    &stream,
                    &hello,
                    applied_min,
                    &reply,
                    local,
                    process,
                    &self.transfers,
                )?;
            }
        }
        Ok(())
    }
}

/// Waits for the first byte of a connection, and leaves it there. Returns whether one has arrived.
fn has_bytes(socket: &TcpStream, limit: Duration) -> bool {
    let peeked = socket
        .set_read_timeout(Some(limit))
        .and_then(|()| SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]));
    match peeked {
        Ok(count) => count > 0,
        // A signal has interrupted the wait, so bytes may still arrive. The caller goes on to its
        // read, which waits for the rest of the time.
        Err(error) => error.kind() == ErrorKind::Interrupted,
    }
}
