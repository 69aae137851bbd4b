//! Sends native requests one at a time, and returns their responses.

use std::io;
use std::net::SocketAddr;

use quoin_client::{Client, raw};
use quoin_protocol::api::{Request, Response};
use quoin_protocol::wire::{Features, Reply};
use quoin_transport::{AsyncStream, Protocol};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::driver::client_failure;
use crate::driver::tasks::connection_lost;
use crate::login::NO_ATOMIC_OPS;
use crate::options::Options;
use crate::record::Failure;

/// The id of every request. The negotiation has the id 1.
const REQUEST_ID: u64 = 2;

/// The way to a server.
pub enum NativeClient {
    /// A connection without a session and without a user, which takes the least CPU time.
    Direct(Box<Direct>),
    /// The Rust client, which has sessions, logs in, and fails over.
    Library(Client),
}

/// See [`NativeClient::Direct`].
pub struct Direct {
    stream: AsyncStream,
    connection: raw::Connection,
}

impl NativeClient {
    /// Connects. The first request must not be an atomic operation, because it completes the negotiation.
    pub async fn open(options: &Options, server: SocketAddr) -> Result<NativeClient, Failure> {
        if options.uses_library {
            return Ok(NativeClient::Library(options.client(server)));
        }
        let stream = options.dialer.open_async(Protocol::Native, server).await;
        Ok(NativeClient::Direct(Box::new(Direct {
            stream: stream.map_err(|error| format!("cannot reach quoin at {server}: {error}"))?,
            connection: raw::Connection::negotiating(raw::Options::default()),
        })))
    }

    /// Returns the response to a request, and the revision in its header.
    pub async fn request(&mut self, request: &Request<'_>) -> Result<(Response, i64), Failure> {
        match self {
            NativeClient::Direct(direct) => {
                direct.send(request).await?;
                direct.receive().await
            }
            NativeClient::Library(client) => {
                let response = client.request(request).await.map_err(client_failure)?;
                Ok((response.body, response.header.revision))
            }
        }
    }
}

impl Direct {
    async fn send(&mut self, request: &Request<'_>) -> Result<(), Failure> {
        let has_negotiated = self.connection.hello().is_some();
        if has_negotiated && !self.connection.features().contains(Features::ATOMIC_OPS) {
            return Err(NO_ATOMIC_OPS.into());
        }
        let encoded = self.connection.request(request, REQUEST_ID);
        encoded.map_err(|error| format!("the request cannot be encoded: {error}"))?;
        let length = self.connection.to_send().len();
        let written = self.stream.write_all(self.connection.to_send()).await;
        written.map_err(connection_lost)?;
        self.connection.sent(length);
        self.stream.flush().await.map_err(connection_lost)
    }

    async fn receive(&mut self) -> Result<(Response, i64), Failure> {
        loop {
            let read = self.stream.read(self.connection.space()).await;
            match read.map_err(connection_lost)? {
                0 => return Err(connection_lost(io::ErrorKind::UnexpectedEof.into())),
                bytes => self.connection.received(bytes),
            }
            while let Some(reply) = self
                .connection
                .next_reply()
                .map_err(|error| error.to_string())?
            {
                if let Reply::Refused(refusal) = &reply.body {
                    return Err(refusal.message.to_owned().into());
                }
                // Anything else is a notice, such as that the server stops.
                if let Some(response) = reply.body.to_response() {
                    return Ok((response, reply.header.revision));
                }
            }
        }
    }
}
