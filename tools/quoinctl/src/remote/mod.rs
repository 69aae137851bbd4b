//! Calls of etcd's API to one server. The native protocol has none for members, maintenance and
//! backups. They are gRPC, which quoin and etcd serve at every client URL.
//!
//! Commands see messages in their JSON form, so the server's table of messages serves them, too. At
//! an address of `--listen-client-http-urls`, which has no gRPC, the calls go to the JSON gateway.
//! So they do at a member that sends its gRPC clients away, because it is cut off or behind.

pub mod fields;
mod http1;
mod server;
pub mod watch;

pub use http1::{json_page, peek};
pub use server::Remote;

use crate::error::{CommandError, exit, exit_code, refused};
use crate::login::Proof;
use bytes::Bytes;
use hyper::header::HeaderValue;
use quoin_etcd::http::KEEP_HISTORY;
use quoin_etcd::ids::HistoryId;
use quoin_etcd::json::schema::{self, CallSchema};
use quoin_etcd::json::{put_json, to_protobuf};
use quoin_etcd::{Method, pb};
use quoin_protocol::api::AuthError;
use quoin_state::audit;
use quoin_transport::grpc::{CallError, Channel};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::time::{Duration, Instant};

/// The silence after which [`Connection::stream`] sends its reminder.
const REMINDER_PAUSE: Duration = Duration::from_millis(20);

/// The shortest time limit for the choice of a history.
const KEEP_TIMEOUT: Duration = Duration::from_secs(30);

/// gRPC's code for a method that the server does not know.
const UNIMPLEMENTED: u32 = 12;

/// The most tokens that one call tries. A new JWT is refused again only if users or roles have
/// changed in the meantime.
const TOKENS_MAX: usize = 4;

/// The way of a call: a connection, or `None` for the JSON gateway; and the user's token.
type Way<'w> = (Option<&'w Channel>, Option<&'w HeaderValue>);

/// A page with the state of a server.
#[derive(Debug, Clone, Copy)]
pub enum Page {
    Metrics,
    /// The calls by prefix.
    Prefixes,
    /// The state of all members.
    Overview,
}

/// Returns the integer that follows `prefix` in a line of [`Page::Metrics`].
pub fn metric(metrics: &str, prefix: &str) -> Option<u64> {
    let mut lines = metrics.lines();
    lines.find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

/// Returns a label of the line of the metrics that begins with `name`; empty if there is none.
pub fn label<'m>(metrics: &'m str, name: &str, label: &str) -> &'m str {
    let labels = metrics.lines().find_map(|line| line.strip_prefix(name));
    let rest = labels.and_then(|labels| labels.split_once(&format!("{label}=\"")));
    rest.and_then(|(_, rest)| rest.split('"').next())
        .unwrap_or_default()
}

/// The beginning of the metric that says why a server waits.
pub const WAITING: &str = "quoin_member_waiting{";

/// Returns the history that a self-managing server reports in [`Page::Metrics`].
pub fn history(metrics: &str) -> Option<HistoryId> {
    label(metrics, "quoin_member_history{", "id").parse().ok()
}

impl Remote {
    /// Sends a request and returns the response. `path` is that of the gateway, after `/v3`.
    pub fn call(&self, path: &str, request: &Value) -> Result<Value, CommandError> {
        let channel = self.open()?;
        self.as_user(channel.as_ref(), |way| self.call_once(way, path, request))
    }

    /// Like [`Remote::call`], for several requests in turn on one connection.
    pub fn call_each(&self, path: &str, requests: &[Value]) -> Result<Vec<Value>, CommandError> {
        let channel = self.open()?;
        let call =
            |request| self.as_user(channel.as_ref(), |way| self.call_once(way, path, request));
        requests.iter().map(call).collect()
    }

    /// Sends a request and passes on each message of the response, as protobuf.
    pub fn stream(
        &self,
        path: &str,
        request: &Value,
        receive: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.stream_extended(path, request, &[], receive)
    }

    /// Like [`Remote::stream`], with further encoded fields that only gRPC sends.
    pub fn stream_extended(
        &self,
        path: &str,
        request: &Value,
        extension: &[u8],
        mut receive: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let call = schema::find(path).expect("commands name only calls that exist");
        let channel = self.open()?;
        let mut has_begun = false;
        self.as_user(channel.as_ref(), |way| {
            let ended = self.exchange(way, &call, request, extension, &mut |message| {
                has_begun = true;
                receive(message)
            });
            // Another attempt would pass on the first messages again.
            ended.map_err(|error| {
                if has_begun && error.auth_error().is_some() {
                    exit(
                        exit_code::INTERRUPTED,
                        format_args!("{}: {error}", self.endpoint),
                    )
                } else {
                    error
                }
            })
        })
    }

