//! quoinctl prints what etcdctl prints: both run the commands of etcd's documentation on one
//! server.

use super::workplace::{Workplace, assert_says};
use quoin_testkit::dns::{PrivateNetwork, Record};
use quoin_testkit::free_address;
use quoin_testkit::programs::{program, root};
use std::path::Path;

/// Replaces what differs between two equal commands: revisions, versions and times.
fn masked(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let mut masked = String::new();
    let mut rest = &text[..];
    while let Some(at) = ["evision", "ersion", "took"]
        .iter()
        .filter_map(|name| Some(rest.find(name)? + name.len()))
        .min()
    {
        let (before, after) = rest.split_at(at);
        let after = after.trim_start_matches(['"', ' ', ':', '=']);
        masked.push_str(before);
        masked.push('=');
        let is_value = |c: char| c.is_alphanumeric() || c == '.';
        rest = after.trim_start_matches(is_value);
    }
    masked + rest
}

/// Replaces all numbers, and removes the characters that align or frame columns.
fn without_numbers(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let kept = text.chars().filter(|c| !" .─".contains(*c));
    let mut text: Vec<char> = kept
        .map(|c| if c.is_ascii_digit() { '0' } else { c })
        .collect();
    text.dedup_by(|a, b| *a == '0' && *b == '0');
    text.into_iter().collect()
}

/// Commands that only read: both programs print exactly the same.
const READS: &[&str] = &[
    "get foo",
    "get foo --hex",
    "get foo --print-value-only",
    "get foo foo3",
    "get --prefix foo",
    "get --prefix --limit=2 foo",
    "get --prefix foo --keys-only",
    "get --prefix foo --order=DESCEND --sort-by=MODIFY",
    "get --prefix foo --order ascend --sort-by value --print-value-only",
    "get --from-key foo2",
    "get '' --prefix --keys-only",
    "get '' --from-key --limit 1",
    "get --prefix foo --rev=3",
    "get --prefix foo --consistency=s",
    "get missing",
    "get foo -w json",
    "get --prefix foo --limit 1 -w json",
    "get missing --write-out=json",
    "get foo -w fields",
    "get binary -w fields",
    "get foo -w fields --hex",
    "get --prefix foo --count-only --write-out=fields",
    "get --prefix foo -w protobuf",
    "get --prefix=true foo --keys-only=false",
    "get --prefix foo --min-mod-rev 3 --max-create-rev 4",
    "member list",
    "member list -w table",
    "member list -w json",
    "member list -w json --hex",
    "member list -w fields",
    "member list -w protobuf",
    "endpoint hashkv",
    "endpoint hashkv -w table",
    "endpoint hashkv -w json",
    "endpoint hashkv -w fields --rev 3",
    "alarm list",
    "alarm list -w json",
    "auth status",
    "auth status -w json",
    "auth status -w protobuf",
    "lease list -w json",
    "lease list",
    "lease timetolive 123",
    "lease timetolive 123 -w json",
];

/// Commands whose output contains numbers that may change at any time: both programs print the same
/// text around the numbers.
const STATES: &[&str] = &[
    "endpoint status --cluster",
    "endpoint status -w table",
    "endpoint status -w json",
    "endpoint status -w fields",
];

/// Commands that write, or whose output contains times: both programs print the same after masking.
const WRITES: &[(&str, &str)] = &[
    ("put key value", ""),
    ("put key value --prev-kv", ""),
    ("put key --ignore-value", ""),
    ("put key value -w json --prev-kv", ""),
    ("put key value -w fields --prev-kv", ""),
    ("put piped", "from a pipe"),
    ("put -- -key -value", ""),
    ("put 'two words' 'and\na line'", ""),
    ("del missing", ""),
    ("del foo5 foo6 --range -w json", ""),
    (
        "txn",
        "mod(\"new\") > \"0\"\n\nput new \"overwrote\"\n\nput new2 \"created key\"\nget key\n\n",
    ),
    (
        "txn -i -w json",
        "value(\"key\") = \"value\"\nver(\"key\") != \"0\"\n\nput key value\ndel --prefix no\nget key\n\n\n",
    ),
    (
        "txn -w fields",
        "c(\"key\") < \"1\"\n\nget key\n\nput key value --prev-kv\n\n",
    ),
    ("endpoint health", ""),
    ("endpoint health -w json", ""),
    ("defrag", ""),
    ("snapshot save backup.db", ""),
];

