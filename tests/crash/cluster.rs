//! Several members as real processes: each serves reads and writes, members are killed in turn, and
//! nothing acknowledged is lost.

use crate::forwarders::Forwarders;
use crate::full_disk::SmallDisk;
use crate::namespaces::Namespaces;
use crate::pki::Files;
use crate::server::ports::free_address;
use crate::server::{Server, command, refused};
use crate::startup::assert_refused;
use quoin::api::{RangeRequest, WatchCreate};
use quoin::client::{BlockingClient, ClientError, ClientOptions, WatchMessage};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long a majority may take to elect a leader and to answer.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Repeats a call until the cluster has a leader.
#[track_caller]
pub fn retry<T>(call: impl Fn() -> Result<T, ClientError>) -> T {
    let since = Instant::now();
    loop {
        match call() {
            Ok(answer) => return answer,
            Err(error) => assert!(since.elapsed() < PATIENCE, "{error}"),
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until the members report what a test needs.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < PATIENCE, "never: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Sends an HTTP request. Returns the body of the response; `None` if the server does not answer.
pub fn ask(server: SocketAddr, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(server).ok()?;
    let timeout = Some(PATIENCE);
    stream.set_read_timeout(timeout).expect("a valid timeout");
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (_, body) = response.split_once("\r\n\r\n")?;
    Some(body.to_owned())
}

/// Returns the metrics of a server; `None` if it does not answer.
pub fn metrics(server: SocketAddr) -> Option<String> {
    let request = "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    ask(server, request)
}

/// Where a member listens, and where the others reach it.
pub struct Addresses {
    pub clients: SocketAddr,
    pub peers: SocketAddr,
    pub advertised: SocketAddr,
}

/// How the members reach each other.
enum Network {
    /// All members have the loopback address, and send everything through forwarders.
    Loopback(Forwarders),
    /// Each member has an address in a network namespace of its own.
    Namespaces(Namespaces),
}

/// The status that a member reports about itself.
#[derive(Debug, Clone, Copy)]
pub struct Status {
    pub member: u64,
    pub leader: u64,
    pub term: u64,
}

pub struct Cluster {
    /// Contains the data directories of all members.
    dir: tempfile::TempDir,
    pub addresses: Vec<Addresses>,
    network: Network,
    pub members: Vec<Option<Server>>,
    /// The members' ids; empty unless all members were started together.
    pub ids: Vec<u64>,
    /// More flags of each member.
    pub flags: &'static [&'static str],
    /// The certificates, if the members use TLS among themselves.
    certificates: Option<Files>,
    /// The disk of the first member, if it has its own.
    pub small_disk: Option<SmallDisk>,
}

impl Cluster {
    /// Chooses the addresses of a cluster on the loopback device.
    pub fn new(size: usize) -> Cluster {
        let (mut addresses, mut routes) = (Vec::new(), Vec::new());
        for _ in 0..size {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let (clients, peers) = (free_address(), free_address());
            addresses.push(Addresses {
                clients,
                peers,
                advertised: listener.local_addr().expect("it is bound"),
            });
            routes.push((listener, peers));
        }
        let network = Network::Loopback(Forwarders::new(routes));
        Cluster::with_network(addresses, network)
    }

    fn with_network(addresses: Vec<Addresses>, network: Network) -> Cluster {
        Cluster {
            dir: tempfile::tempdir().expect("a directory"),
            addresses,
            network,
            members: Vec::new(),
            ids: Vec::new(),
            flags: &[],
            certificates: None,
            small_disk: None,
        }
    }

    /// Starts a new cluster, and waits until all its members serve.
    pub fn start(size: usize) -> Cluster {
        Cluster::start_with(size, &[])
    }

    /// Like `start`, with more flags for each member.
    pub fn start_with(size: usize, flags: &'static [&'static str]) -> Cluster {
        let mut cluster = Cluster::new(size);
        cluster.flags = flags;
        cluster.start_all();
        cluster
    }

    /// Like `start_with`, but the first member has a disk of its own with `mib` MiB. Returns `None`
    /// if no such disk can be mounted here.
    pub fn start_on_small_disk(
        size: usize,
        flags: &'static [&'static str],
        mib: u32,
    ) -> Option<Cluster> {
        let mut cluster = Cluster::new(size);
        cluster.flags = flags;
        cluster.small_disk = Some(SmallDisk::mount(cluster.dir.path(), mib)?);
        cluster.start_all();
        Some(cluster)
    }

    /// Like `start`, with each member in a namespace of its own, and with mutual TLS between them
    /// if `secure`.
    pub fn start_in(namespaces: Namespaces, secure: bool) -> Cluster {
        let certificates = secure.then(|| {
            let files = Files::new();
            for (at, machine) in namespaces.machines.iter().enumerate() {
                let host = machine.address.to_string();
                let identity = files.authority.issue_with("member", &[&host], |_| {});
                files.write_identity(&at.to_string(), &identity);
            }
            files
        });
        let mut cluster = Cluster::new_in(namespaces);
        cluster.certificates = certificates;
        cluster.start_all();
        cluster
    }

    /// Like `new`, with each member in a namespace of its own.
    pub fn new_in(namespaces: Namespaces) -> Cluster {
        let addresses = namespaces.machines.iter().map(|machine| {
            let address = |port: u16| SocketAddr::from((machine.address, port));
            Addresses {
                clients: address(2379),
                peers: address(2380),
                advertised: address(2380),
            }
        });
        let addresses = addresses.collect();
        Cluster::with_network(addresses, Network::Namespaces(namespaces))
    }

    /// Starts all members, and waits until they serve.
    pub fn start_all(&mut self) {
        // No member serves before all run, so all are started at the same time.
        let members = 0..self.addresses.len();
        let starting: Vec<_> = members.map(|at| self.start_member(at)).collect();
        let started = starting.into_iter().map(JoinHandle::join);
        let members = started.map(|member| member.expect("it serves"));
        self.members = members.map(Some).collect();
        let ids = (0..self.members.len()).map(|at| self.status(at).expect("it runs").member);
        self.ids = ids.collect();
    }

    /// Starts a member; the thread ends when it serves.
    pub fn start_member(&self, at: usize) -> JoinHandle<Server> {
        let mut command = self.command(at);
        let machine = match &self.network {
            Network::Loopback(_) => None,
            Network::Namespaces(namespaces) => Some(Arc::clone(&namespaces.machines[at])),
        };
        thread::spawn(move || {
            if let Some(machine) = machine {
                machine.enter();
            }
            Server::start_as(&mut command)
        })
    }

    /// Returns the positions of the members that run.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(|at| self.members[*at].is_some())
    }

    pub fn kill(&mut self, at: usize) {
        self.members[at].take().expect("it runs").kill();
    }

    /// Starts a member again, and waits until it serves.
    pub fn restart(&mut self, at: usize) {
        let started = self.start_member(at).join();
        self.members[at] = Some(started.expect("it serves"));
    }

    /// Limits what each machine sends to `rate`, in the notation of `tc`. Returns whether it can.
    pub fn limit_links(&self, rate: &str) -> bool {
        let Network::Namespaces(namespaces) = &self.network else {
            panic!("this cluster has no namespaces");
        };
        let limit = format!(
            "tc qdisc add dev $(ip -o route show scope link | cut -d' ' -f3) root tbf rate {rate} \
             burst 16kb latency 100ms"
        );
        namespaces.machines.iter().all(|machine| {
            let run = || {
                machine.enter();
                Command::new("sh").args(["-c", &limit]).status()
            };
            let status = thread::scope(|scope| scope.spawn(run).join().expect("it ends"));
            status.is_ok_and(|status| status.success())
        })
    }

    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("m{at}"))
    }

    pub fn command(&self, at: usize) -> Command {
        let scheme = self.certificates.as_ref().map_or("http", |_| "https");
        let url = |address| format!("{scheme}://{address}");
        let members = self.addresses.iter().enumerate();
        let members = members.map(|(at, member)| format!("m{at}={}", url(member.advertised)));
        let members: Vec<String> = members.collect();
        let own = &self.addresses[at];
        let mut command = command(&self.data_dir(at));
        command.args(["--name", &format!("m{at}")]);
        command.args(["--listen-client-urls", &format!("http://{}", own.clients)]);
        command.args(["--listen-peer-urls", &url(own.peers)]);
        command.args(["--initial-advertise-peer-urls", &url(own.advertised)]);
        command.args(["--initial-cluster", &members.join(",")]);
        command.args(self.flags);
        if let Some(files) = &self.certificates {
            command.arg("--peer-trusted-ca-file").arg(files.path("ca"));
            command
                .arg("--peer-cert-file")
                .arg(files.path(&format!("{at}cert")));
            command
                .arg("--peer-key-file")
                .arg(files.path(&format!("{at}key")));
        }
        match &self.small_disk {
            Some(disk) if at == 0 => disk.enter(&command),
            _ => command,
        }
    }

    /// Returns the addresses for clients, beginning with that of one member.
    pub fn endpoints(&self, first: usize) -> Vec<String> {
        let addresses = self.addresses.iter();
        let mut endpoints: Vec<_> = addresses.map(|member| member.clients.to_string()).collect();
        endpoints.rotate_left(first);
        endpoints
    }

    pub fn client(&self, at: usize) -> BlockingClient {
        BlockingClient::new(&self.endpoints(at)[..1], ClientOptions::default())
    }

    /// Returns the metrics of a member; `None` if it does not answer.
    pub fn metrics(&self, at: usize) -> Option<String> {
        metrics(self.addresses[at].clients)
    }

    /// Returns whether a member reports that its disk is full.
    pub fn has_full_disk(&self, at: usize) -> bool {
        let is_full = |metrics: String| metrics.lines().any(|line| line == "quoin_disk_full 1");
        self.metrics(at).is_some_and(is_full)
    }

    /// Returns what a member reports; `None` if it does not answer.
    pub fn status(&self, at: usize) -> Option<Status> {
        let request = "POST /v3/maintenance/status HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
                       Content-Length: 2\r\n\r\n{}";
        let body = ask(self.addresses[at].clients, request)?;
        let body: serde_json::Value = serde_json::from_str(&body).expect("valid JSON");
        let number =
            |value: &serde_json::Value| value.as_str().map_or(0, |id| id.parse().unwrap_or(0));
        Some(Status {
            member: number(&body["header"]["member_id"]),
            leader: number(&body["leader"]),
            term: number(&body["header"]["raft_term"]),
        })
    }

    /// Sends a request to the JSON gateway of a member; `path` follows `/v3/`.
    pub fn post(&self, at: usize, path: &str, body: &serde_json::Value) -> serde_json::Value {
        let body = body.to_string();
        let head = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}", body.len());
        let response = ask(self.addresses[at].clients, &format!("{head}\r\n\r\n{body}"));
        serde_json::from_str(&response.unwrap_or_default()).unwrap_or_default()
    }

    /// Returns the position of a member that does not lead.
    pub fn follower(&self) -> usize {
        let leader = self.status(0).expect("it runs").leader;
        let follower = self.ids.iter().position(|id| *id != leader);
        follower.expect("there are several members")
    }

    /// For each pair of members, cuts the network from the first to the second, until the next call.
    pub fn cut(&self, pairs: &[(usize, usize)]) {
        match &self.network {
            Network::Loopback(forwarders) => {
                let ids = |(from, to): &(usize, usize)| (self.ids[*from], self.ids[*to]);
                forwarders.cut(pairs.iter().map(ids).collect());
            }
            Network::Namespaces(namespaces) => namespaces.cut(pairs),
        }
    }

    /// Cuts the network between a member and all others. Waits until that member has no leader, and
    /// the others have one.
    pub fn isolate(&self, alone: usize) {
        let others = (0..self.members.len()).filter(|other| *other != alone);
        let pairs = others.flat_map(|other| [(alone, other), (other, alone)]);
        self.cut(&pairs.collect::<Vec<_>>());
        let has_noticed = |at| {
            let leader = self.status(at).expect("it runs").leader;
            leader != self.ids[alone] && (leader == 0) == (at == alone)
        };
        wait_until("the members react", || {
            (0..self.members.len()).all(has_noticed)
        });
    }

    /// Writes a key on a member; retries while there is no leader.
    #[track_caller]
    pub fn put(&self, at: usize, key: &str, value: &str) {
        let client = self.client(at);
        retry(|| client.put(key, value));
    }

    /// Reads a key on a member; retries while there is no leader.
    #[track_caller]
    pub fn get(&self, at: usize, key: &str) -> Option<Vec<u8>> {
        let client = self.client(at);
        let answer = retry(|| client.get(key));
        answer.body.map(|pair| pair.value.to_vec())
    }
}

