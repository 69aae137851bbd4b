//! `migrate` and the other commands of docs/operating/migration.md, with real etcd.

mod printed;

use super::terminal::Terminal;
use super::workplace::{Workplace, sh_blocks};
use quoin_testkit::{Etcd, free_address, server::READY, wait_for};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;

/// A place in which scripts have etcd's programs, and the address of etcd's first member.
struct Site {
    place: Workplace,
    etcd: PathBuf,
    address: SocketAddr,
}

impl Site {
    fn new() -> Option<Site> {
        Etcd::find().map(Site::of)
    }

    fn with_old_etcd() -> Option<Site> {
        Etcd::find_old().map(Site::of)
    }

    fn of(etcd: Etcd) -> Site {
        let mut place = Workplace::new();
        place.exports = format!(
            "export PATH=$PATH:{2} ETCDCTL_ENDPOINTS=$a; etcdctl={0} etcdutl={1}",
            etcd.etcdctl.display(),
            etcd.etcdutl.display(),
            etcd.etcdutl.with_file_name("").display()
        );
        let (address, etcd) = (place.address, etcd.server);
        Site {
            place,
            etcd,
            address,
        }
    }

    /// Starts a single etcd on a data directory, which flags may follow; returns its number.
    fn start_etcd(&mut self, dir: &str) -> usize {
        let (etcd, at, peer) = (self.etcd.display(), self.address, free_address());
        self.place.serve(&format!(
            "{etcd} --data-dir {dir} --listen-client-urls http://{at} --advertise-client-urls http://{at} \
             --listen-peer-urls http://{peer} --bcrypt-cost 4 --heartbeat-interval 20 --election-timeout 200 \
             --max-request-bytes 400000"
        ))
    }

    /// Adapts commands of the manual to this place.
    fn here(&self, commands: &str) -> String {
        let commands = commands.replace("10.0.0.1:2379", &self.address.to_string());
        commands.replace("/var/lib/", "").trim().to_owned()
    }

    /// Starts a move that reads the pipe `keys`, and prints to the file `out`; returns its number.
    fn start_move(&mut self, command: &str) -> usize {
        self.place.run("rm -f keys; mkfifo keys; : >out");
        self.place.start(&format!("{command} <>keys >>out"))
    }

    /// Waits until the move has printed a text this often.
    #[track_caller]
    fn wait_for_move(&self, text: &str, times: usize) {
        wait_for(text, || {
            let out = std::fs::read_to_string(self.place.dir.path().join("out")).expect("a file");
            let count = out.lines().filter(|line| line.contains(text)).count();
            (count == times).then_some(()).ok_or(out)
        });
    }

    fn has(&self, path: &str) -> bool {
        self.place.dir.path().join(path).exists()
    }

    /// Returns what the server at the address stores: the hash with its revisions, the keys, the
    /// leases with their granted times, and the users.
    fn contents(&self) -> String {
        let json = |command| -> Value {
            let text = self.place.run(&format!("$etcdctl {command} -w json"));
            serde_json::from_str(&text).expect("JSON")
        };
        let hash = &json("endpoint hashkv")[0]["HashKV"];
        let hash = [
            &hash["hash"],
            &hash["compact_revision"],
            &hash["header"]["revision"],
        ];
        assert!(hash.iter().all(|it| it.is_number()), "{hash:?}");
        let rest = self.place.run(
            "for id in $($etcdctl lease list | tail -n +2 | sort); do
                 $etcdctl lease timetolive $id | cut -d, -f1
             done
             for user in $($etcdctl user list); do $etcdctl user get $user; done",
        );
        format!("{hash:?}\n{}\n{rest}", json("get '' --prefix")["kvs"])
    }
}

/// Changes that a move must follow: several in one revision, leases, and a compaction.
const CHANGES: &str = r#"
    printf '\nput t/1 a\ndel old/1\nput t/2 b\n\n\n' | $etcdctl txn
    lease() { $etcdctl lease grant $1 | cut -d' ' -f2; }
    $etcdctl put stays 1 --lease $(lease 700)
    gone=$(lease 800); $etcdctl put goes 1 --lease $gone; $etcdctl lease revoke $gone
    $etcdctl compaction $($etcdctl put t/1 c -w fields | sed -n 's/"Revision" : //p')
    $etcdctl del t/ --prefix; lease 900"#;

