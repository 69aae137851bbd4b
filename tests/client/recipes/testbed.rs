//! A real server behind a proxy that disrupts connections: it cuts them, drops responses before a
//! cut, and delays requests, which may reach the server after their client has reconnected.
//!
//! The tests wait for states and count operations. Their pauses are inputs: the length of a fault or
//! of some work, or a TTL that has to pass. A pause of another length would not fail a test.

use crate::options;
use quoin::api::RangeRequest;
use quoin::client::Client;
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{Server, free_address, wait_until_async};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The TTL of a lease that must not run out. It is longer than a test may take, so a key that a
/// recipe leaves behind fails the test.
pub const LONG_TTL: i64 = 3600;

/// Runs a test with the TTL of a lease whose renewal or end it waits for.
pub fn with_short_ttl(test: impl Fn(i64)) {
    with_growing_limit(2_000, |limit| test(limit.as_secs() as i64));
}

pub struct Testbed {
    server: Option<Server>,
    upstream: SocketAddr,
    data: PathBuf,
    proxy: Arc<Proxy>,
    pub address: SocketAddr,
    _dir: tempfile::TempDir,
}

/// The current behaviour of the proxy.
#[derive(Default)]
struct Proxy {
    /// Responses are read from the server and dropped.
    hold_responses: AtomicBool,
    /// Delay of requests in milliseconds; they are forwarded even if their client has disconnected.
    request_delay_ms: AtomicU64,
    /// Requests that contain these bytes wait in the proxy.
    held_bytes: Mutex<Option<&'static [u8]>>,
    /// Whether a request has had to wait for that reason.
    has_held_request: AtomicBool,
    /// The next response that contains these bytes is lost with its connection.
    fatal_bytes: Mutex<Option<&'static [u8]>>,
    /// The clients' ends of the open connections.
    open: Mutex<BTreeMap<u64, TcpStream>>,
}

impl Testbed {
    pub fn new() -> Testbed {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data = dir.path().join("data");
        let upstream = free_address();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it has one");
        let proxy = Arc::new(Proxy::default());
        let accepting = proxy.clone();
        thread::spawn(move || {
            for (number, client) in (0u64..).zip(listener.incoming()) {
                let Ok(client) = client else { return };
                accepting.clone().serve(number, client, upstream);
            }
        });
        let mut testbed = Testbed {
            server: None,
            upstream,
            data,
            proxy,
            address,
            _dir: dir,
        };
        testbed.restart();
        testbed
    }

    /// Returns a client whose connections are disrupted.
    pub fn client(&self) -> Client {
        Client::new([self.address.to_string()], options())
    }

    /// Returns a client whose connections bypass the proxy.
    pub fn direct(&self) -> Client {
        Client::new([self.upstream.to_string()], options())
    }

    /// Returns the value of one of the server's metrics.
    pub fn metric(&self, sample: &str) -> u64 {
        self.server.as_ref().expect("it runs").metric(sample)
    }

    /// Kills the server, so that it cannot finish anything.
    pub fn kill(&mut self) {
        self.server.take().expect("it runs").kill();
    }

    /// Starts the server, always at the same address.
    pub fn restart(&mut self) {
        self.server = Some(Server::start_at(&self.data, self.upstream));
    }

    /// Cuts every connection through the proxy.
    pub fn cut(&self) {
        self.proxy.cut();
    }

    /// Delays requests through the proxy from now on.
    pub fn delay_requests(&self, milliseconds: u64) {
        let delay = &self.proxy.request_delay_ms;
        delay.store(milliseconds, Ordering::Relaxed);
    }

    /// Drops the responses from now on, or lets them pass again.
    pub fn hold_responses(&self, holds: bool) {
        self.proxy.hold_responses.store(holds, Ordering::Relaxed);
    }

    /// Cuts the connection of the next response that contains these bytes, instead of passing it on.
    pub fn lose_response(&self, bytes: &'static [u8]) {
        *self.proxy.fatal_bytes.lock().expect("no panic") = Some(bytes);
    }

    /// Holds back the requests that contain these bytes; `None` lets them pass.
    pub fn hold_requests(&self, bytes: Option<&'static [u8]>) {
        *self.proxy.held_bytes.lock().expect("no panic") = bytes;
    }

    /// Waits until the proxy holds back a request.
    pub async fn request_held(&self) {
        until(|| self.proxy.has_held_request.load(Ordering::Relaxed)).await;
    }

    /// Waits until exactly `count` keys begin with `name` and a slash.
    pub async fn wait_for_keys(&self, name: &str, count: i64) {
        let (client, key, end) = (self.direct(), format!("{name}/"), format!("{name}0"));
        let all = RangeRequest {
            count_only: true,
            ..RangeRequest::new(key.as_bytes(), end.as_bytes())
        };
        wait_until_async(&key, async || {
            client
                .range(all.clone())
                .await
                .expect("a server")
                .body
                .count
                == count
        })
        .await;
    }

