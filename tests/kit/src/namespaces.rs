//! A network between members that each have a network namespace, and so an address of their own,
//! behind a bridge that can lose packets. Connections through a partition stay open and silent, as
//! when a switch fails.
//!
//! The namespaces have no names, and nothing outside them changes. The kernel removes them with all
//! that they contain as soon as no thread and no process uses them, however the test ends.

use crate::process::run;
use rustix::thread::{
    CpuSet, LinkNameSpaceType, move_into_link_name_space, sched_getaffinity, sched_setaffinity,
};
use std::fs::File;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

/// Drops packets whose source and destination are in the set `cut`.
const RULES: &str = "table bridge partitions {
    set cut { type ipv4_addr . ipv4_addr; }
    chain forward {
        type filter hook forward priority 0;
        ip saddr . ip daddr @cut drop;
    }
}";

/// What a member has instead of a machine.
pub struct Machine {
    /// Its address on the bridge.
    pub address: Ipv4Addr,
    namespace: File,
    /// One core. Servers do not see which cores are in use in other namespaces, and would all begin
    /// with the first.
    core: CpuSet,
}

/// The namespaces of the members, and the bridge between them.
pub struct Namespaces {
    /// One machine for each member.
    pub machines: Vec<Arc<Machine>>,
}

/// Makes a network namespace, which lives at least as long as the file.
fn new_namespace() -> File {
    let mut inside = Command::new("unshare")
        .args(["--net", "sh", "-c", "echo; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("unshare runs");
    let said = inside.stdout.as_mut().expect("it is piped");
    said.read_exact(&mut [0]).expect("the shell runs inside");
    let namespace = File::open(format!("/proc/{}/ns/net", inside.id()));
    // This closes the standard input of `cat`, which then ends.
    inside.wait().expect("the process is ours");
    namespace.expect("the process has a namespace")
}

/// Moves the calling thread into a namespace.
fn enter(namespace: &File) {
    let kind = Some(LinkNameSpaceType::Network);
    move_into_link_name_space(namespace.as_fd(), kind).expect("root may enter it");
}

impl Machine {
    /// Connects a new namespace to the bridge in the namespace of this thread.
    fn new(at: usize, address: Ipv4Addr) -> Machine {
        let allowed = sched_getaffinity(None).expect("every thread has cores");
        let cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        let mut core = CpuSet::new();
        core.set(cores.cycle().nth(at).expect("every thread has cores"));
        let namespace = new_namespace();
        let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd());
        run(&format!(
            "ip link add m{at} type veth peer name eth0 netns {path}
             ip link set m{at} master members up
             nsenter --net={path} sh -ec '
                 ip link set lo up
                 ip address add {address}/24 dev eth0
                 ip link set eth0 up'"
        ));
        Machine {
            address,
            namespace,
            core,
        }
    }

    /// Moves the calling thread to this machine; the processes that it starts run there, too.
    pub fn enter(&self) {
        enter(&self.namespace);
        sched_setaffinity(None, &self.core).expect("the core is allowed");
    }

    /// Runs `work` on a thread on this machine, and returns its result.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            self.enter();
            work()
        };
        thread::scope(|scope| scope.spawn(inside).join().expect("no panic"))
    }
}

impl Namespaces {
    /// Connects new machines to each other and to the calling thread. From now on, this thread and
    /// all threads and processes that it starts reach these machines and nothing else. Each test has
    /// a thread of its own, so other tests are not affected.
    ///
    /// If there is no permission or a program is missing, reports a skip and returns `None`.
    pub fn connect(size: usize) -> Option<Namespaces> {
        let needed = "ip link set lo up && nft list ruleset";
        let tried = Command::new("unshare")
            .args(["--net", "sh", "-c", needed])
            .output();
        if !tried.is_ok_and(|tried| tried.status.success()) {
            crate::skip::skip("network namespaces need root, and the programs ip and nft");
            return None;
        }
        enter(&new_namespace());
        run(&format!(
            "ip link add members type bridge
             ip address add 10.0.0.254/24 dev members
             ip link set members up
             nft '{RULES}'"
        ));
        let addresses = (1..=254).map(|last| Ipv4Addr::new(10, 0, 0, last));
        let machines = addresses.enumerate().take(size);
        let machines = machines.map(|(at, address)| Arc::new(Machine::new(at, address)));
        Some(Namespaces {
            machines: machines.collect(),
        })
    }

    /// For each pair, loses the packets that the first machine sends to the second, until the next
    /// call. Call it on the thread that called `connect`, or on one that this thread has started.
    pub fn cut(&self, pairs: &[(usize, usize)]) {
        let mut commands = "flush set bridge partitions cut".to_owned();
        for (from, to) in pairs {
            let [from, to] = [from, to].map(|at| self.machines[*at].address);
            commands += &format!("; add element bridge partitions cut {{ {from} . {to} }}");
        }
        // All these commands take effect at the same time.
        run(&format!("nft '{commands}'"));
    }
}

#[test]
fn packets_are_lost_only_in_the_direction_that_is_cut() {
    use std::net::UdpSocket;
    use std::time::Duration;

    let Some(namespaces) = Namespaces::connect(2) else {
        return;
    };
    let sockets = [0, 1].map(|at| {
        let machine = &namespaces.machines[at];
        let socket = machine.run(|| UdpSocket::bind((machine.address, 1000)));
        let socket = socket.expect("the address exists");
        let other = namespaces.machines[1 - at].address;
        socket.connect((other, 1000)).expect("there is a route");
        socket
    });
    let arrives = |from: usize, patience: Duration| {
        let to = &sockets[1 - from];
        to.set_read_timeout(Some(patience)).expect("a valid time");
        sockets[from].send(b"packet").expect("the network is up");
        to.recv(&mut [0; 8]).is_ok()
    };
    let (long, short) = (crate::PATIENCE, Duration::from_millis(200));
    assert!(arrives(0, long) && arrives(1, long));
    namespaces.cut(&[(0, 1)]);
    assert!(!arrives(0, short) && arrives(1, long));
    namespaces.cut(&[]);
    assert!(arrives(0, long));
}