#[test]
fn the_manual_leads_to_quoin_in_three_ways_and_back() {
    let Some(mut site) = Site::new() else { return };
    let blocks = sh_blocks(include_str!("../../../../docs/operating/migration.md"));
    let blocks: Vec<String> = blocks.iter().map(|block| site.here(block)).collect();
    let [check, live, abort, swap, restore, back] = &blocks[..] else {
        panic!("this test must run every block: {blocks:?}");
    };
    let [migrate, quoin, "fi"] = live.lines().collect::<Vec<_>>()[..] else {
        panic!("this test must run every line: {live}");
    };
    let migrate = migrate.trim_start_matches("if ").trim_end_matches("; then");
    let etcd = site.start_etcd("first");
    site.place.run(CHANGES);
    assert!(site.place.run(check).contains("nothing was changed"));
    assert!(!site.has("quoin"));

    let killed = site.start_move(migrate);
    site.wait_for_move("stop etcd now", 1);
    site.place.refusal(abort, &["still running"]);
    site.place.kill(killed);
    site.place.refusal("$etcdctl put a 1", &["corrupt"]);
    site.place.refusal(migrate, &["--abort"]);
    site.place
        .refusal(quoin, &["unfinished 'quoinctl migrate'"]);
    assert!(site.place.run(abort).contains("accepts writes again"));
    site.place.run("$etcdctl put a 1");

    let contents = site.contents();
    let moving = site.start_move(migrate);
    site.wait_for_move("stop etcd now", 1);
    site.place.kill(etcd);
    assert_eq!(site.place.wait_for_end(moving), Some(0));
    assert_eq!(site.place.run("grep -c 'to go back' out"), "6\n");
    let server = site.place.serve(quoin);
    assert_eq!(site.contents(), contents);
    site.place.refusal(abort, &["is a complete store"]);
    site.place.refusal(check, &["is a quoin server"]);

    site.place.run("$etcdctl put b 2");
    let contents = site.contents();
    site.place.run(back);
    site.place.kill(server);
    site.place.run("mv restored.etcd etcd; rm -r quoin etcd.db");
    let etcd = site.start_etcd("etcd");
    assert_eq!(site.contents(), contents);
    site.place.run("$etcdctl snapshot save etcd.db");
    site.place.processes[etcd].terminate();

    site.place.run(restore);
    for command in [swap, quoin] {
        let server = site.place.serve(command);
        assert_eq!(site.contents(), contents, "{command}");
        site.place.kill(server);
    }
}

#[test]
fn a_move_that_ends_early_leaves_etcd_serving() {
    let Some(mut site) = Site::new() else { return };
    site.start_etcd("etcd");
    let address = site.address;
    let is_serving = |site: &Site| {
        site.place.run("$etcdctl put a 1");
        assert!(!site.has("new"), "the copy is removed");
    };
    let mut terminal = Terminal::start(&site.place, "exec quoinctl migrate --data-dir new");
    terminal.wait_for("conversion [##############################] 100%");
    terminal.wait_for("stop etcd now");
    terminal.type_in("\x03");
    terminal.wait_for("etcd accepts writes again");
    assert_eq!(terminal.finish(), Some(5));
    is_serving(&site);

    for (meddling, reason) in [
        ("$etcdctl alarm disarm", "has disarmed the alarm"),
        ("$etcdctl role add late", "users or roles have changed"),
    ] {
        let moving = site.start_move("quoinctl migrate --data-dir new");
        site.wait_for_move("stop etcd now", 1);
        site.place
            .refusal("quoinctl migrate --data-dir second", &["another migration"]);
        site.place.run(meddling);
        assert_eq!(site.place.wait_for_end(moving), Some(1));
        site.place.wait_for_log(moving, reason, 1);
        is_serving(&site);
    }
    site.place.refusal(
        "quoinctl migrate --data-dir new --confirm",
        &["standard input has ended"],
    );
    is_serving(&site);
    site.place
        .refusal("quoinctl migrate --data-dir etcd", &["is not empty"]);

    // An alarm for real damage is not that of a move.
    site.place.run(&format!(
        r#"curl -sf --noproxy '*' {address}/v3/maintenance/alarm -d '{{"action":"ACTIVATE","memberID":"7","alarm":"CORRUPT"}}'"#
    ));
    site.place
        .refusal("quoinctl migrate --abort", &["--data-dir"]);
    assert!(
        site.place
            .run("quoinctl migrate --abort --data-dir gone")
            .contains("no migration")
    );
    site.place
        .refusal("quoinctl migrate --dry-run", &["repair etcd first"]);
    site.place.run("$etcdctl snapshot save corrupt.db");
    let restore = "quoinctl snapshot restore corrupt.db --data-dir restored";
    site.place.refusal(restore, &["--ignore-corrupt-alarm"]);
    site.place.run(&format!("{restore} --ignore-corrupt-alarm"));
}

