//! Makes the same call over gRPC, through the JSON gateway or in the native protocol. Tests write
//! each request once, in the gateway's JSON.

use crate::raw::{self, connect, framed, open, request};
use crate::server::{open_tcp, runtime};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::wire::{self, Decoded, Features, FrameDecoder, Login, Reply};
use quoin_etcd::Method;
use quoin_etcd::json::schema::{GATEWAY_CALLS, GatewayCall};
use quoin_testkit::in_time;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

pub const NO_USER: &str = "etcdserver: user name is empty";
pub const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
pub const DENIED: &str = "etcdserver: permission denied";

/// A response in the gateway's JSON, or the text of a refusal. A native response is `null`.
pub type Outcome = Result<Value, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Grpc,
    Json,
    Native,
}

impl Protocol {
    pub const ALL: [Protocol; 3] = [Protocol::Grpc, Protocol::Json, Protocol::Native];

    /// Returns the protocols that have a method.
    pub fn with(method: Method, body: &Value) -> impl Iterator<Item = Protocol> + use<> {
        let has = [
            true,
            gateway_call(method).is_some(),
            native_frame(method, body).is_some(),
        ];
        let all = Protocol::ALL.into_iter().zip(has);
        all.filter_map(|(protocol, has)| has.then_some(protocol))
    }
}

/// Encodes a key as the gateway expects it.
pub fn key(text: &str) -> String {
    STANDARD.encode(text)
}

fn gateway_call(method: Method) -> Option<&'static GatewayCall> {
    GATEWAY_CALLS.iter().find(|call| call.1 == method)
}

/// Returns the gRPC message for a request.
pub fn protobuf(method: Method, body: &Value) -> Vec<u8> {
    let call = gateway_call(match method {
        Method::RangeStream => Method::Range,
        method => method,
    });
    let fields = call.map(|call| call.2).unwrap_or_default();
    quoin_etcd::json::to_protobuf(fields, body.to_string().as_bytes()).expect("a valid request")
}

/// Returns the native frame for a request; `None` if that protocol lacks the method.
pub fn native_frame(method: Method, body: &Value) -> Option<Vec<u8>> {
    let (message, mut frame) = (protobuf(method, body), Vec::new());
    let encoded = match method {
        Method::RangeStream => return None,
        Method::Watch => {
            let request = quoin_etcd::watch::decode_watch(&message).expect("valid")?;
            wire::encode_watch(&request, 2, &mut frame)
        }
        _ => {
            let decoded = quoin_etcd::decode(method, &message).expect("valid")?;
            wire::encode_request(&decoded.request, 2, &mut frame)
        }
    };
    encoded.expect("a short request");
    Some(frame)
}

/// A server, and the token for calls to it.
#[derive(Debug, Clone)]
pub struct Caller {
    pub address: SocketAddr,
    pub token: Option<String>,
}

impl Caller {
    /// Returns a caller with the same token at another server.
    pub fn at(&self, address: SocketAddr) -> Caller {
        let token = self.token.clone();
        Caller { address, token }
    }

    /// Begins a call on a new connection.
    pub fn begin(&self, protocol: Protocol, method: Method, body: &Value) -> Call {
        match protocol {
            Protocol::Grpc => Call::Grpc(Box::new(GrpcCall::begin(self, method, body))),
            Protocol::Json => {
                let path = gateway_call(method).expect("the gateway has it").0;
                Call::Json(self.http(&format!("POST /v3{path}"), &body.to_string()).1)
            }
            Protocol::Native => {
                let frame = native_frame(method, body).expect("the protocol has it");
                Call::Native(self.native(&frame))
            }
        }
    }

    /// Returns the first response to a call. Repeats a call that an election has kept from running.
    pub fn call(&self, protocol: Protocol, method: Method, body: &Value) -> Outcome {
        let attempt = || self.begin(protocol, method, body).next();
        let met_election = |outcome: &Outcome| {
            let texts = ["etcdserver: no leader", "etcdserver: leader changed"];
            matches!(outcome, Err(text) if texts.contains(&text.as_str()))
        };
        let mut outcomes = std::iter::repeat_with(attempt).take(10);
        outcomes
            .find(|outcome| !met_election(outcome))
            .expect("a leader is elected")
    }

    /// Makes a call over gRPC, which must succeed.
    #[track_caller]
    pub fn expect(&self, method: Method, body: Value) -> Value {
        match self.call(Protocol::Grpc, method, &body) {
            Ok(response) => response,
            Err(text) => panic!("{method:?} {body}: {text}"),
        }
    }

    /// Checks that each protocol with this method refuses a call with this text, or serves it.
    #[track_caller]
    pub fn assert_outcome(&self, method: Method, body: &Value, refusal: Option<&str>) {
        for protocol in Protocol::with(method, body) {
            let outcome = self.call(protocol, method, body).err();
            assert_eq!(
                outcome.as_deref(),
                refusal,
                "{protocol:?} {method:?} {body}"
            );
        }
    }