#[test]
fn a_majority_goes_on_whoever_is_killed() {
    let mut cluster = Cluster::start(3);
    for at in 0..3 {
        let name = format!("written on {at}");
        cluster.put(at, &name, "first");
        for other in 0..3 {
            let read = cluster.get(other, &name);
            assert_eq!(
                read.as_deref(),
                Some(&b"first"[..]),
                "{name}, read on {other}"
            );
        }
    }
    for killed in 0..3 {
        cluster.kill(killed);
        let running = [(killed + 1) % 3, (killed + 2) % 3];
        let key = format!("without {killed}");
        cluster.put(running[0], &key, "written");
        let read = cluster.get(running[1], &key);
        assert_eq!(read.as_deref(), Some(&b"written"[..]));
        cluster.restart(killed);
        let read = cluster.get(killed, &key);
        assert_eq!(read.as_deref(), Some(&b"written"[..]), "it has caught up");
    }
}

/// As in etcd, only the first start needs the flags that describe the cluster.
#[test]
fn a_member_starts_again_without_the_list_of_members_but_not_without_its_data() {
    let mut cluster = Cluster::start_with(3, &["--initial-cluster-token=blue"]);
    cluster.kill(2);
    // Only the others have this key, so the member must receive it from them.
    cluster.put(0, "key", "value");
    let mut again = command(&cluster.data_dir(2));
    let own = &cluster.addresses[2];
    again.args(["--name", "m2"]);
    again.args(["--listen-client-urls", &format!("http://{}", own.clients)]);
    again.args(["--listen-peer-urls", &format!("http://{}", own.peers)]);
    again.args(["--initial-cluster-state", "existing"]);
    cluster.members[2] = Some(Server::start_as(&mut again));
    assert_eq!(cluster.get(2, "key").as_deref(), Some(&b"value"[..]));

    cluster.kill(2);
    // As if its disk were not mounted.
    fs::remove_dir_all(cluster.data_dir(2)).expect("it is ours");
    let refusal = refused(&mut again);
    assert_refused(refusal, "'existing'", "The data directory holds no member");
}