/// Moves a single etcd, whose users and keys change after its snapshot.
fn move_with_late_changes(mut site: Site, etcd: usize) {
    site.place
        .run("$etcdctl put old/1 1; $etcdctl put old/2 1; $etcdctl user add root:first");
    let moving = site.start_move("quoinctl migrate --data-dir new --confirm");
    site.wait_for_move("press Enter", 1);
    site.place
        .run("echo second | $etcdctl user passwd root --interactive=false; echo >keys");
    site.wait_for_move("press Enter", 2);
    site.place.run(CHANGES);
    // etcd sends a revision with more than its largest request in fragments.
    site.place.run(
        r#"for n in 1 2 3; do
               for k in $(seq 6); do printf 'put big/%s/%s%060000d v\n' $n $k 0; done >puts
               (echo; cat puts; echo; echo) | $etcdctl txn
           done >/dev/null
           $etcdctl del big/ --prefix"#,
    );
    let contents = site.contents();
    site.place.run("echo >keys");
    site.wait_for_move("stop etcd now", 1);
    site.place.kill(etcd);
    assert_eq!(site.place.wait_for_end(moving), Some(0));
    let at = site.address;
    site.place.serve(&format!(
        "quoin --data-dir new --listen-client-urls http://{at}"
    ));
    assert_eq!(site.contents(), contents);
    site.place
        .run("quoinctl auth enable; quoinctl get a --user root:second");
}

#[test]
fn changes_after_the_snapshot_are_taken_over() {
    let Some(mut site) = Site::new() else { return };
    let etcd = site.start_etcd("etcd");
    move_with_late_changes(site, etcd);
}

#[test]
fn an_old_etcd_is_moved_too() {
    let Some(mut site) = Site::with_old_etcd() else {
        return;
    };
    let etcd = site.start_etcd("etcd");
    move_with_late_changes(site, etcd);
}

/// Runs a move until it has compared the hashes.
fn compare(site: &mut Site) {
    let moving = site.start_move("quoinctl migrate --data-dir new --confirm");
    site.wait_for_move("the hashes are equal", 1);
    assert_eq!(site.place.processes[moving].terminate().code(), Some(5));
}

#[test]
fn a_new_or_old_etcd_is_compared_after_a_compaction_at_0() {
    for mut site in [Site::new(), Site::with_old_etcd()].into_iter().flatten() {
        site.start_etcd("etcd");
        site.place.run("$etcdctl compaction 0 --physical");
        compare(&mut site);
        site.place
            .run("for value in 1 2; do $etcdctl put a $value; done");
        compare(&mut site);
        site.place.run("$etcdctl compaction 2 --physical");
        compare(&mut site);
    }
}

#[test]
fn a_hash_from_etcds_cache_is_not_taken_for_a_difference() {
    let Some(mut site) = Site::new() else { return };
    site.start_etcd("etcd");
    site.place.run(
        "for value in 1 2; do $etcdctl put a $value; done
         for revision in 0 3; do $etcdctl compaction $revision --physical; done",
    );
    site.place
        .refusal("quoinctl migrate --data-dir new", &["Write any key"]);
    site.place.run("$etcdctl put b 1");
    compare(&mut site);
}

#[test]
fn a_move_refuses_to_leave_keys_of_api_version_2_behind() {
    let Some(mut site) = Site::with_old_etcd() else {
        return;
    };
    site.start_etcd("etcd --enable-v2");
    let check = "quoinctl migrate --dry-run";
    assert!(!site.place.run(check).contains("version 2"));
    site.place.run(&format!(
        "for key in a net/b net/c; do curl -sf --noproxy '*' -X PUT {}/v2/keys/$key -d value=; done",
        site.address
    ));
    for command in [check, "quoinctl migrate --data-dir new"] {
        let parts = ["3 keys of API version 2", "--without-v2-keys"];
        site.place.refusal(command, &parts);
    }
    site.place.run("test ! -e new; $etcdctl put a 1");
    site.place.run(&format!("{check} --without-v2-keys"));
}

/// etcd's hash includes a record of `--bump-revision`, and without keys it follows another rule.
#[test]
fn the_hashes_of_unusual_stores_are_equal() {
    let Some(mut site) = Site::new() else { return };
    let etcd = site.start_etcd("etcd");
    site.place.run(
        "for value in 1 2; do $etcdctl put a $value; done; $etcdctl compaction 3 --physical
         $etcdctl snapshot save backup.db; $etcdctl del a
         $etcdutl snapshot restore backup.db --data-dir bumped --bump-revision 1000 --mark-compacted",
    );
    compare(&mut site);
    site.place.kill(etcd);
    site.start_etcd("bumped");
    compare(&mut site);
    site.place.run("$etcdctl put b 1");
    compare(&mut site);
}

