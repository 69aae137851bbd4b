//! The driver of the two Rust clients; see README.md. It runs on a thread of the test.

use crate::rust_state::{self, LONG_SECONDS, State};
use quoin::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, DeleteRangeRequest, Error,
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    Request, RequestOp, Response, TxnRequest,
};
use quoin::client::recipes::{BlockingRecipes, RecipeError};
use quoin::client::{
    BlockingClient, Client, ClientError, ClientOptions, ClientResponse, Security, TlsOptions,
};
use quoin_testkit::server::runtime;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The prefix of the marks for claims. No scenario writes there.
const NO_MARKS: &[u8] = b"no-marks/";

enum AnyClient {
    Blocking(BlockingClient, Arc<BlockingRecipes>),
    Asynchronous(Client),
    Closed,
}

/// Starts a driver; the result is its input and its output.
pub fn start(is_blocking: bool, arguments: &[String]) -> UnixStream {
    let endpoints = [&arguments[0]];
    let mut options = ClientOptions::default();
    options.deadline = Duration::from_secs(LONG_SECONDS.unsigned_abs());
    let security = match arguments {
        [_, user, password] => Security::default().with_user(user, password),
        [_, ca, cert, key] => {
            let tls = TlsOptions::default().ca_file(ca).identity_files(cert, key);
            Security::default().with_tls(tls).unwrap()
        }
        _ => Security::default(),
    };
    let client = if is_blocking {
        let recipes = BlockingRecipes::with_security(endpoints, options.clone(), &security);
        let client = BlockingClient::with_security(endpoints, options, &security);
        AnyClient::Blocking(client, Arc::new(recipes.unwrap()))
    } else {
        AnyClient::Asynchronous(Client::with_security(endpoints, options, &security))
    };
    let (near, far) = UnixStream::pair().unwrap();
    thread::spawn(move || {
        let reading = async { tokio::task::spawn_blocking(|| serve(client, far)).await };
        runtime().block_on(reading)
    });
    near
}

fn serve(mut client: AnyClient, stream: UnixStream) {
    let stream = Arc::new(stream);
    let mut state = Arc::<State>::default();
    (&*stream).write_all(b"ready\n").unwrap();
    for line in BufReader::new(&*stream).lines().map_while(Result::ok) {
        let call = Call::parse(&line, Arc::clone(&stream));
        let is_stateful = rust_state::VERBS.contains(&&*call.verb);
        match &client {
            _ if call.verb == "close" => {
                state = Arc::default();
                client = AnyClient::Closed;
                call.print("done");
            }
            AnyClient::Blocking(client, recipes) if is_stateful => {
                let (client, recipes) = (client.clone(), Arc::clone(recipes));
                let state = Arc::clone(&state);
                thread::spawn(move || {
                    call.report(state.call_blocking(&client, &recipes, call.stateful()));
                });
            }
            AnyClient::Asynchronous(client) if is_stateful => {
                let (client, state) = (client.clone(), Arc::clone(&state));
                tokio::spawn(async move {
                    let result = state.call(&client, call.stateful()).await;
                    call.report(result);
                });
            }
            AnyClient::Blocking(client, _) => {
                let client = client.with_deadline(call.deadline);
                thread::spawn(move || call.finish(client.request(&call.request())));
            }
            AnyClient::Asynchronous(client) => {
                let client = client.with_deadline(call.deadline);
                tokio::spawn(async move { call.finish(client.request(&call.request()).await) });
            }
            AnyClient::Closed => panic!("the client is closed: {line}"),
        }
    }
}

/// A line of the input, with all that its request borrows.
struct Call {
    name: String,
    deadline: Duration,
    verb: String,
    /// The first argument.
    key: Vec<u8>,
    /// The last argument.
    prefix: Vec<u8>,
    prefix_end: Vec<u8>,
    /// The last argument, if it is a number.
    number: i64,
    value: Vec<u8>,
    output: Arc<UnixStream>,
}

impl Call {
    fn parse(line: &str, output: Arc<UnixStream>) -> Call {
        let words = Vec::from_iter(line.split(' '));
        let last = words[words.len() - 1];
        let number = last.parse().unwrap_or(0);
        Call {
            name: words[0].into(),
            deadline: Duration::from_millis(words[1].parse().unwrap()),
            verb: words[2].into(),
            key: words.get(3).copied().unwrap_or_default().into(),
            prefix: last.into(),
            prefix_end: [last.as_bytes(), &[0xff]].concat(),
            number,
            value: vec![
                b'v';
                if words[2] == "put" {
                    number as usize
                } else {
                    0
                }
            ],
            output,
        }
    }

