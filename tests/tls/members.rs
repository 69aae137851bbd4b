//! TLS between the members of a cluster.

use crate::gateway::Gateway;
use crate::pki::{Authority, Files};
use crate::server::ports::free_address;
use crate::server::{Server, command, open_tcp};
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const CERTIFICATES: &str = "--peer-cert-file=cert --peer-key-file=key --peer-trusted-ca-file=ca --peer-client-cert-auth --peer-crl-file=crl";

/// The settings of members that serve their clients without TLS.
struct Cluster {
    files: Files,
    peers: Vec<SocketAddr>,
    scheme: &'static str,
}

/// A member that may never become ready.
struct Unready(Child);

impl Drop for Unready {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        Cluster {
            files: Files::new(),
            peers: (0..size).map(|_| free_address()).collect(),
            scheme: "https",
        }
    }

    fn command(&self, at: usize, flags: &str) -> Command {
        let url = |at: usize| format!("{}://{}", self.scheme, self.peers[at]);
        let members = (0..self.peers.len()).map(|at| format!("m{at}={}", url(at)));
        let mut command = command(&self.files.path(&format!("m{at}")));
        command.current_dir(self.files.dir.path());
        command.args(["--name", &format!("m{at}"), "--listen-peer-urls", &url(at)]);
        command.args(["--initial-advertise-peer-urls", &url(at)]);
        command.args(["--initial-cluster", &members.collect::<Vec<_>>().join(",")]);
        command.args(flags.split_whitespace());
        command
    }

    /// Starts all members at the same time, because none serves before that.
    fn start(&self, flags: impl Fn(usize) -> String) -> Vec<Server> {
        let commands = (0..self.peers.len()).map(|at| self.command(at, &flags(at)));
        let starting: Vec<_> = commands
            .map(|mut command| thread::spawn(move || Server::start_as(&mut command)))
            .collect();
        starting
            .into_iter()
            .map(|member| member.join().expect("it serves"))
            .collect()
    }

    fn start_unready(&self, at: usize, flags: &str) -> Unready {
        let mut command = self.command(at, &format!("{flags} --log-outputs=log{at}"));
        Unready(command.spawn().expect("it starts"))
    }

    #[track_caller]
    fn wait_for_log(&self, at: usize, what: &str) {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let log = fs::read_to_string(self.files.path(&format!("log{at}"))).unwrap_or_default();
            if log.contains(what) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "m{at} has not logged '{what}': {log}"
            );
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Writes a short and a long value through each member, and reads them from the next one.
fn assert_replicates(members: &[Server], round: u8) {
    for (at, member) in members.iter().enumerate() {
        for bytes in [10, 1 << 20] {
            let value = vec![round + at as u8; bytes];
            // The leader may have been killed just before, which leaves the outcome unknown.
            let written = (0..5).any(|_| member.client().put("key", &value).is_ok());
            assert!(written, "m{at} does not write");
            let read = members[(at + 1) % members.len()].client().get("key");
            assert!(
                read.expect("a read")
                    .body
                    .is_some_and(|pair| pair.value == value)
            );
        }
    }
}

#[test]
fn members_replicate_over_tls_whichever_of_them_is_killed() {
    for flags in [CERTIFICATES, "--peer-auto-tls"] {
        let cluster = Cluster::new(3);
        let mut members = cluster.start(|_| flags.to_owned());
        for at in 0..3 {
            members.remove(at).kill();
            assert_replicates(&members, 10 * at as u8);
            members.insert(at, Server::start_as(&mut cluster.command(at, flags)));
        }
        assert_replicates(&members, 100);
    }
}

#[test]
fn a_member_with_a_wrong_certificate_is_refused_and_both_ends_say_why() {
    type Issue = fn(&Authority) -> crate::pki::Identity;
    let cases: [(Issue, &str, &str, &str); 4] = [
        (
            |_| Authority::new("foreign").issue("a"),
            "",
            "from no authority in --peer-trusted-ca-file",
            "does not trust the authority",
        ),
        (
            |own| own.issue_numbered(13),
            "",
            "is revoked in --peer-crl-file",
            "is revoked; replace it",
        ),
        (
            |own| own.issue("a"),
            "--peer-cert-allowed-cn=server,b",
            "does not list its common name",
            "has refused this server's certificate",
        ),
        (
            |own| own.issue_with("a", &["127.0.0.9"], |_| {}),
            "",
            "does not name the address 127.0.0.1",
            "has refused this server's certificate",
        ),
    ];
    for (issue, rule, refuser_logs, refused_logs) in cases {
        let cluster = Cluster::new(2);
        cluster
            .files
            .write_identity("wrong-", &issue(&cluster.files.authority));
        let _refuser = cluster.start_unready(0, &format!("{CERTIFICATES} {rule}"));
        let _refused = cluster.start_unready(
            1,
            &format!("{CERTIFICATES} --peer-cert-file=wrong-cert --peer-key-file=wrong-key"),
        );
        cluster.wait_for_log(0, refuser_logs);
        cluster.wait_for_log(1, refused_logs);
    }
}