/// Starts three members with TLS and users.
fn start_protected_cluster(site: &mut Site) {
    let tls = "--cert-file pki/server.crt --key-file pki/server.key --trusted-ca-file pki/ca.crt \
               --client-cert-auth --bcrypt-cost 4";
    site.place.run("quoinctl certs server=127.0.0.1");
    let clients = [site.address, free_address(), free_address()];
    let peers = [(); 3].map(|()| free_address());
    let [a, b, c] = peers;
    for ((name, client), peer) in ["a", "b", "c"].iter().zip(clients).zip(peers) {
        site.place.start(&format!(
            "{} --name {name} {tls} --listen-client-urls https://{client} \
             --advertise-client-urls https://{client} --listen-peer-urls http://{peer} \
             --initial-advertise-peer-urls http://{peer} \
             --initial-cluster a=http://{a},b=http://{b},c=http://{c}",
            site.etcd.display()
        ));
    }
    site.place.wait_for_logs(READY, 1);
    site.place.exports += &format!(
        "\nexport ETCDCTL_ENDPOINTS=https://{} ETCDCTL_CACERT=pki/ca.crt ETCDCTL_CERT=pki/client.crt \
         ETCDCTL_KEY=pki/client.key",
        site.address
    );
    site.place.run(
        "quoinctl user add root:secret; quoinctl user add app:other; quoinctl role add app
         quoinctl role grant-permission app readwrite load/ --prefix; quoinctl user grant-role app app
         quoinctl auth enable",
    );
    site.place.exports += " ETCDCTL_USER=root:secret";
}

#[test]
fn clients_of_a_protected_cluster_keep_their_watch_and_lock() {
    let Some(mut site) = Site::new() else { return };
    start_protected_cluster(&mut site);
    site.place.refusal(
        "quoinctl migrate --dry-run --user app:other",
        &["permission denied"],
    );
    let page = include_str!("../../../../docs/operating/kubernetes.md");
    let mut blocks = sh_blocks(page).into_iter();
    let block = blocks.find(|block| block.contains("quoinctl migrate"));
    let block = site.here(block.expect("the command of the move"));
    let (variable, migrate) = block.split_once('\n').expect("two commands");
    site.place.exports += &format!("\n{}", variable.replace("/etc/kubernetes/pki/etcd", "pki"));

    site.place
        .start("$etcdctl watch load/ --prefix --rev 1 >watched");
    let holder = site.place.start("$etcdctl lock job --ttl 600 >held");

    // The pause of the writer only saves CPU time.
    let writer = site.place.start(
        "bash -c 'n=0; while ETCDCTL_USER=app:other $0 put load/$((++n)) v; do \
         echo load/$n >>acked; sleep 0.05; done' $etcdctl >/dev/null",
    );

    let lock = site.place.wait_for("cat held", "job/");
    site.place.wait_for("cat watched", "load/2");
    let moving = site.start_move(migrate);
    site.wait_for_move("stop etcd now", 1);
    site.place.wait_for_end(writer);
    site.place.wait_for_log(writer, "corrupt cluster", 1);
    let contents = site.contents();

    // One member without a majority is enough to keep the move waiting. The pause only gives a
    // faulty move the time to end.
    site.place.kill(0);
    site.place.kill(1);
    site.place.run("sleep 0.3; test ! -e quoin/member/identity");
    site.place.kill(2);
    assert_eq!(site.place.wait_for_end(moving), Some(0));
    printed::start_cluster(&mut site);
    assert_eq!(site.contents(), contents);
    assert!(contents.contains("TTL(600s)"), "{contents}");

    let acknowledged = site
        .place
        .run("quoinctl put load/last v --user app:other >/dev/null; cat acked");
    site.place
        .refusal("quoinctl get job --user app:other", &["permission denied"]);
    site.place.wait_for("cat watched", "load/last");
    assert_eq!(
        site.place.run("grep load/ watched"),
        acknowledged + "load/last\n"
    );
    let holders = "quoinctl get job/ --prefix --keys-only";
    assert_eq!(site.place.run(holders).trim(), lock.trim());
    // The holder releases its lock in quoin.
    site.place.stop(holder);
    assert_eq!(site.place.run(holders), "");
}