#[test]
fn clients_leave_a_member_that_is_cut_off_from_the_others() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "old");
    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let lease = client.lease_grant(60).expect("it serves").body.id;
    let options = ClientOptions {
        // The client also checks at this interval whether the server of a watch has a leader.
        deadline: Duration::from_secs(2),
        ..ClientOptions::default()
    };
    let mut stream = BlockingClient::new(cluster.endpoints(0), options).watch_stream();
    stream.watch(&WatchCreate {
        key: b"key",
        ..WatchCreate::default()
    });
    let created = stream.next(PATIENCE).expect("it serves");
    assert!(
        matches!(created, Some(WatchMessage::Created { .. })),
        "{created:?}"
    );
    cluster.isolate(0);
    client.put("key", "value").expect("the others serve writes");
    let changed = stream.next(PATIENCE).expect("the others serve watches");
    assert!(
        matches!(changed, Some(WatchMessage::Events { .. })),
        "{changed:?}"
    );

    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let read = client.get("key").expect("the others serve reads");
    assert!(read.body.is_some_and(|pair| pair.value == b"value"));

    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let renewed = client
        .lease_keep_alive(lease)
        .expect("the others renew leases");
    assert!(renewed.body.ttl > 0, "the lease lives");
}

#[test]
fn a_lease_is_kept_alive_while_the_member_of_its_client_is_cut_off() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    let follower = cluster.follower();
    let client = BlockingClient::new(cluster.endpoints(follower), ClientOptions::default());
    let lease = client.lease_grant(6).expect("it serves").body.id;
    let keeper = client.keep_lease(lease).expect("the lease lives");
    cluster.isolate(follower);
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(8) {
        // The member answers this serializable read, but not the renewals.
        let read = RangeRequest {
            key: b"key",
            serializable: true,
            ..RangeRequest::default()
        };
        client.range(read).expect("every member serves it");
        let lost = keeper.lost(Duration::from_millis(100));
        assert!(lost.is_none(), "{lost:?}");
    }
}

#[test]
fn a_client_of_a_follower_changes_to_the_leader() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    let follower = cluster.follower();
    let client = BlockingClient::new(cluster.endpoints(follower), ClientOptions::default());
    // If a write takes too long just when the client changes, the client tries again a minute later.
    let patience = PATIENCE + Duration::from_secs(60);
    let since = Instant::now();
    loop {
        let put = client.put("key", "value").expect("it serves");
        let leader = cluster.status(follower).expect("it runs").leader;
        if put.header.member_id == leader {
            return;
        }
        assert!(since.elapsed() < patience, "it stays with the follower");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_broken_connection_is_opened_once_again() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "before");
    let Network::Loopback(forwarders) = &cluster.network else {
        panic!("this cluster has forwarders");
    };
    let before = forwarders.accepted();
    forwarders.disconnect();
    thread::sleep(Duration::from_secs(3));
    // Each member opens its connections to both others again, and each receiver opens another one to
    // check whether the sender still runs: up to 24 in all, and a few more if an attempt fails.
    let opened = forwarders.accepted() - before;
    assert!((1..80).contains(&opened), "{opened} connections");
    cluster.put(1, "key", "after");
}