/// Commands that fail, with the same exit code.
const REFUSED: &[&str] = &[
    "get",
    "get foo --rev 1000000",
    "get a --prefix --from-key",
    "get a b --prefix",
    "get foo --order sideways",
    "get foo -w nonsense",
    "get foo -w table",
    "put",
    "put a b --lease xyz",
    "put a b --lease 123",
    "put a b --ignore-value",
    "compaction",
    "compaction 1000000",
    "lease grant",
    "lease revoke 123",
    "lease keep-alive 123 --once",
    "move-leader 5",
    "member remove xyz",
    "member promote 5",
    "elect one",
    "auth enable",
    "user add :secret",
    "role grant-permission one read --prefix a",
    "txn",
];

#[test]
fn the_commands_of_etcds_documentation_print_the_same() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let place = Workplace::with_server("");

    for pair in [
        "foo bar",
        "foo1 bar1",
        "foo2 bar2",
        "foo bar_new",
        "binary 'a\n\"\u{fc}\u{7f}'",
    ] {
        place.ctl(&format!("put {pair}"));
    }
    let mut wrong = Vec::new();
    let mut compare = |line: &str, input, text: fn(&[u8]) -> String| {
        let [expected, found] = [&etcdctl, Path::new("quoinctl")].map(|program| {
            place.feed(
                &format!("{} --endpoints $a {line}", program.display()),
                input,
            )
        });
        if expected.status.code() != found.status.code() {
            wrong.push(format!("{line}: exit codes\n{expected:?}\n{found:?}"));
        }
        let [expected, found] = [expected, found].map(|output| text(&output.stdout));
        if expected != found {
            wrong.push(format!(
                "{line}: etcdctl prints\n{expected}\nquoinctl prints\n{found}"
            ));
        }
    };
    for line in READS {
        compare(line, "", |output| {
            format!("{:?}", String::from_utf8_lossy(output))
        });
    }
    for line in STATES {
        compare(line, "", without_numbers);
    }
    for (line, input) in WRITES {
        compare(line, input, masked);
    }
    for line in REFUSED {
        compare(line, "", |_| String::new());
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong.join("\n\n")
    );
}