    fn request(&self) -> Request<'_> {
        let put = PutRequest::new(&self.key, &self.value);
        let list = RangeRequest::new(&self.prefix, &self.prefix_end);
        match &*self.verb {
            "put" => Request::Put(PutRequest {
                prev_kv: true,
                ..put
            }),
            "get" => Request::Range(RangeRequest::new(&self.key, b"")),
            "list" => Request::Range(list),
            "list-serializable" => Request::Range(RangeRequest {
                serializable: true,
                ..list
            }),
            "delete" => Request::DeleteRange(DeleteRangeRequest {
                prev_kv: true,
                ..DeleteRangeRequest::new(&self.prefix, &self.prefix_end)
            }),
            "txn" => Request::Txn(TxnRequest {
                success: vec![RequestOp::Put(put), RequestOp::Range(list)],
                ..TxnRequest::default()
            }),
            "add" => Request::Add(AddRequest::new(&self.key, self.number)),
            "add-up-to" => Request::Add(AddRequest::new(&self.key, 1).with_ceiling(self.number)),
            "append" => Request::Append(AppendRequest::new(&self.key, b"item")),
            "claim" => {
                let prefixes = ClaimPrefixes::new(&self.key, NO_MARKS);
                let limit = self.number.try_into().unwrap();
                Request::Claim(ClaimRequest::new(prefixes, limit, ClaimAction::Delete))
            }
            "grant" => Request::LeaseGrant(LeaseGrantRequest {
                ttl: self.number,
                id: 0,
            }),
            "renew" => Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: self.number }),
            "revoke" => Request::LeaseRevoke(LeaseRevokeRequest { id: self.number }),
            verb => panic!("no call is named {verb}"),
        }
    }

    fn stateful(&self) -> rust_state::Call<'_> {
        rust_state::Call {
            verb: &self.verb,
            key: &self.key,
            seconds: self.number,
            deadline: self.deadline,
        }
    }

    fn finish(&self, result: Result<ClientResponse<Response>, ClientError>) {
        let result = result.map(|response| self.describe(&response.body));
        self.report(result.map_err(RecipeError::from));
    }

    fn report(&self, result: Result<String, RecipeError>) {
        match result {
            Ok(text) => self.print(&text),
            Err(RecipeError::Client(error)) => {
                self.print(&format!("{}: {error}", word_for(&error)))
            }
            Err(error) => self.print(&format!("unknown: {error}")),
        }
    }

    fn describe(&self, response: &Response) -> String {
        match response {
            Response::Put(put) => match &put.prev_kv {
                Some(it) => format!("version={} previous={}", it.version + 1, it.value.len()),
                None => "version=1 previous=0".into(),
            },
            Response::Range(range) if self.verb == "get" => {
                format!("version={}", range.kvs.first().map_or(0, |it| it.version))
            }
            Response::Range(range) => format!("keys={}", range.kvs.len()),
            Response::DeleteRange(delete) => {
                let bytes: usize = delete.prev_kvs.iter().map(|it| it.value.len()).sum();
                format!("keys={} previous={bytes}", delete.deleted)
            }
            Response::Txn(txn) => self.describe(&txn.responses[1]),
            Response::Add(add) => format!("sum={}", add.sum),
            Response::OutOfBounds(_) => "out-of-bounds".into(),
            Response::Claim(claim) => format!("claimed={}", claim.kvs.len()),
            Response::LeaseGrant(granted) => format!("lease={}", granted.id),
            Response::LeaseKeepAlive(renewed) => format!("ttl={}", renewed.ttl),
            _ => "done".into(),
        }
    }

    fn print(&self, result: &str) {
        // One write, so that the lines of concurrent calls do not mix. The test may have ended.
        let _ = (&*self.output).write_all(format!("{} {result}\n", self.name).as_bytes());
    }
}

fn word_for(error: &ClientError) -> &'static str {
    match (error, error.root()) {
        (_, ClientError::Refused(Error::ResponseTooLarge)) => "not-kept",
        (
            ClientError::Refused(_) | ClientError::Denied(_) | ClientError::RefusedOther { .. },
            _,
        ) => "refused",
        (ClientError::NotSent { .. }, _) => "not-executed",
        _ => "unknown",
    }
}