#[test]
fn a_member_dials_with_a_certificate_of_its_own_from_any_address_if_that_is_allowed() {
    let cluster = Cluster::new(2);
    let dialling = cluster
        .files
        .authority
        .issue_with("a", &["127.0.0.9"], |_| {});
    cluster.files.write_identity("dial-", &dialling);
    let for_servers = cluster
        .files
        .authority
        .issue_with("a", &["127.0.0.1"], |params| {
            params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        });
    cluster.files.write_identity("", &for_servers);
    let flags = "--peer-client-cert-file=dial-cert --peer-client-key-file=dial-key --peer-skip-client-san-verification";
    assert_replicates(&cluster.start(|_| format!("{CERTIFICATES} {flags}")), 0);
}

#[test]
fn a_revoked_member_is_cut_off_and_returns_with_a_new_certificate() {
    let cluster = Cluster::new(3);
    let files = &cluster.files;
    files.write_identity("own-", &files.authority.issue_numbered(7));
    let own = |at| {
        if at == 2 {
            "--peer-cert-file=own-cert --peer-key-file=own-key"
        } else {
            ""
        }
    };
    let members = cluster.start(|at| format!("{CERTIFICATES} {}", own(at)));
    files.write("crl", files.authority.revoke(&[7]).der());
    for member in &members[..2] {
        member.wait_for_log("reloaded the certificates for members");
    }
    assert_replicates(&members[..2], 0);
    let client = members[2].client().with_deadline(Duration::from_secs(1));
    assert!(client.get("key").is_err(), "it still reaches the others");
    files.write_identity("own-", &files.authority.issue_numbered(8));
    assert_replicates(&members, 10);
}

/// Keeps a hundred connections open that each send a byte now and then, and replaces those that end.
fn dawdle(address: SocketAddr, first: &[u8], is_over: &AtomicBool) {
    let mut streams = Vec::new();
    for _ in 0..600 {
        streams.retain_mut(|stream: &mut std::net::TcpStream| stream.write_all(&[0]).is_ok());
        while streams.len() < 100 {
            let mut stream = open_tcp(address);
            let _ = stream.write_all(first);
            streams.push(stream);
        }
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// CVE-2026-73500 (GHSA-6vch-q96h-7gc3), at the address for peers.
#[test]
fn slow_strangers_do_not_keep_a_member_out() {
    for (scheme, flags, first) in [
        ("http", "", &[][..]),
        ("https", CERTIFICATES, &[0x16, 3, 1, 0x3e, 0x84]),
    ] {
        let cluster = Cluster {
            scheme,
            ..Cluster::new(2)
        };
        let mut members = cluster.start(|_| flags.to_owned());
        members.remove(1).kill();
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| dawdle(cluster.peers[0], first, &is_over));
            thread::sleep(Duration::from_millis(200));
            members.push(Server::start_as(&mut cluster.command(1, flags)));
            assert_replicates(&members, 0);
            is_over.store(true, Ordering::Relaxed);
        });
    }
}

/// Each socket is a file that is called like an address, as is usual with etcd.
#[test]
fn members_replicate_over_unix_sockets() {
    for (scheme, flags) in [("unix", ""), ("unixs", CERTIFICATES)] {
        let cluster = Cluster {
            scheme,
            ..Cluster::new(3)
        };
        let mut members = cluster.start(|_| flags.to_owned());
        assert!(cluster.files.path(&cluster.peers[0].to_string()).exists());
        assert_replicates(&members, 0);
        members.remove(0).kill();
        assert_replicates(&members, 10);
    }
}

#[test]
fn members_without_certificates_warn_when_they_get_users_and_at_each_later_start() {
    const WARNING: &str = "members need no certificates";
    let count = |lines: &[String]| lines.iter().filter(|line| line.contains(WARNING)).count();
    for (scheme, flags) in [
        ("http", ""),
        ("https", "--peer-auto-tls"),
        ("https", CERTIFICATES),
    ] {
        let cluster = Cluster {
            scheme,
            ..Cluster::new(2)
        };
        let warns = flags != CERTIFICATES;
        let flags = format!("{flags} --bcrypt-cost=4");
        let mut members = cluster.start(|_| flags.clone());
        assert_eq!(count(&members[0].start_log), 0);
        let client = Gateway::new(members[0].address);
        // Users can be added once both members have published their versions.
        let supports_users = (0..3_000).any(|_| {
            thread::sleep(Duration::from_millis(10));
            let version = serde_json::from_str::<serde_json::Value>(&client.send("/version", "").1);
            version.expect("JSON")["quoincluster"].as_u64() >= Some(3)
        });
        assert!(supports_users);
        client.enable("password");
        if warns {
            members
                .iter()
                .for_each(|member| drop(member.wait_for_log(WARNING)));
        }
        members.remove(1).kill();
        let restarted = Server::start_as(&mut cluster.command(1, &flags));
        if !warns {
            assert_eq!(count(&restarted.start_log), 0);
        } else if count(&restarted.start_log) == 0 {
            restarted.wait_for_log(WARNING);
        }
        assert_eq!(
            count(&members.remove(0).terminate().1),
            0,
            "it warns once at most"
        );
    }
}
