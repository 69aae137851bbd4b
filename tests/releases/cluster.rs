//! Three members, each of which may run any version.

use crate::programs::Programs;
use crate::server::ports::free_address;
use crate::server::{Server, open_tcp, read_all};
use quoin::client::{BlockingClient, ClientOptions};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// The stores of a cluster contain the peer URLs, so these never change. No other test uses these
/// loopback addresses.
pub const PEERS: [&str; 3] = [
    "http://127.81.0.1:2380",
    "http://127.81.0.2:2380",
    "http://127.81.0.3:2380",
];
/// Only the test that listens here may use [`PEERS`], also among several processes.
const LOCK: &str = "127.81.0.4:2380";

/// The members have the data directories `m0`, `m1` and `m2`.
pub struct Cluster {
    /// `None` for a member that does not run.
    members: [Option<Server>; 3],
    /// The addresses for clients; they stay the same when a member restarts.
    pub addresses: [SocketAddr; 3],
    dir: PathBuf,
    /// The last field, so that the members end before it is released.
    _lock: TcpListener,
}

/// Repeats `attempt` until it succeeds.
pub fn eventually<T, E: std::fmt::Debug>(mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + Duration::from_secs(300);
    loop {
        match attempt() {
            Ok(result) => return result,
            Err(error) => assert!(Instant::now() < deadline, "still {error:?}"),
        }
        thread::sleep(Duration::from_millis(20));
    }
}

impl Cluster {
    /// Starts all members on the stores in `dir`, or on new ones, and waits until they serve.
    pub fn start(programs: &Programs, dir: &Path) -> Cluster {
        let mut cluster = Cluster {
            _lock: eventually(|| TcpListener::bind(LOCK)),
            members: [None, None, None],
            addresses: [(); 3].map(|()| free_address()),
            dir: dir.to_owned(),
        };
        let (dir, addresses) = (&cluster.dir, cluster.addresses);
        cluster.members = thread::scope(|scope| {
            let start = |n| scope.spawn(move || serve(programs, dir, n, addresses[n], "new"));
            let starting = [0, 1, 2].map(start);
            starting.map(|member| Some(member.join().expect("it starts")))
        });
        cluster
    }

    /// Returns a member, so that the caller can end it.
    pub fn take(&mut self, member: usize) -> Server {
        self.members[member].take().expect("it runs")
    }

    /// Starts a member that has ended, and waits until it serves.
    pub fn restart(&mut self, member: usize, programs: &Programs) {
        self.members[member] = Some(serve(
            programs,
            &self.dir,
            member,
            self.addresses[member],
            "new",
        ));
    }

    /// Removes a member that has ended, adds a new one with the same name and addresses, and starts
    /// today's server for it on an empty directory. The member `through` receives the calls.
    pub fn replace(&mut self, member: usize, through: usize) {
        let call =
            |name, body: Value| eventually(|| member_call(self.addresses[through], name, &body));
        let id_in = |response: Value| {
            let mut members = response["members"].as_array().expect("members").iter();
            let found = members.find(|it| it["peerURLs"][0] == PEERS[member]);
            found.map(|it| it["ID"].clone())
        };
        let old = id_in(call("list", json!({}))).expect("it is listed");
        assert_eq!(id_in(call("remove", json!({"ID": old}))), None);
        let new = id_in(call("add", json!({"peerURLs": [PEERS[member]]})));
        assert_ne!(new.expect("it is listed"), old);
        self.join(member, &Programs::today());
    }

    /// Starts a member that was added in place of one that has ended, on an empty directory.
    pub fn join(&mut self, member: usize, programs: &Programs) {
        std::fs::remove_dir_all(self.dir.join(format!("m{member}"))).expect("it has data");
        let address = self.addresses[member];
        self.members[member] = Some(serve(programs, &self.dir, member, address, "existing"));
    }

    /// Returns a client that uses only this member.
    pub fn client(&self, member: usize) -> BlockingClient {
        let address = self.addresses[member].to_string();
        BlockingClient::new([address], ClientOptions::default())
    }
}

/// Makes a call of the Cluster service over the gateway. The error is the whole response of a
/// cluster that is unavailable for now; any other refusal fails the test.
pub fn member_call(server: SocketAddr, name: &str, body: &Value) -> Result<Value, String> {
    let (mut stream, body) = (open_tcp(server), body.to_string());
    let length = body.len();
    let request = format!(
        "POST /v3/cluster/member/{name} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("it is sent");
    let response = String::from_utf8(read_all(&mut stream)).expect("text");
    if response.starts_with("HTTP/1.1 503 ") {
        return Err(response);
    }
    assert!(response.starts_with("HTTP/1.1 200 "), "{name}: {response}");
    let (_, body) = response.split_once("\r\n\r\n").expect("a body");
    Ok(serde_json::from_str(body).expect("JSON"))
}

fn serve(
    programs: &Programs,
    dir: &Path,
    member: usize,
    address: SocketAddr,
    state: &str,
) -> Server {
    let [m0, m1, m2] = PEERS;
    let flags = [
        &format!("--name=m{member}"),
        &format!("--listen-client-urls=http://{address}"),
        &format!("--advertise-client-urls=http://{address}"),
        &format!("--listen-peer-urls={}", PEERS[member]),
        &format!("--initial-advertise-peer-urls={}", PEERS[member]),
        &format!("--initial-cluster=m0={m0},m1={m1},m2={m2}"),
        &format!("--initial-cluster-state={state}"),
        crate::contents::LARGE_REQUESTS,
        crate::two_users::CHEAP_HASHES,
    ];
    programs.serve(&dir.join(format!("m{member}")), &flags)
}
