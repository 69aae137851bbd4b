//! Clusters whose members are real processes.
//!
//! [`Cluster::start`] is the usual way. For anything else, choose the addresses with a constructor,
//! apply the methods that take `self`, and end with [`Cluster::started`]. A member is known by its
//! position `at`; its name and its data directory are `m0`, `m1` and so on.

mod membership;

use crate::forwarders::Forwarders;
use crate::namespaces::Namespaces;
use crate::pki::Files;
use crate::programs::quoin;
use crate::server::{self, ask, metrics};
use crate::{Process, Server, free_address, retry, two_users, wait_for, wait_until};
use quoin_client::BlockingClient;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Where a member listens, and where the others reach it.
#[derive(Debug, Clone, Copy)]
pub struct Addresses {
    /// Where it listens for clients.
    pub clients: SocketAddr,
    /// Where it listens for the other members.
    pub peers: SocketAddr,
    /// Where the other members connect to.
    pub advertised: SocketAddr,
}

/// How the members reach each other.
enum Network {
    /// Nothing is between the members, so nothing can be cut.
    Direct,
    /// All members have the loopback address, and send everything through forwarders.
    Forwarded(Forwarders),
    /// Each member has an address in a network namespace of its own.
    Namespaces(Namespaces),
}

/// The status that a member reports about itself.
#[derive(Debug, Clone, Copy)]
pub struct Status {
    /// Its own id.
    pub member: u64,
    /// The id of its leader; 0 if it has none.
    pub leader: u64,
    /// Its Raft term.
    pub term: u64,
}

/// Changes the command of the member at a position.
type EditCommand = Box<dyn Fn(usize, &mut Command) + Send + Sync>;

/// The members are killed when this value is dropped.
pub struct Cluster {
    /// The members up to the last one that was ever started; `None` for one that does not run.
    pub members: Vec<Option<Server>>,
    /// The ids of these members; 0 for one that is not known.
    pub ids: Vec<u64>,
    /// The addresses of each member; they stay the same when it restarts.
    pub addresses: Vec<Addresses>,
    /// The program with which each member starts next; at first today's quoin.
    pub programs: Vec<PathBuf>,
    /// The scheme of the peer URLs.
    pub peer_scheme: &'static str,
    flags: Vec<String>,
    edits: Vec<EditCommand>,
    /// Whether the members receive the [`Cluster::bootstrap_flags`].
    lists_members: bool,
    /// A token of `root`, if the cluster has users.
    token: Option<String>,
    network: Network,
    dir: PathBuf,
    /// After `members`, so that it is removed after they have ended.
    _temporary: TempDir,
}

/// Creates a cluster.
impl Cluster {
    /// Starts a new cluster, and waits until all its members serve.
    pub fn start(size: usize) -> Cluster {
        Cluster::new(size).started()
    }

    /// Like `start`, with more flags for each member.
    pub fn start_with(size: usize, flags: &[&str]) -> Cluster {
        Cluster::new(size).with_flags(flags).started()
    }

    /// Like `start`, with the users of [`two_users`]. The cluster's own requests to the JSON gateway
    /// are made as `root`; its clients have not logged in.
    pub fn start_with_users(size: usize) -> Cluster {
        let mut cluster = Cluster::start_with(size, &[two_users::CHEAP_HASHES]);
        let first = cluster.addresses[0].clients;
        two_users::enable(first);
        cluster.token = Some(two_users::log_in(first, "root"));
        cluster
    }

    /// Chooses free ports on the loopback device, with forwarders between the members.
    pub fn new(size: usize) -> Cluster {
        let (mut cluster, mut routes) = (Cluster::direct(size), Vec::new());
        for member in &mut cluster.addresses {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            member.advertised = listener.local_addr().expect("it is bound");
            routes.push((listener, member.peers));
        }
        cluster.network = Network::Forwarded(Forwarders::new(routes));
        cluster
    }

    /// Like `new`, without forwarders, which cannot carry TLS. The network cannot be cut.
    pub fn direct(size: usize) -> Cluster {
        Cluster::with_peer_addresses((0..size).map(|_| free_address()))
    }

    /// Like `direct`, for members that must have these addresses for each other.
    pub fn with_peer_addresses(peers: impl IntoIterator<Item = SocketAddr>) -> Cluster {
        let addresses = peers.into_iter().map(|peers| (free_address(), peers));
        Cluster::with_network(addresses.collect(), Network::Direct)
    }

