//! Tests whole runs with a small gRPC server in this process. It confirms every change and sends its
//! event, except for one fault.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Response};
use tokio::net::{TcpListener, TcpStream};

use super::lanes::Kind;
use super::{KubernetesPlan, run};
use crate::report::Outcome;
use quoin_bench_kit::grpc_messages::{field, framed, number};

const DURATION: Duration = Duration::from_millis(300);

/// Something that the server does wrong once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// It never responds to a put.
    IgnorePut,
    /// It never responds to a compaction.
    IgnoreCompaction,
    /// It does not send an event.
    LoseEvent,
    /// It cancels a watch after it has confirmed it.
    CancelWatch,
    /// It confirms a watch only after the whole duration of the load.
    DelayWatch,
}

struct State {
    /// The fault, until it has happened.
    fault: Option<Fault>,
    revision: u64,
    /// The newest watch, which receives the events of all keys.
    watch: Option<SendStream<Bytes>>,
}

impl State {
    /// Whether the server has to make this fault now.
    fn fails(&mut self, fault: Fault) -> bool {
        self.fault.take_if(|planned| *planned == fault).is_some()
    }

    /// Confirms a watch, which then receives all events.
    fn add_watch(&mut self, mut watch: SendStream<Bytes>) -> Result<(), h2::Error> {
        let created = number(3, 1);
        watch.send_data(frame(&created), false)?;
        if self.fails(Fault::CancelWatch) {
            let cancelled = [number(4, 1), field(6, b"too slow")].concat();
            watch.send_data(frame(&cancelled), false)?;
        }
        self.watch = Some(watch);
        Ok(())
    }

    /// Changes a key, and sends the event; returns the revision of the change.
    fn change(&mut self) -> u64 {
        self.revision += 1;
        let is_lost = self.watch.is_some() && self.fails(Fault::LoseEvent);
        if let Some(watch) = self.watch.as_mut().filter(|_| !is_lost) {
            let key_value = number(3, self.revision);
            let event = field(11, &field(2, &key_value));
            // The client may have closed the watch.
            let _ = watch.send_data(frame(&event), false);
        }
        self.revision
    }
}

fn serve(fault: Option<Fault>) -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let state = Arc::new(Mutex::new(State {
        fault,
        revision: 1,
        watch: None,
    }));
    std::thread::spawn(move || {
        let runtime = crate::grpc::runtime().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::from_std(listener).unwrap();
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve_connection(socket, state.clone()));
            }
        });
    });
    address
}

async fn serve_connection(socket: TcpStream, state: Arc<Mutex<State>>) {
    socket.set_nodelay(true).unwrap();
    // The load tool first opens a connection only to see whether the server listens.
    let Ok(mut connection) = h2::server::handshake(socket).await else {
        return;
    };
    while let Some(Ok((request, response))) = connection.accept().await {
        tokio::spawn(respond(request, response, state.clone()));
    }
}

/// Responds to a call. An error means that the client has closed the connection or the stream.
async fn respond(
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    state: Arc<Mutex<State>>,
) -> Result<(), h2::Error> {
    let path = request.uri().path().to_string();
    let body = request.into_body();
    let headers = Response::builder()
        .header("content-type", "application/grpc")
        .body(())
        .unwrap();
    if path == "/etcdserverpb.Watch/Watch" {
        if state.lock().unwrap().fails(Fault::DelayWatch) {
            tokio::time::sleep(2 * DURATION).await;
        }
        let watch = response.send_response(headers, false)?;
        state.lock().unwrap().add_watch(watch)?;
        return read_all(body).await;
    }
    read_all(body).await?;
    let ignored = match path.as_str() {
        "/etcdserverpb.KV/Put" => Some(Fault::IgnorePut),
        "/etcdserverpb.KV/Compact" => Some(Fault::IgnoreCompaction),
        _ => None,
    };
    if ignored.is_some_and(|fault| state.lock().unwrap().fails(fault)) {
        return std::future::pending().await;
    }
    let message = match path.as_str() {
        "/etcdserverpb.KV/Txn" => {
            let revision = state.lock().unwrap().change();
            let (header, succeeded) = (number(3, revision), number(2, 1));
            [field(1, &header), succeeded].concat()
        }
        // All fields have their default values.
        _ => Vec::new(),
    };
    let mut stream = response.send_response(headers, false)?;
    stream.send_data(frame(&message), false)?;
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    stream.send_trailers(trailers)
}

/// Reads until the client has sent everything.
async fn read_all(mut body: RecvStream) -> Result<(), h2::Error> {
    while let Some(bytes) = body.data().await {
        let length = bytes?.len();
        body.flow_control().release_capacity(length)?;
    }
    Ok(())
}

fn frame(message: &[u8]) -> Bytes {
    framed(message).into()
}

fn plan(fault: Option<Fault>) -> KubernetesPlan {
    let mut plan = KubernetesPlan {
        objects: 200,
        nodes: 5,
        watches: 2,
        rate: 200.0,
        duration: DURATION,
        warmup: Duration::ZERO,
        compact_interval: Duration::from_millis(100),
        connections: 2,
        ..KubernetesPlan::new(serve(fault))
    };
    plan.options.timeout = Duration::from_secs(2);
    plan
}

/// Returns a run in which puts and updates were sent. A process that gets no core sends none.
fn load(fault: Option<Fault>) -> Outcome {
    let has_sent = |outcome: &Outcome, kind: Kind| {
        let calls = outcome.kinds.iter().find(|it| it.name == kind.name());
        calls.is_some_and(|calls| calls.throughput > 0.0 || calls.failed > 0)
    };
    (0..10)
        .map(|_| run(&plan(fault)).unwrap())
        .find(|outcome| has_sent(outcome, Kind::Event) && has_sent(outcome, Kind::Update))
        .expect("no run has sent its calls")
}

#[test]
fn the_time_to_open_the_watches_does_not_count() {
    let outcome = load(Some(Fault::DelayWatch));
    assert!(outcome.errors.is_empty(), "{:?}", outcome.errors);
}

#[test]
fn a_good_server_has_no_failures() {
    let outcome = load(None);
    assert!(outcome.errors.is_empty(), "{:?}", outcome.errors);
    assert!(outcome.requests > 0);
}

#[test]
fn a_call_without_a_response_times_out() {
    let outcome = load(Some(Fault::IgnorePut));
    assert_eq!(outcome.errors, [("timed out".to_string(), 1)]);
}

#[test]
fn a_compaction_without_a_response_does_not_stop_later_ones() {
    let mut plan = plan(Some(Fault::IgnoreCompaction));
    plan.duration = Duration::from_secs(2);
    plan.options.timeout = Duration::from_secs(1);
    let outcome = run(&plan).unwrap();
    assert_eq!(outcome.errors, [("timed out".to_string(), 1)]);
    let compact = outcome.kinds.iter().find(|kind| kind.name == "compact");
    // The first one has timed out, so any success came later.
    assert!(compact.unwrap().throughput > 0.0);
}

#[test]
fn a_lost_event_is_a_failure() {
    let outcome = load(Some(Fault::LoseEvent));
    let lost = "the event of a change did not arrive in time".to_string();
    assert_eq!(outcome.errors, [(lost, 1)]);
}

#[test]
fn a_cancelled_watch_is_a_failure() {
    // The first watch is cancelled; the events arrive on the last one.
    let outcome = load(Some(Fault::CancelWatch));
    let cancelled = "a watch was cancelled: too slow".to_string();
    assert_eq!(outcome.errors, [(cancelled, 1)]);
}
