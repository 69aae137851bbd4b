//! A blocking connection, built on the part of the client library that needs no sockets.

use crate::server::Server;
use quoin::api::{CompactRequest, Error, OwnedKeyValue, PutRequest, RangeRequest, Request};
use quoin::client::raw::{Connection, Options};
use quoin::wire::Reply;
use quoin_testkit::{PATIENCE, wait_for};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// The response to a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Response {
    /// A put or delete was executed.
    Written,
    /// The pairs read, and their number.
    Pairs(Vec<OwnedKeyValue>, i64),
    /// The request was refused, with the error if it is a known one.
    Refused(Option<Error>),
    /// A lease has this TTL after a renewal.
    Renewed(i64),
    /// Anything else.
    Other,
}

pub struct Link {
    stream: TcpStream,
    connection: Connection,
}

/// Opens a [`Link`] to a server.
pub trait OpenLink {
    /// Returns a new connection to this server.
    fn link(&self) -> Link;
}

impl OpenLink for Server {
    #[track_caller]
    fn link(&self) -> Link {
        Link::open(self.address).expect("it serves")
    }
}

impl Link {
    /// Connects and exchanges preambles.
    pub fn open(address: SocketAddr) -> io::Result<Link> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Link {
            stream,
            connection: Connection::new(Options::default()),
        })
    }

    /// Queues a request.
    pub fn request(&mut self, request: &Request<'_>, id: u64) {
        self.connection
            .request(request, id)
            .expect("a request of these tests can be encoded");
    }

    /// Sends what is queued.
    pub fn send(&mut self) -> io::Result<()> {
        while !self.connection.to_send().is_empty() {
            let sent = self.stream.write(self.connection.to_send())?;
            self.connection.sent(sent);
        }
        Ok(())
    }

    /// Returns the next response, preceded by its request id and the revision in its header.
    pub fn response(&mut self) -> io::Result<(u64, i64, Response)> {
        self.send()?;
        loop {
            if let Some(reply) = self.connection.next_reply().map_err(io::Error::other)? {
                let response = match reply.body {
                    Reply::Put { .. } | Reply::DeleteRange { .. } => Response::Written,
                    Reply::Range { kvs, count, .. } => Response::Pairs(kvs.to_vec(), count),
                    Reply::Refused(refusal) => Response::Refused(refusal.error()),
                    Reply::LeaseKeepAlive(kept) => Response::Renewed(kept.ttl),
                    Reply::GoingAway { .. } => continue,
                    _ => Response::Other,
                };
                return Ok((reply.id, reply.header.revision, response));
            }
            let received = self.stream.read(self.connection.space())?;
            if received == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.connection.received(received);
        }
    }

    /// Sends one request, and again as long as it times out in the server. Returns the revision in
    /// the header, and the response.
    pub fn call(&mut self, request: &Request<'_>) -> io::Result<(i64, Response)> {
        wait_for("a response in time", || {
            self.request(request, 1);
            match self.response() {
                Ok((1, _, Response::Refused(Some(Error::Timeout)))) => None,
                Ok((1, revision, response)) => Some(Ok((revision, response))),
                Ok(other) => panic!("nobody has asked for {other:?}"),
                Err(error) => Some(Err(error)),
            }
        })
    }

    /// Like `call`, for a server that must answer. Returns the revision, or the refusal.
    pub fn ask(&mut self, request: &Request<'_>) -> Result<i64, Option<Error>> {
        match self.call(request).expect("an answer") {
            (_, Response::Refused(error)) => Err(error),
            (revision, _) => Ok(revision),
        }
    }

    /// Compacts, and waits until the space is free. Returns whether there was anything to compact.
    pub fn compact(&mut self, revision: i64) -> bool {
        let physical = true;
        match self.ask(&Request::Compact(CompactRequest { revision, physical })) {
            Ok(_) => true,
            Err(Some(Error::Compacted)) => false,
            Err(other) => panic!("the compaction at {revision}: {other:?}"),
        }
    }

    /// Sends one put and waits for its response.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<i64> {
        match self.call(&Request::Put(PutRequest::new(key, value)))? {
            (revision, Response::Written) => Ok(revision),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    /// Returns every pair with the prefix, and the store's revision.
    pub fn all(&mut self, prefix: &[u8]) -> io::Result<(Vec<OwnedKeyValue>, i64)> {
        let mut end = prefix.to_vec();
        *end.last_mut().expect("a prefix is not empty") += 1;
        match self.call(&Request::Range(RangeRequest::new(prefix, &end)))? {
            (revision, Response::Pairs(pairs, count)) => {
                assert_eq!(pairs.len() as i64, count, "nothing is left out");
                Ok((pairs, revision))
            }
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}