    /// Like `new`, with each member in a namespace of its own.
    pub fn new_in(namespaces: Namespaces) -> Cluster {
        let hosts = namespaces.machines.iter().map(|machine| machine.address);
        let addresses = hosts.map(|host| ((host, 2379).into(), (host, 2380).into()));
        Cluster::with_network(addresses.collect(), Network::Namespaces(namespaces))
    }

    fn with_network(addresses: Vec<(SocketAddr, SocketAddr)>, network: Network) -> Cluster {
        let dir = tempfile::tempdir().expect("a directory");
        let member = |&(clients, peers): &_| Addresses {
            clients,
            peers,
            advertised: peers,
        };
        Cluster {
            members: Vec::new(),
            ids: Vec::new(),
            addresses: addresses.iter().map(member).collect(),
            programs: vec![quoin(); addresses.len()],
            peer_scheme: "http",
            flags: Vec::new(),
            edits: Vec::new(),
            lists_members: true,
            token: None,
            network,
            dir: dir.path().to_owned(),
            _temporary: dir,
        }
    }

    /// Gives each member more flags.
    pub fn with_flags(mut self, flags: &[&str]) -> Cluster {
        self.set_flags(flags);
        self
    }

    /// Lets `edit` change the command of a member at each start: for example its own flags, its
    /// environment or its working directory.
    pub fn with_commands(
        mut self,
        edit: impl Fn(usize, &mut Command) + Send + Sync + 'static,
    ) -> Cluster {
        self.edits.push(Box::new(edit));
        self
    }

    /// Gives each member a certificate for mutual TLS with the others.
    pub fn with_peer_tls(mut self) -> Cluster {
        let is_forwarded = matches!(self.network, Network::Forwarded(_));
        assert!(
            !is_forwarded,
            "forwarders cannot carry TLS: use Cluster::direct"
        );
        let files = Files::new();
        for (at, member) in self.addresses.iter().enumerate() {
            let host = member.advertised.ip().to_string();
            let identity = files.authority.issue_with("member", &[&host], |_| {});
            files.write_identity(&at.to_string(), &identity);
        }
        self.peer_scheme = "https";
        self.with_commands(move |at, command| {
            let own = |name: &str| files.path(&format!("{at}{name}"));
            command.arg("--peer-trusted-ca-file").arg(files.path("ca"));
            command.arg("--peer-cert-file").arg(own("cert"));
            command.arg("--peer-key-file").arg(own("key"));
        })
    }

    /// Keeps the data directories in `dir`, instead of a temporary directory.
    pub fn in_dir(mut self, dir: &Path) -> Cluster {
        self.dir = dir.to_owned();
        self
    }

    /// Leaves out the [`Cluster::bootstrap_flags`], for data directories that list the members.
    pub fn without_bootstrap_flags(mut self) -> Cluster {
        self.lists_members = false;
        self
    }

    /// Starts all members, and waits until they serve.
    pub fn started(mut self) -> Cluster {
        self.start_all();
        self
    }
}