/// Scripts with the forms of flags, values and input that etcdctl accepts, one on each line. `$a` is
/// the address of the server, `$port` its port, and nothing listens at `$down`.
const FORMS: &str = r#"
$ctl --endpoints "$down, $a" get foo
$ctl --endpoints "$a , localhost:$port " member list
ETCDCTL_ENDPOINTS="$down, $a" $ctl get foo
$ctl --endpoints $a get foo --endpoints $down
$ctl --endpoints $a --endpoints localhost:$port endpoint hashkv
$ctl --endpoints "\"$down\",\"$a\"" get foo
$ctl --endpoints $a, get foo
$ctl --endpoints :$port get foo
$ctl --endpoints :$port endpoint hashkv
$ctl --endpoints http://:$port member list
$ctl --endpoints HTTP://$a get foo
$ctl --endpoints http://$a/v3/ get foo
$ctl --endpoints unix://$PWD/a.sock get foo
$ctl --endpoints unix:$PWD/a.sock get foo
$ctl --endpoints unix://a.sock member list
$ctl --endpoints unix:a.sock endpoint hashkv
$ctl --endpoints unixs:localhost:0 --cacert pki/ca.crt get foo
$ctl --endpoints unixs://$PWD/localhost:0 --cacert pki/ca.crt member list
$ctl --endpoints $a --discovery-srv '' --insecure-discovery=false get foo
$c get foo --prefix --prefix=false
$c get foo --prefix=false --prefix --prefix
$c get foo --keys-only --count-only=F --prefix=T --hex=1
for on in 1 t T true TRUE True 0 f F false FALSE False; do $c get foo --prefix=$on; done
$c --hex get foo --hex=false
$c --prefix=true --limit 2 get foo
$c --rev=2 endpoint --cluster=true hashkv
$c get foo --prefix --limit 1 --limit 2
for n in 0x2 0X2 0b10 0o2 02 +2 -1 0_2 0x_2 010 1_0; do $c get f --prefix --limit $n; done
$c get foo --rev 0x2; $c get foo --rev -1; $c get foo --prefix --min-mod-rev 0x3 --max-create-rev 010
$c get foo --order '' --sort-by=
$c get foo -wjson; $c get foo -w=json; $c -w fields get foo -w json
unset ETCDCTL_{DIAL,COMMAND}_TIMEOUT; $c get foo --command-timeout 2m0.5s --dial-timeout .5h --keepalive-time -1s --max-recv-bytes 0x10000
unset ETCDCTL_DIAL_TIMEOUT; $c get foo --dial-timeout 0
$c get foo --user a:b --password -x --insecure-transport --stream=false
$c p -- -5 -x; $c g -- -5; $c put - -; $c get -; $c put k -- --prefix=false; $c get k
$c put k $'\xff\xfe'; $c put $'k\xff' v; $c get k --prefix; $c get $'k\xff' -w fields | grep Key
printf '\xef\xbb\xbfa\r\n\0\n' | $c put k; $c get k
$c put k '' --ignore-value=false --lease 00; $c get k
for id in +1F 001f; do $c lease timetolive $id; done; $c lease timetolive -- -1f; $c lease timetolive -w fields --hex -- -1 | grep '"ID"'
$c put k 1; $c put k2 2; $c del k --prefix --prefix=false; $c get k2
$c lock one --ttl 0x10 -- printf '%s\n' -n --ttl=1; $c lock --ttl 0 one echo held
$c endpoint he -w json | grep -c '"health":true'
ETCDCTL_WRITE_OUT=json ETCDCTL_HEX=T ETCDCTL_COMMAND_TIMEOUT=2m $c get foo
ETCDCTL_CLUSTER=true ETCDCTL_PREFIX=true $ctl --endpoints :$port endpoint hashkv
$c put -- -w v; ETCDCTL_HEX=true $c get --prefix -- -w
printf 'val("foo") = "bar"\r\n\r\nget foo\r\n\r\nget foo1\r\n\r\n' | $c txn -i=false
printf 'val(`foo`) = `bar`\n\n  g --prefix=true --limit 0x2 foo --limit 1 \n\n\n' | $c t -iwsimple
printf '\nput k\xff \xfe\nput k2 a\xc2\xa0b\nget k --prefix\n\n\n' | $c txn
printf '%s\n' '' "put 'a \"b' \"\\x00\\u00fc\\\"\"" "get 'a \"b'" 'put -- k -1' 'get k' '' '' | $c txn
$c watch foo --rev 0x1 --prefix=0 -- sh -c 'echo $ETCD_WATCH_KEY; exit 1' || true
$c options | grep -c -- --discovery-srv-name
"#;

/// Forms that both programs refuse.
const WRONG_FORMS: &str = "
$c get foo --prefix=yes
$c get foo --prefix true --limit 1
$c get foo --limit
$c get foo --limit 0x
$c get foo --limit 1__0
$c get foo --limit 0x-1
$c get foo --limit 9223372036854775808
$c get foo --pre
$c --prefix get foo
unset ETCDCTL_COMMAND_TIMEOUT; $c get foo --command-timeout 5
$c get foo -w JSON
$c put k -1
$c put k v --lease 0x1f
$c compaction 0x1
$c make-mirror --max-txn-ops -1 $a
ETCDCTL_DIAL_TIMEOUT=200ms ETCDCTL_COMMAND_TIMEOUT=200ms $ctl --endpoints '' get foo
";