    /// Sends an HTTP request; returns the status, and the connection at the start of the body.
    pub fn http(&self, method_and_path: &str, body: &str) -> (u16, BufReader<TcpStream>) {
        let token = self
            .token
            .iter()
            .map(|token| format!("Authorization: {token}\r\n"));
        let (token, length) = (token.collect::<String>(), body.len());
        // With HTTP/1.0 a stream has no chunks.
        let head = format!("{method_and_path} HTTP/1.0\r\n{token}Content-Length: {length}\r\n\r\n");
        let mut stream = open_tcp(self.address);
        stream.write_all((head + body).as_bytes()).expect("sent");
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(|line| line.expect("a head"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let status = head[0].split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.expect("a status"), reader)
    }

    /// Sends a frame after the login, without waiting for the reply to that.
    fn native(&self, frame: &[u8]) -> TcpStream {
        let mut bytes = wire::client_preamble().to_vec();
        if let Some(token) = &self.token {
            wire::encode_negotiate(Features::SUPPORTED, 1, &mut bytes);
            wire::encode_login(Login::Token(token.as_bytes()), 1, &mut bytes).expect("short");
        }
        let mut stream = open_tcp(self.address);
        stream.write_all(&[&bytes, frame].concat()).expect("sent");
        let mut preamble = [0; wire::SERVER_PREAMBLE_BYTES];
        stream.read_exact(&mut preamble).expect("a preamble");
        stream
    }
}

/// A call whose responses have yet to be read.
pub enum Call {
    Grpc(Box<GrpcCall>),
    Json(BufReader<TcpStream>),
    Native(TcpStream),
}

impl Call {
    /// Waits for the next response. A watch that is refused or cancelled counts as a refusal.
    pub fn next(&mut self) -> Outcome {
        let response = match self {
            Call::Grpc(call) => call.next()?,
            Call::Json(reader) => next_line(reader)?,
            Call::Native(stream) => next_frame(stream)?,
        };
        match response["cancel_reason"].as_str() {
            Some(reason) => Err(reason
                .rsplit(" desc = ")
                .next()
                .unwrap_or(reason)
                .to_owned()),
            None => Ok(response),
        }
    }
}

fn next_line(reader: &mut BufReader<TcpStream>) -> Outcome {
    let mut line = String::new();
    reader.read_line(&mut line).expect("a response");
    let body: Value = serde_json::from_str(&line).expect("JSON");
    match body.get("error").unwrap_or(&body)["message"].as_str() {
        Some(text) => Err(text.to_owned()),
        None => Ok(body.get("result").unwrap_or(&body).clone()),
    }
}

/// Skips the replies to the negotiation and the login, so that the request itself has to be refused after a failed one.
fn next_frame(stream: &mut TcpStream) -> Outcome {
    let (decoder, mut bytes) = (FrameDecoder::replies(1 << 20), Vec::new());
    loop {
        match decoder.decode(&bytes).expect("a frame") {
            Decoded::NeedMore { total } => {
                let start = bytes.len();
                bytes.resize(total, 0);
                stream.read_exact(&mut bytes[start..]).expect("a reply");
            }
            Decoded::Frame { frame, .. } if frame.id != 1 => {
                return match wire::decode_reply(&frame).expect("a reply").1 {
                    Reply::Refused(refusal) => Err(refusal.message.to_owned()),
                    Reply::WatchCreated { reason, .. } | Reply::WatchCancelled { reason, .. }
                        if !reason.is_empty() =>
                    {
                        Err(reason.to_owned())
                    }
                    _ => Ok(Value::Null),
                };
            }
            _ => bytes.clear(),
        }
    }
}

/// A gRPC call. Its connection runs only while the test waits for a response.
pub struct GrpcCall {
    runtime: tokio::runtime::Runtime,
    method: Method,
    call: raw::Call,
}

impl GrpcCall {
    fn begin(caller: &Caller, method: Method, body: &Value) -> GrpcCall {
        let runtime = runtime();
        let mut call = runtime.block_on(async {
            let mut request = request(&method.path());
            if let Some(token) = &caller.token {
                request = request.header("token", token);
            }
            open(&connect(caller.address).await.0, request).await
        });
        let message = framed(&protobuf(method, body));
        let sent = if method.client_streaming() {
            call.send(message)
        } else {
            call.send_last(message)
        };
        sent.expect("the stream is open");
        GrpcCall {
            runtime,
            method,
            call,
        }
    }

    fn next(&mut self) -> Outcome {
        let receiving = receive(&mut self.call);
        let message = self.runtime.block_on(in_time("a response", receiving))?;
        let Some(call) = gateway_call(self.method) else {
            return Ok(json!({}));
        };
        let mut text = String::new();
        quoin_etcd::json::put_json(&mut text, call.3, &message).expect("a valid response");
        Ok(serde_json::from_str(&text).expect("JSON"))
    }
}

/// Returns the next message of a response, or the text with which the call has ended.
async fn receive(call: &mut raw::Call) -> Result<Vec<u8>, String> {
    if let Some(message) = call.next_message().await.expect("a response") {
        return Ok(message);
    }
    let end = call.finish().await.expect("the end");
    Err(end.message.expect("a status"))
}