/// Starts and ends members.
impl Cluster {
    /// Replaces the additional flags, for the members that start from now on.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Returns the directory that contains the data directories.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the data directory of a member.
    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.join(format!("m{at}"))
    }

    /// Returns the URL at which the others reach a member.
    pub fn peer_url(&self, at: usize) -> String {
        format!("{}://{}", self.peer_scheme, self.addresses[at].advertised)
    }

    /// Returns the flags that only the first start of a member needs, or its `snapshot restore`.
    pub fn bootstrap_flags(&self, at: usize) -> [String; 2] {
        let member = |at| format!("m{at}={}", self.peer_url(at));
        let members: Vec<String> = (0..self.addresses.len()).map(member).collect();
        [
            format!("--initial-advertise-peer-urls={}", self.peer_url(at)),
            format!("--initial-cluster={}", members.join(",")),
        ]
    }

    /// Returns the command of a member. A flag that the caller adds overrides an earlier one.
    pub fn command(&self, at: usize) -> Command {
        let (program, dir, own) = (&self.programs[at], self.data_dir(at), self.addresses[at]);
        // Old releases may not run in the sandbox.
        let mut command = if *program == quoin() {
            server::command(&dir)
        } else {
            server::unconfined_command_of(program, &dir)
        };
        command.args([
            format!("--name=m{at}"),
            format!("--listen-client-urls=http://{}", own.clients),
            format!("--advertise-client-urls=http://{}", own.clients),
            format!("--listen-peer-urls={}://{}", self.peer_scheme, own.peers),
        ]);
        if self.lists_members {
            command.args(self.bootstrap_flags(at));
        }
        command.args(&self.flags);
        self.edits.iter().for_each(|edit| edit(at, &mut command));
        command
    }

    /// Starts a member that may never serve, and leaves it to the caller.
    pub fn spawn(&self, at: usize) -> Process {
        self.spawn_as(at, &mut self.command(at))
    }

    /// Like `spawn`, with another command.
    pub fn spawn_as(&self, at: usize, command: &mut Command) -> Process {
        match &self.network {
            Network::Namespaces(namespaces) => {
                namespaces.machines[at].run(|| Process::start(command))
            }
            _ => Process::start(command),
        }
    }

    /// Waits until a spawned member serves, and puts it into `members`.
    #[track_caller]
    pub fn wait_until_serves(&mut self, at: usize, process: Process) {
        self.grow(at + 1);
        self.members[at] = Some(Server::ready(process));
        // A member with users reports nothing to an anonymous client.
        if let Some(status) = self.status(at).filter(|status| status.member != 0) {
            self.ids[at] = status.member;
        }
    }

    /// Lengthens `members` and `ids` to at least `size`.
    fn grow(&mut self, size: usize) {
        self.members
            .resize_with(size.max(self.members.len()), || None);
        self.ids.resize(size.max(self.ids.len()), 0);
    }

    /// Starts these members at the same time, because none may serve alone. Waits until they serve.
    #[track_caller]
    pub fn start_members(&mut self, members: impl IntoIterator<Item = usize>) {
        let spawned = members.into_iter().map(|at| (at, self.spawn(at)));
        for (at, process) in spawned.collect::<Vec<_>>() {
            self.wait_until_serves(at, process);
        }
    }

    /// Starts all members, and waits until they serve.
    #[track_caller]
    pub fn start_all(&mut self) {
        self.start_members(0..self.addresses.len());
    }

    /// Starts a member, and waits until it serves.
    #[track_caller]
    pub fn restart(&mut self, at: usize) {
        self.start_members([at]);
    }

    /// Like `restart`, with another command.
    #[track_caller]
    pub fn restart_as(&mut self, at: usize, command: &mut Command) {
        self.wait_until_serves(at, self.spawn_as(at, command));
    }

    /// Returns the positions of the members that run.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(|at| self.members[*at].is_some())
    }

    /// Returns a member that runs, for example to freeze it or to read its log.
    #[track_caller]
    pub fn member(&self, at: usize) -> &Server {
        self.members[at].as_ref().expect("the member runs")
    }

    /// Takes a member that runs out of `members`, so that the caller can end it.
    #[track_caller]
    pub fn take(&mut self, at: usize) -> Server {
        self.members[at].take().expect("the member runs")
    }

    /// Ends a member with SIGKILL.
    #[track_caller]
    pub fn kill(&mut self, at: usize) {
        self.take(at).kill();
    }

    /// Ends a member with SIGTERM; it must end without an error.
    #[track_caller]
    pub fn stop(&mut self, at: usize) {
        self.take(at).stop();
    }
}

/// Sends requests to the members.
impl Cluster {
    /// Returns the addresses for clients, beginning with that of one member.
    pub fn endpoints(&self, first: usize) -> Vec<String> {
        let addresses = self.addresses.iter();
        let mut endpoints: Vec<_> = addresses.map(|member| member.clients.to_string()).collect();
        endpoints.rotate_left(first);
        endpoints
    }

    /// Returns a client that uses only this member.
    pub fn client(&self, at: usize) -> BlockingClient {
        server::client([self.addresses[at].clients.to_string()])
    }

    /// Returns the metrics of a member; `None` if it does not answer.
    pub fn metrics(&self, at: usize) -> Option<String> {
        metrics(self.addresses[at].clients)
    }

    /// Returns whether a member answers, and its metrics have this line.
    pub fn shows(&self, at: usize, sample: &str) -> bool {
        let text = self.metrics(at).unwrap_or_default();
        text.lines().any(|line| line == sample)
    }

