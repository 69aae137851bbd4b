//! A well-behaved client: it puts and gets all the time, and also opens new connections.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use super::Result;
use crate::grpc;
use crate::grpc_messages::{PUT, RANGE, get, put};

/// The key that the neighbour writes and reads.
const KEY: &[u8] = b"neighbour";

/// How long each call of the neighbour took. There is at least one put and one get.
#[derive(Debug)]
pub struct Times {
    /// The time of each put.
    pub puts: Vec<Duration>,
    /// The time of each get.
    pub gets: Vec<Duration>,
    /// Empty unless the neighbour lists keys.
    pub lists: Vec<Duration>,
}

/// How the neighbour reaches the server.
#[derive(Clone, Copy)]
struct Access<'t> {
    address: SocketAddr,
    token: Option<&'t str>,
}

impl Access<'_> {
    /// Makes a call that must succeed.
    async fn call(self, client: &grpc::Client, path: &str, message: Vec<u8>) -> Result<()> {
        let request = match self.token {
            Some(token) => grpc::request(path).header("token", token),
            None => grpc::request(path),
        };
        let mut call = grpc::send(client, request, message).await?;
        call.finish().await?.ok()?;
        Ok(())
    }
}

/// Runs `act` while the neighbour uses the server; each of the neighbour's calls must succeed. `list`
/// is the message of a range that it also reads. `act` receives the counter of the puts.
pub fn beside(
    server: SocketAddr,
    list: Option<Vec<u8>>,
    act: impl FnOnce(&AtomicUsize) -> Result<()>,
) -> Result<Times> {
    beside_with_token(server, None, list, act)
}

/// Like [`beside`]; the neighbour's calls have this token.
pub fn beside_with_token(
    server: SocketAddr,
    token: Option<&str>,
    list: Option<Vec<u8>>,
    act: impl FnOnce(&AtomicUsize) -> Result<()>,
) -> Result<Times> {
    let server = Access {
        address: server,
        token,
    };
    let ended = AtomicBool::new(false);
    let puts = AtomicUsize::new(0);
    thread::scope(|scope| {
        let neighbour = scope.spawn(|| {
            let times = grpc::run(use_server(server, list, &ended, &puts));
            // After an error, `act` must not wait for further puts.
            puts.store(usize::MAX, Relaxed);
            times
        });
        // The neighbour must end even if an assertion of a test fails.
        let acted = catch_unwind(AssertUnwindSafe(|| act(&puts)));
        ended.store(true, Relaxed);
        let acted = acted.unwrap_or_else(|panic| resume_unwind(panic));
        let times = neighbour.join().map_err(|_| "the neighbour panicked")?;
        let times = times.map_err(|error| format!("the neighbour: {error}"))?;
        acted.map(|()| times)
    })
}

async fn use_server(
    server: Access<'_>,
    list: Option<Vec<u8>>,
    ended: &AtomicBool,
    puts: &AtomicUsize,
) -> Result<Times> {
    let reads = AtomicUsize::new(0);
    let lists = async {
        match list {
            Some(list) => repeat(server, RANGE, list, ended, &reads).await,
            None => Ok(Vec::new()),
        }
    };
    let (puts, gets, lists, ()) = tokio::try_join!(
        repeat(server, PUT, put(KEY, b"v"), ended, puts),
        repeat(server, RANGE, get(KEY), ended, &reads),
        lists,
        reconnect(server, ended),
    )?;
    Ok(Times { puts, gets, lists })
}

/// Makes calls one after the other until the end, and counts them in `served`.
async fn repeat(
    server: Access<'_>,
    path: &str,
    message: Vec<u8>,
    ended: &AtomicBool,
    served: &AtomicUsize,
) -> Result<Vec<Duration>> {
    let client = grpc::connect(server.address).await?;
    let mut times = Vec::new();
    while times.is_empty() || !ended.load(Relaxed) {
        let began = Instant::now();
        server.call(&client, path, message.clone()).await?;
        times.push(began.elapsed());
        served.fetch_add(1, Relaxed);
        // A normal client, not a flood.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(times)
}

/// Reads on a new connection again and again until the end.
async fn reconnect(server: Access<'_>, ended: &AtomicBool) -> Result<()> {
    while !ended.load(Relaxed) {
        let client = grpc::connect(server.address).await?;
        server.call(&client, RANGE, get(KEY)).await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
