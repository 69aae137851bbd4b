//! A connection that logs in, renews its token, and reconnects after a failure.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use quoin_protocol::api::{AuthError, RangeRequest};
use quoin_transport::Endpoint;
use quoin_transport::grpc::{Call, CallError, Connection};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::error::GrpcError;
use super::request::Request;
use super::response;
use crate::dialer::Dialer;

/// The time limit for a connection, and for its first call.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for a first call with a login, whose password the server hashes slowly.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The most logins for one call. A new JWT is refused only if users or roles have changed again.
const LOGINS_MAX: usize = 3;

/// Creates a runtime for the connections of this thread.
pub fn runtime() -> Result<Runtime, String> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|error| format!("tokio: {error}"))
}

/// A client of one server. Its clones share the connection and the token.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    dialer: Dialer,
    server: SocketAddr,
    /// Each lock is held while its value is replaced, so that only one task reconnects or logs in.
    connection: Mutex<Connection>,
    token: Mutex<Option<HeaderValue>>,
}

impl Client {
    /// Connects, logs in, and makes a call; only that shows that the server accepts this client.
    pub fn open(runtime: &Runtime, dialer: &Dialer, server: SocketAddr) -> Result<Client, String> {
        let opened = runtime.block_on(async {
            let client = Client(Arc::new(Shared {
                dialer: dialer.clone(),
                server,
                connection: Mutex::new(connect(dialer, server).await?),
                token: Mutex::new(None),
            }));
            let limit = match dialer.user {
                Some(_) => LOGIN_TIMEOUT,
                None => CONNECT_TIMEOUT,
            };
            timeout(limit, client.probe())
                .await
                .map_err(|_| no_response())??;
            Ok(client)
        });
        opened.map_err(|error: GrpcError| match error.auth_error() {
            Some(error) => format!("etcd at {server}: --user: {error}"),
            None => format!("cannot reach etcd at {server}: {error}"),
        })
    }

    /// Makes a unary call, and returns its response.
    pub async fn call(&self, request: &Request) -> Result<Bytes, GrpcError> {
        self.stream(request).await?.into_only_message().await
    }

    /// Begins a call, and waits until the server has accepted it with a first message.
    pub async fn stream(&self, request: &Request) -> Result<Stream, GrpcError> {
        let mut logins = 0;
        loop {
            let token = self.0.token.lock().await.clone();
            match self.begin(token.as_ref(), request).await {
                Err(error) if error.needs_login() && logins < LOGINS_MAX => {
                    logins += 1;
                    self.replace_token(token).await?;
                }
                result => return result,
            }
        }
    }

    /// Logs in, and makes a cheap call, for which the user needs no permission.
    async fn probe(&self) -> Result<(), GrpcError> {
        self.replace_token(None).await?;
        let key = self.0.dialer.probe_key();
        let count = Request::range(&RangeRequest {
            count_only: true,
            ..RangeRequest::new(&key, b"")
        });
        match self.call(&count).await {
            Err(error) if error.auth_error() != Some(AuthError::PermissionDenied) => Err(error),
            _ => Ok(()),
        }
    }

    /// Logs in, unless the load has no user, or another task has replaced the `old` token already.
    async fn replace_token(&self, old: Option<HeaderValue>) -> Result<(), GrpcError> {
        let mut token = self.0.token.lock().await;
        if let Some(user) = &self.0.dialer.user
            && *token == old
        {
            *token = match self.begin(None, &Request::authenticate(user)).await {
                Err(error) if error.auth_error() == Some(AuthError::NotEnabled) => None,
                stream => Some(response::token(&stream?.into_only_message().await?)?),
            };
        }
        Ok(())
    }

    async fn begin(
        &self,
        token: Option<&HeaderValue>,
        request: &Request,
    ) -> Result<Stream, GrpcError> {
        let connection = self.connection().await?;
        let is_last = !request.method.client_streaming();
        let path = request.method.path();
        let mut call = connection
            .begin(token, &path, &request.message, is_last)
            .await?;
        let first = call.receive().await?.ok_or_else(CallError::not_grpc)?;
        Ok(Stream {
            first: Some(first),
            call,
        })
    }

    /// Returns the connection, or a new one if it has ended.
    async fn connection(&self) -> Result<Connection, CallError> {
        let mut connection = self.0.connection.lock().await;
        if connection.refuses_calls().await {
            *connection = Box::pin(connect(&self.0.dialer, self.0.server)).await?;
        }
        Ok(connection.clone())
    }
}

async fn connect(dialer: &Dialer, server: SocketAddr) -> Result<Connection, CallError> {
    let url = dialer.url(server);
    let endpoint = Endpoint::parse(&url).map_err(CallError::NotConnected)?;
    let handshake = async {
        let stream = dialer
            .open_http2(server)
            .await
            .map_err(CallError::NotConnected)?;
        // As in etcd's Go client, a response may have 2 GiB.
        Connection::handshake(stream, &endpoint, i32::MAX as usize).await
    };
    timeout(CONNECT_TIMEOUT, handshake)
        .await
        .map_err(|_| no_response())?
}

fn no_response() -> CallError {
    CallError::NotConnected(io::Error::new(io::ErrorKind::TimedOut, "no response"))
}

/// A call that the server has accepted. It keeps its connection open, and the token with which it began.
pub struct Stream {
    /// The first message of the response, until the caller has received it.
    first: Option<Bytes>,
    call: Call,
}

impl Stream {
    /// Sends another request. If the call has ended, [`Stream::receive`] says why.
    pub fn send(&mut self, request: &Request) {
        self.call.send(&request.message);
    }

    /// Returns the next message, or `None` after the last one. Dropping the future loses no message.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, GrpcError> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => Ok(self.call.receive().await?),
        }
    }

    /// Receives the confirmation of a watch, and returns its id.
    pub async fn receive_created(&mut self) -> Result<i64, String> {
        let message = self.receive().await?.ok_or("the server ended the stream")?;
        let response = response::Watch::decode(&message)?;
        match response.cancel_reason {
            Some(reason) => Err(format!("the server refused it: {reason}")),
            None if response.created => Ok(response.watch_id),
            None => Err("the server did not confirm it".into()),
        }
    }

    async fn into_only_message(mut self) -> Result<Bytes, GrpcError> {
        let second = self.call.receive().await?;
        match (self.first, second) {
            (Some(message), None) => Ok(message),
            _ => Err(CallError::not_grpc().into()),
        }
    }
}