    /// Sends a request to the JSON gateway of a member; `path` follows `/v3/`. Returns null if the
    /// member does not answer.
    pub fn post(&self, at: usize, path: &str, body: &Value) -> Value {
        let body = body.to_string();
        let mut head = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}", body.len());
        if let Some(token) = &self.token {
            head += &format!("\r\nAuthorization: {token}");
        }
        let response = ask(self.addresses[at].clients, &format!("{head}\r\n\r\n{body}"));
        serde_json::from_str(&response.unwrap_or_default()).unwrap_or_default()
    }

    /// Returns what a member reports; `None` if it does not answer.
    pub fn status(&self, at: usize) -> Option<Status> {
        let body = self.post(at, "maintenance/status", &json!({}));
        let number = |value: &Value| value.as_str().map_or(0, |id| id.parse().unwrap_or(0));
        body.is_object().then(|| Status {
            member: number(&body["header"]["member_id"]),
            leader: number(&body["leader"]),
            term: number(&body["header"]["raft_term"]),
        })
    }

    /// Returns the position of the member that leads the newest term, as far as the members that run
    /// and are not frozen report it. That member may have just ended.
    pub fn known_leader(&self) -> Option<usize> {
        let awake = self.running().filter(|at| !self.member(*at).is_frozen());
        let statuses = awake.filter_map(|at| self.status(at));
        let leader = statuses.max_by_key(|it| (it.term, it.leader))?.leader;
        self.ids.iter().position(|id| *id == leader && leader != 0)
    }

    /// Waits until a member that runs and is not frozen leads, and returns its position.
    #[track_caller]
    pub fn leader(&self) -> usize {
        let is_awake = |at: &usize| self.members[*at].as_ref().is_some_and(|it| !it.is_frozen());
        wait_for("a leader", || self.known_leader().filter(is_awake))
    }

    /// Waits for a leader, and returns the position of another member that runs.
    #[track_caller]
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let follower = self.running().find(|at| *at != leader);
        follower.expect("several members run")
    }

    /// Transfers the leadership to a member, and waits until that member leads.
    #[track_caller]
    pub fn make_leader(&self, at: usize) {
        let target = json!({"targetID": self.ids[at].to_string()});
        wait_until("the member leads", || {
            self.post(self.leader(), "maintenance/transfer-leadership", &target);
            self.status(at).is_some_and(|it| it.leader == self.ids[at])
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

    /// Fails unless a member returns this value for a key.
    #[track_caller]
    pub fn assert_value(&self, at: usize, key: &str, value: &str) {
        assert_eq!(self.get(at, key), Some(value.into()), "{key} on m{at}");
    }
}

/// Disturbs the network between the members.
impl Cluster {
    /// Returns the forwarders of a cluster that [`Cluster::new`] has created.
    #[track_caller]
    pub fn forwarders(&self) -> &Forwarders {
        let Network::Forwarded(forwarders) = &self.network else {
            panic!("this cluster has no forwarders");
        };
        forwarders
    }

    /// For each pair of members, cuts the network from the first to the second, until the next call.
    pub fn cut(&self, pairs: &[(usize, usize)]) {
        let ids = |(from, to): &(usize, usize)| (self.ids[*from], self.ids[*to]);
        match &self.network {
            Network::Namespaces(namespaces) => namespaces.cut(pairs),
            _ => self.forwarders().cut(pairs.iter().map(ids).collect()),
        }
    }

    /// Cuts the network between a member and all others. Waits until that member has no leader, and
    /// the others have one.
    #[track_caller]
    pub fn isolate(&self, alone: usize) {
        let others = (0..self.members.len()).filter(|other| *other != alone);
        let pairs = others.flat_map(|other| [(alone, other), (other, alone)]);
        self.cut(&pairs.collect::<Vec<_>>());
        let has_noticed = |at| {
            let leader = self.status(at).expect("it runs").leader;
            leader != self.ids[alone] && (leader == 0) == (at == alone)
        };
        wait_until("the members react", || self.running().all(has_noticed));
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.cut(&[]);
    }

    /// Limits what each machine sends to `rate`, in the notation of `tc`. Returns whether it can.
    pub fn limit_links(&self, rate: &str) -> bool {
        let Network::Namespaces(namespaces) = &self.network else {
            panic!("this cluster has no namespaces");
        };
        let limit = format!(
            "tc qdisc replace dev $(ip -o route show scope link | cut -d' ' -f3) root tbf rate {rate} \
             burst 16kb latency 100ms"
        );
        namespaces.machines.iter().all(|machine| {
            let status = machine.run(|| Command::new("sh").args(["-c", &limit]).status());
            status.is_ok_and(|status| status.success())
        })
    }
}