/// Runs each line of `scripts` with etcdctl and with quoinctl as `$ctl`. Both must print the same,
/// and succeed or fail as `succeeds` says.
pub fn compare_scripts(place: &Workplace, etcdctl: &Path, scripts: &str, succeeds: bool) {
    let mut wrong = Vec::new();
    for script in scripts.trim().lines() {
        let [expected, found] = [etcdctl, Path::new("quoinctl")].map(|program| {
            let start = format!("ctl={}; c=\"$ctl --endpoints $a\"", program.display());
            place.attempt(&format!("{start}\n{script}"))
        });
        let is_same = !succeeds || expected.stdout == found.stdout && !found.stdout.is_empty();
        if !is_same || [&expected, &found].map(|it| it.status.success()) != [succeeds; 2] {
            wrong.push(format!(
                "{script}\netcdctl: {expected:?}\nquoinctl: {found:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn flags_values_and_input_have_the_forms_of_etcdctl() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let mut place = Workplace::new();
    place.exports = format!("down={} port={}", free_address(), place.address.port());
    place.run("quoinctl certs localhost");
    place.serve_quoin(
        "--listen-client-urls http://$a,unix://a.sock,unixs://localhost:0 \
         --advertise-client-urls http://$a --cert-file pki/localhost.crt --key-file pki/localhost.key",
    );
    place.run("for n in '' {1..11}; do echo put foo$n bar$n; done | quoinctl --endpoints $a shell");
    compare_scripts(&place, &etcdctl, FORMS, true);
    compare_scripts(&place, &etcdctl, WRONG_FORMS, false);
}

#[test]
fn servers_are_found_at_the_default_port_and_in_dns() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let Some(network) = PrivateNetwork::enter() else {
        return;
    };
    network.write("resolv.conf", "nameserver 127.0.0.1\nsearch test\n");
    let host = "db.quoin.test";
    let records = [
        (host, Record::A([127, 0, 0, 1].into())),
        ("_etcd-client._tcp.quoin.test", Record::Srv(host, 1)),
        ("_etcd-client._tcp.quoin.test", Record::Srv(host, 3379)),
        ("_etcd-client-tls._tcp.quoin.test", Record::Srv(host, 1)),
        (
            "_etcd-client-ssl-tls._tcp.quoin.test",
            Record::Srv(host, 4379),
        ),
    ];
    network.serve_dns("127.0.0.1", &records);
    let mut place = Workplace::new();
    place.run("quoinctl certs db.quoin.test");
    let first = place.serve("quoin --data-dir first");
    let found = "$ctl put k v; $ctl --endpoints :2379 get k";
    compare_scripts(&place, &etcdctl, found, true);
    place.kill(first);
    place.serve(
        "quoin --listen-client-urls http://127.0.0.1:3379,https://127.0.0.1:4379 \
         --cert-file pki/db.quoin.test.crt --key-file pki/db.quoin.test.key",
    );
    let found = "
        $ctl -d quoin.test put k v
        $ctl --discovery-srv quoin --endpoints :1 member list
        ETCDCTL_DISCOVERY_SRV=quoin.test. $ctl get k
        $ctl -d quoin.test --discovery-srv-name tls --insecure-discovery=false --cacert pki/ca.crt get k";
    compare_scripts(&place, &etcdctl, found, true);
    assert_eq!(place.run("echo get k | quoinctl -d quoin shell"), "k\nv\n");
    for (flags, expected) in [
        ("-d missing.test", "missing.test"),
        (
            "-d quoin.test --insecure-discovery=false",
            "no server with TLS",
        ),
    ] {
        place.refusal(&format!("quoinctl {flags} get k"), &[expected]);
    }
}

/// Where etcdctl only refuses, quoinctl also says what to do next.
#[test]
fn refusals_name_the_next_step() {
    let place = Workplace::with_server("");
    place.ctl("put a 1; put a 2; compaction 3");
    for (line, expected) in [
        ("make-mirror --rev 2 $a", "into an empty store"),
        ("member remove 5", "'quoinctl member list'"),
        (
            "member update 5 --peer-urls http://127.0.0.1:1",
            "'quoinctl member list'",
        ),
        ("member promote 5", "'quoinctl member list'"),
        ("member replace 5", "'quoinctl member list'"),
        ("move-leader 5", "'quoinctl member list'"),
        ("auth enable", "'quoinctl user add root'"),
        ("user get bob", "'quoinctl user list'"),
        ("get a --endpoints localhost", "localhost:2379"),
        ("member list --endpoints http://[::1]/", "localhost:2379"),
        ("put missing --ignore-value", "an existing key"),
        ("get foo -w table", "simple, fields and json are"),
    ] {
        place.refusal(&format!("quoinctl {line}"), &[expected]);
    }
    for (format, expected) in [
        ("fields", "\"Enabled\" : false\n\"AuthRevision\" : 1\n"),
        ("table", "│   false │             1 │"),
    ] {
        assert_says(&place.ctl(&format!("auth status -w {format}")), &[expected]);
    }
}

/// The conformance tests run this script with etcdctl.
#[test]
fn a_script_for_etcdctl_runs_with_quoinctl() {
    // The script expects short TTLs.
    let place = Workplace::with_server("--election-timeout 1000");
    let script = root().join("tests/conformance/clients/etcdctl.sh");
    // The script sets the endpoints itself.
    place.run(&format!(
        "unset QUOINCTL_ENDPOINTS; bash {} quoinctl $a",
        script.display()
    ));
}