    /// Makes a call with the user's token, and repeats it with a new one if that is refused. Such a
    /// call has had no effect.
    fn as_user<T>(
        &self,
        channel: Option<&Channel>,
        mut call: impl FnMut(Way<'_>) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let Some(login) = &self.login else {
            return call((channel, None));
        };
        let mut attempts = match login.proof {
            Proof::Password(..) => TOKENS_MAX,
            Proof::Token(_) => 1,
        };
        let mut last = None;
        loop {
            let log_in = |user: &str, password: &str| self.log_in(channel, user, password);
            let token = login.token(last.as_ref(), log_in)?;
            attempts -= 1;
            match call((channel, token.as_ref())) {
                Err(error)
                    if attempts > 0 && error.auth_error().is_some_and(AuthError::needs_login) =>
                {
                    last = Some(token);
                }
                result => return result,
            }
        }
    }

    /// Returns a new token; `None` if authentication is disabled.
    fn log_in(
        &self,
        channel: Option<&Channel>,
        user: &str,
        password: &str,
    ) -> Result<Option<String>, CommandError> {
        let request = json!({"name": user, "password": password});
        match self.call_once((channel, None), "/auth/authenticate", &request) {
            Ok(response) => Ok(Some(fields::text(&response["token"]))),
            Err(error) if error.auth_error() == Some(AuthError::NotEnabled) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn call_once(&self, way: Way<'_>, path: &str, request: &Value) -> Result<Value, CommandError> {
        let call = schema::find(path).expect("commands name only calls that exist");
        let mut text = String::new();
        self.exchange(way, &call, request, &[], &mut |response| {
            text.clear();
            put_json(&mut text, call.response, response).map_err(|why| self.failed(why.0))
        })?;
        serde_json::from_str(&text).map_err(|_| self.failed("the response is missing"))
    }

    fn exchange(
        &self,
        (channel, token): Way<'_>,
        call: &CallSchema,
        request: &Value,
        extension: &[u8],
        receive: &mut dyn FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let request = request.to_string();
        let Some(channel) = channel else {
            return http1::call(self, token, call, request, receive);
        };
        let request = to_protobuf(call.request, request.as_bytes());
        let mut request = request.expect("commands create valid requests");
        request.extend_from_slice(extension);
        let failed = |error| match (error, command_that_shows(call.path)) {
            // This error does not lead to another attempt at the next endpoint.
            (CallError::Broken(error), Some(command)) => exit(
                exit_code::ERROR,
                format_args!(
                    "{}: {error}\n'quoinctl {command}' shows whether the change has taken place",
                    self.endpoint
                ),
            ),
            (error, _) => self.call_failed(error),
        };
        let mut responses = channel
            .stream_as(token, &call.method, &request, self.timeout)
            .map_err(failed)?;
        while let Some(response) = responses.receive().map_err(failed)? {
            receive(&response)?;
        }
        Ok(())
    }

    /// Returns the text of a page.
    pub fn page(&self, page: Page) -> Result<String, CommandError> {
        let channel = self.open()?;
        let channel = channel.as_ref();
        match page {
            Page::Metrics => self.read_page((channel, None), Method::MetricsPage, "/metrics"),
            Page::Overview => self.as_user(channel, |(_, token)| {
                http1::page(self, token, "/quoin/overview")
            }),
            Page::Prefixes => self.as_user(channel, |way| {
                self.read_page(way, Method::PrefixesPage, "/quoin/prefixes")
            }),
        }
    }

    /// Makes the server keep a history, and end the others that it knows.
    pub fn keep_history(&self, history: HistoryId) -> Result<(), CommandError> {
        let path = format!("{KEEP_HISTORY}?id={history}");
        // The server asks the others first, of which some may be silent.
        let remote = Remote {
            timeout: self.timeout.max(KEEP_TIMEOUT),
            ..self.clone()
        };
        let channel = remote.open()?;
        remote.as_user(channel.as_ref(), |(_, token)| {
            http1::post(&remote, token, &path)
        })
    }

    fn read_page(
        &self,
        (channel, token): Way<'_>,
        method: Method,
        path: &str,
    ) -> Result<String, CommandError> {
        match channel.map(|channel| channel.call_as(token, &method.path(), &[], self.timeout)) {
            // etcd serves its pages only over HTTP/1.1.
            None | Some(Err(CallError::Refused(UNIMPLEMENTED, _))) => {
                http1::page(self, token, path)
            }
            Some(Err(error)) => Err(self.call_failed(error)),
            Some(Ok(response)) => {
                let [text] = self.bytes_of(&response, [2])?;
                Ok(String::from_utf8_lossy(text).into_owned())
            }
        }
    }

    /// Takes one step of a search of the server's audit log.
    pub fn audit_page(
        &self,
        key: &[u8],
        from: Option<audit::Cursor>,
    ) -> Result<audit::Page, CommandError> {
        let channel = self.connect()?.channel;
        let request = audit::Query::encode(key, from);
        let response = self.as_user(Some(&channel), |(_, token)| {
            let response =
                channel.call_as(token, &Method::AuditPage.path(), &request, self.timeout);
            response.map_err(|error| self.call_failed(error))
        })?;
        audit::Page::decode(&response).map_err(|why| self.failed(why.0))
    }

    /// Returns the fields with these numbers in a message from this server; empty if missing.
    pub fn bytes_of<'m, const N: usize>(
        &self,
        message: &'m [u8],
        numbers: [u32; N],
    ) -> Result<[&'m [u8]; N], CommandError> {
        pb::bytes_of(message, numbers).map_err(|why| self.failed(why.0))
    }

    /// Whether the address accepts a connection, but does not serve gRPC.
    pub fn lacks_grpc(&self) -> bool {
        matches!(self.open(), Ok(None))
    }

    /// Opens a connection for several calls.
    pub fn connect(&self) -> Result<Connection, CommandError> {
        let channel = self.open()?.ok_or_else(|| {
            self.no_response(
                "the address does not serve gRPC, which this command needs",
                None,
            )
        })?;
        let remote = self.clone();
        Ok(Connection { remote, channel })
    }

    /// Connects; `None` if the address does not serve gRPC.
    fn open(&self) -> Result<Option<Channel>, CommandError> {
        match Channel::open(&self.address, &self.connector, self.dial_limit()) {
            Ok(channel) => Ok(Some(channel)),
            Err(CallError::NotHttp2(_)) => Ok(None),
            Err(error) => Err(self.call_failed(error)),
        }
    }

    fn call_failed(&self, error: CallError) -> CommandError {
        match error {
            CallError::Refused(_, message) => refused(message),
            CallError::NotConnected(error) | CallError::NotHttp2(error) => self.unreachable(&error),
            CallError::Broken(error) => self.failed(error),
        }
    }
}

/// A gRPC connection, which threads can share. It is never opened again, so one process of one member
/// answers all its calls. Its messages are protobuf.
pub struct Connection {
    pub remote: Remote,
    channel: Channel,
}

impl Connection {
    /// Sends a request, and waits at most `limit` for the response.
    pub fn call(
        &self,
        method: Method,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, CommandError> {
        self.remote.as_user(Some(&self.channel), |(_, token)| {
            let response = self.channel.call_as(token, &method.path(), request, limit);
            response.map_err(|error| self.remote.call_failed(error))
        })
    }

    /// Passes on each message of a response for as long as `receive` returns true. It fails after a
    /// silence of `limit`. If there is a `reminder`, it is sent at each short silence.
    pub fn stream(
        &self,
        method: Method,
        request: &[u8],
        reminder: Option<&[u8]>,
        limit: Duration,
        mut receive: impl FnMut(&[u8]) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        // This call renews an expired token; a watch would only be canceled.
        self.call(Method::AuthStatus, &[], self.remote.timeout)?;
        let failed = |error| self.remote.call_failed(error);
        let (mut responses, mut next) =
            self.remote.as_user(Some(&self.channel), |(_, token)| {
                let begun =
                    self.channel
                        .begin(token, &method.path(), request, limit, reminder.is_none());
                let mut responses = begun.map_err(failed)?;
                let first = responses.receive().map_err(failed)?;
                Ok((responses, first))
            })?;
        responses.patience = reminder.map_or(limit, |_| REMINDER_PAUSE);
        while next.map_or(Ok(false), |message| receive(&message))? {
            let since = Instant::now();
            next = loop {
                match (responses.receive(), reminder) {
                    (Err(CallError::Broken(error)), Some(reminder))
                        if error.kind() == ErrorKind::TimedOut && since.elapsed() < limit =>
                    {
                        responses.send(reminder);
                    }
                    (received, _) => break received.map_err(failed)?,
                }
            };
        }
        Ok(())
    }

    /// Makes the calls of all threads fail.
    pub fn close(&self) {
        self.channel.close();
    }
}

/// Returns the command that shows the effect of a call, if the call must not be repeated.
fn command_that_shows(path: &str) -> Option<&'static str> {
    match path.rsplit_once('/')? {
        (_, "list" | "get" | "changepw") => None,
        ("/cluster/member", _) => Some("member list"),
        ("/auth/user", _) => Some("user get NAME"),
        ("/auth/role", _) => Some("role get NAME"),
        _ => None,
    }
}