    /// Disrupts connections until they have been cut `cuts` times, and then restarts the server.
    pub async fn disrupt(&mut self, seed: u64, cuts: u64) {
        self.disruption(seed).end_after(cuts).await;
        self.kill();
        self.restart();
    }

    /// Disrupts connections until the returned value is dropped.
    pub fn disruption(&self, seed: u64) -> Disruption {
        let (stop, cuts) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (proxy, stopped, counted) = (self.proxy.clone(), stop.clone(), cuts.clone());
        let thread = thread::spawn(move || proxy.disruption(seed, &stopped, &counted));
        Disruption {
            stop,
            cuts,
            thread: Some(thread),
        }
    }
}

/// See [`Testbed::disruption`].
pub struct Disruption {
    stop: Arc<AtomicBool>,
    cuts: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Disruption {
    /// Returns how often connections were cut so far.
    pub fn cuts(&self) -> u64 {
        self.cuts.load(Ordering::Relaxed)
    }

    /// Stops the disruption when connections have been cut at least `cuts` times.
    pub async fn end_after(mut self, cuts: u64) {
        until(|| self.cuts() >= cuts).await;
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it runs");
        thread.join().expect("no panic");
    }
}

impl Drop for Disruption {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Proxy {
    fn cut(&self) {
        for client in self.open.lock().expect("no panic").values() {
            let _ = client.shutdown(Shutdown::Both);
        }
    }

    fn disruption(&self, seed: u64, stop: &AtomicBool, cuts: &AtomicU64) {
        let mut rng = quoin_state::rng::Rng::new(seed);
        while !stop.load(Ordering::Relaxed) {
            // The pauses grow, so that the clients get something done in them on any machine.
            let longest = 60 * (1 + cuts.load(Ordering::Relaxed) / 20);
            thread::sleep(Duration::from_millis(10 + rng.below(longest)));
            self.hold_responses.store(rng.one_in(2), Ordering::Relaxed);
            let request_delay_ms = if rng.one_in(2) { 10 + rng.below(60) } else { 0 };
            self.request_delay_ms
                .store(request_delay_ms, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(rng.below(15)));
            self.cut();
            cuts.fetch_add(1, Ordering::Relaxed);
            self.hold_responses.store(false, Ordering::Relaxed);
            self.request_delay_ms.store(0, Ordering::Relaxed);
        }
    }

    fn serve(self: Arc<Self>, number: u64, client: TcpStream, upstream: SocketAddr) {
        let Ok(server) = TcpStream::connect(upstream) else {
            return;
        };
        let ends = [&client, &server].map(|end| {
            end.set_nodelay(true).expect("a socket");
            end.try_clone().expect("a descriptor")
        });
        let [client_too, server_too] = ends;
        let shown = client.try_clone().expect("a descriptor");
        let mut open = self.open.lock().expect("no panic");
        open.insert(number, shown);
        drop(open);
        let answers = self.clone();
        thread::spawn(move || {
            self.requests(client, server);
            self.open.lock().expect("no panic").remove(&number);
        });
        thread::spawn(move || answers.answers(server_too, client_too));
    }

    fn requests(&self, mut client: TcpStream, mut server: TcpStream) {
        let mut bytes = [0; 1 << 16];
        while let Ok(read) = client.read(&mut bytes) {
            let request_delay_ms = self.request_delay_ms.load(Ordering::Relaxed);
            if request_delay_ms > 0 {
                thread::sleep(Duration::from_millis(request_delay_ms));
            }
            while self.must_hold(&bytes[..read]) {
                self.has_held_request.store(true, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(5));
            }
            if read == 0 || server.write_all(&bytes[..read]).is_err() {
                break;
            }
        }
        // Only this direction is closed, so that the server still reads everything that was
        // written.
        let _ = server.shutdown(Shutdown::Write);
    }

    fn must_hold(&self, request: &[u8]) -> bool {
        let held = *self.held_bytes.lock().expect("no panic");
        held.is_some_and(|held| contains(request, held))
    }

    fn must_lose(&self, response: &[u8]) -> bool {
        let mut fatal = self.fatal_bytes.lock().expect("no panic");
        fatal.take_if(|fatal| contains(response, fatal)).is_some()
    }

    fn answers(&self, mut server: TcpStream, mut client: TcpStream) {
        let mut bytes = [0; 1 << 16];
        while let Ok(read) = server.read(&mut bytes) {
            if read == 0 || self.must_lose(&bytes[..read]) {
                break;
            }
            // The proxy reads the responses that it drops, because a server that cannot send them
            // would stop reading requests.
            if !self.hold_responses.load(Ordering::Relaxed) {
                let _ = client.write_all(&bytes[..read]);
            }
        }
        let _ = client.shutdown(Shutdown::Both);
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Waits until a condition holds.
pub async fn until(holds: impl Fn() -> bool) {
    wait_until_async("a state of the test", async || holds()).await;
}

/// Checks that a task goes on waiting. The pause only gives a faulty one the time to end.
pub async fn assert_waits<T>(task: &tokio::task::JoinHandle<T>) {
    sleep(100).await;
    assert!(!task.is_finished());
}

pub async fn sleep(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
