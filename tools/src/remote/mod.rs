//! Calls of etcd's API to one server. The native protocol has none for members, maintenance and
//! backups. They are gRPC, which quoin and etcd serve at every client URL.
//!
//! Commands see messages in their JSON form, so the server's table of messages serves them, too. At
//! an address of `--listen-client-http-urls`, which has no gRPC, the calls go to the JSON gateway.
//! So they do at a member that sends its gRPC clients away, because it is cut off or behind.

pub mod fields;
mod http1;
mod server;

pub use http1::peek;
pub use server::Remote;

use crate::error::{CommandError, exit, exit_code};
use quoin::etcd::Method;
use quoin::etcd::json::schema::{self, CallSchema};
use quoin::etcd::json::{put_json, to_protobuf};
use quoin::etcd::pb::Fields;
use quoin::transport::grpc::{CallError, Channel};
use serde_json::Value;

/// gRPC's code for a method that the server does not know.
const UNIMPLEMENTED: u32 = 12;

/// A page with the state of a server.
#[derive(Debug, Clone, Copy)]
pub enum Page {
    Metrics,
    /// The calls by prefix.
    Prefixes,
}

impl Remote {
    /// Sends a request and returns the response. `path` is that of the gateway, after `/v3`.
    pub fn call(&self, path: &str, request: &Value) -> Result<Value, CommandError> {
        let call = schema::find(path).expect("commands name only calls that exist");
        let mut text = String::new();
        self.exchange(&call, request, &mut |response| {
            text.clear();
            put_json(&mut text, call.response, response).map_err(|why| self.failed(why.0))
        })?;
        serde_json::from_str(&text).map_err(|_| self.failed("the response is missing"))
    }

    /// Sends a request and passes on each message of the response, as protobuf.
    pub fn stream(
        &self,
        path: &str,
        request: &Value,
        mut receive: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let call = schema::find(path).expect("commands name only calls that exist");
        self.exchange(&call, request, &mut receive)
    }

    fn exchange(
        &self,
        call: &CallSchema,
        request: &Value,
        receive: &mut dyn FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let request = request.to_string();
        let Some(channel) = self.open()? else {
            return http1::call(self, call, request, receive);
        };
        let request = to_protobuf(call.request, request.as_bytes());
        let request = request.expect("commands create valid requests");
        let changes_members = call.path.contains("/member/") && !call.path.ends_with("/list");
        let failed = |error| match error {
            // This error does not lead to another attempt at the next endpoint.
            CallError::Broken(error) if changes_members => exit(
                exit_code::ERROR,
                format_args!(
                    "{}: {error}\n'quoinctl member list' shows whether the change has taken place",
                    self.endpoint
                ),
            ),
            error => self.call_failed(error),
        };
        let mut responses = channel
            .stream(&call.method, &request, self.timeout)
            .map_err(failed)?;
        while let Some(response) = responses.receive().map_err(failed)? {
            receive(&response)?;
        }
        Ok(())
    }

    /// Returns the text of a page.
    pub fn page(&self, page: Page) -> Result<String, CommandError> {
        let (method, path) = match page {
            Page::Metrics => (Method::MetricsPage, "/metrics"),
            Page::Prefixes => (Method::PrefixesPage, "/quoin/prefixes"),
        };
        let channel = self.open()?;
        let response = channel.map(|channel| channel.call(&method.path(), &[], self.timeout));
        match response {
            // etcd and earlier releases serve their pages only over HTTP/1.1.
            None | Some(Err(CallError::Refused(UNIMPLEMENTED, _))) => http1::page(self, path),
            Some(Err(error)) => Err(self.call_failed(error)),
            Some(Ok(response)) => {
                let [text] = self.bytes_of(&response, [2])?;
                Ok(String::from_utf8_lossy(text).into_owned())
            }
        }
    }

    /// Returns the fields with these numbers in a message from this server; empty if missing.
    pub fn bytes_of<'m, const N: usize>(
        &self,
        message: &'m [u8],
        numbers: [u32; N],
    ) -> Result<[&'m [u8]; N], CommandError> {
        let (mut found, mut fields) = ([&b""[..]; N], Fields::of(message));
        while let Some((number, value)) = fields.field().map_err(|why| self.failed(why.0))? {
            if let Some(at) = numbers.iter().position(|wanted| *wanted == number) {
                value.set_bytes(&mut found[at]);
            }
        }
        Ok(found)
    }

    /// Whether the address accepts a connection, but does not serve gRPC.
    pub fn lacks_grpc(&self) -> bool {
        matches!(self.open(), Ok(None))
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
            CallError::Refused(_, message) => server::refused(message),
            CallError::NotConnected(error) | CallError::NotHttp2(error) => self.unreachable(&error),
            CallError::Broken(error) => self.failed(error),
        }
    }
}
