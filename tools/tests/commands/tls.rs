//! `certs`, the commands of docs/operating/security.md, and all commands at every kind of client URL.

use super::ports::free_address;
use super::workplace::{Workplace, sh_blocks};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

#[test]
fn the_manual_leads_to_mutual_tls_through_two_rotations_and_to_users() {
    let ports = [free_address(), free_address()].map(|at| format!(":{}", at.port()));
    let here = |text: &str| {
        let text = text.replace("10.0.0.", "127.0.0.");
        text.replace(":2379", &ports[0]).replace(":2380", &ports[1])
    };
    let page = here(include_str!("../../../docs/operating/security.md"));
    let blocks = sh_blocks(&page);
    let [
        create,
        member,
        client,
        ref users @ ..,
        renew,
        trust,
        switch,
        forget,
    ] = blocks[..]
    else {
        panic!("this test must run every block: {blocks:?}");
    };
    let mut place = Workplace::new();
    let settings = here(&place.run(create));
    assert!(settings.contains(member), "{settings}");
    for paragraph in settings.split("\n\n") {
        if let Some((_, flags)) = paragraph.split_once("\nquoin ") {
            place.start(&format!("quoin --bcrypt-cost 4 {flags}"));
        }
    }
    assert_eq!(place.servers.len(), 3);
    place.wait_for_logs("ready to serve client requests", 1);
    assert!(place.run(client).contains("OK"));
    let exports = client.lines().filter(|line| line.starts_with("export "));
    place.exports = exports.collect::<Vec<_>>().join("\n");
    assert!(settings.contains(&place.exports), "{settings}");

    place.run("cp -r pki first");
    let first = "quoinctl get greeting --cert first/client.crt --key first/client.key";
    for (done, step) in [renew, trust, switch, forget].into_iter().enumerate() {
        place.run(first);
        place.run(step);
        place.wait_for_logs("reloaded the certificates for clients", done + 1);
        place.wait_for_logs("reloaded the certificates for members", done + 1);
        place.run("quoinctl endpoint health --cluster --command-timeout 30s");
    }
    let said = place.refusal(first);
    assert!(
        said.contains("first/client.crt: it is from no authority"),
        "{said}"
    );
    // The directory now has the new authority, and its key.
    place.run("quoinctl certs --client late; quoinctl ping --cert pki/late.crt --key pki/late.key");
    follow_the_manual_on_users(&mut place, users);
}

fn follow_the_manual_on_users(place: &mut Workplace, blocks: &[&str]) {
    let [root, shop, enable, check, reports, kubernetes] = blocks[..] else {
        panic!("this test must run every block: {blocks:?}");
    };
    place.exports += "\nquoinctl() { command quoinctl \"$@\" <<<$'typed\\ntyped'; }";
    for block in [root, shop, kubernetes, enable] {
        place.run(block);
    }
    assert!(place.run(check).contains("(prefix /shop/)"));
    assert!(place.run(reports).ends_with("paid\n"));
    for command in [
        "get /shop/orders/1",
        "get greeting --user shop",
        "put /shop/orders/1 free --cert pki/reports.crt --key pki/reports.key",
    ] {
        let said = place.refusal(&format!("quoinctl {command}"));
        assert!(said.contains("permission denied"), "{command}: {said}");
    }
    place.run(
        "k=kube-apiserver-etcd-client; quoinctl certs --client $k
         quoinctl compaction 2 --cert pki/$k.crt --key pki/$k.key",
    );
}

#[test]
fn every_command_works_at_every_client_url() {
    let mut place = Workplace::new();
    place.run("quoinctl certs localhost");
    let [plain, secure, http, https] = [(); 4].map(|()| free_address());
    let urls = format!("http://{plain},https://{secure},unix://plain.sock,unixs://secure.sock");
    let http_urls = format!("http://{http},https://{https}");
    place.start(&format!(
        "quoin --listen-client-urls {urls} --listen-client-http-urls {http_urls} \
         --cert-file pki/localhost.crt --key-file pki/localhost.key --trusted-ca-file pki/ca.crt"
    ));
    place.wait_for_logs("ready to serve client requests", 1);
    place.exports =
        "export QUOINCTL_CACERT=pki/ca.crt QUOINCTL_CERT=pki/client.crt ETCDCTL_KEY=pki/client.key"
            .to_owned();
    let native = [
        ("put key value", "OK"),
        ("lock name true", ""),
        ("history key", "value"),
        ("endpoint health", ""),
        ("shell <<<'get key'", "value"),
    ];
    // These have always worked at an address for HTTP, too.
    let others = [
        ("member list", "started"),
        ("endpoint status", "3.7"),
        ("endpoint hashkv", ","),
        ("recover", "No recovery is needed"),
        ("defrag", "Finished"),
        ("auth status", "false"),
        ("top --reports 1 --interval 1", "writes/s"),
        (
            "snapshot save backup && quoinctl snapshot check backup",
            "saved",
        ),
    ];
    let all = native.iter().chain(&others);
    let cases = urls
        .split(',')
        .flat_map(|url| all.clone().map(move |case| (url, case)));
    let over_http = http_urls
        .split(',')
        .flat_map(|url| others.iter().map(move |case| (url, case)));
    for (url, (command, expected)) in cases.chain(over_http) {
        let said = place.run(&format!("quoinctl --endpoints {url} {command}"));
        assert!(said.contains(expected), "{url} {command}: {said}");
    }
    for command in ["get key", "member list"] {
        let run = |flags: &str| format!("quoinctl --endpoints {secure} {command} {flags}");
        place.run(&run("--cacert= --insecure-skip-tls-verify"));
        for (flags, expected) in [
            ("--cacert=", "no authority that this system trusts"),
            ("--cert= --key=", "asks for a client certificate"),
            (
                "--cacert= --cert= --key= --insecure-skip-tls-verify",
                "asks for a client certificate",
            ),
            ("--key=", "--cert and --key need each other"),
            ("--key=pki/ca.key", "pki/ca.key does not belong"),
            ("--cacert= --cert= --key=", "https://"),
        ] {
            let said = place.refusal(&run(flags));
            assert!(said.contains(expected), "{command} {flags}: {said}");
        }
    }
}

#[test]
fn certs_protects_its_keys_and_replaces_nothing_unasked() {
    let place = Workplace::new();
    for (arguments, expected) in [
        ("", "name the members"),
        ("a=https://b:2380", "neither a host name nor an IP address"),
        ("../a=b", "cannot name a file"),
        ("ca=b", "'ca' is taken"),
        ("a --client quoin-member", "'quoin-member' is taken"),
        ("a b a", "'a' is taken"),
    ] {
        let said = place.refusal(&format!("quoinctl certs {arguments}"));
        assert!(said.contains(expected), "{arguments}: {said}");
        assert!(!place.dir.path().join("pki").exists());
    }
    place.run("quoinctl certs a=::1,*.example.com; cp -r pki before");
    let said = place.refusal("quoinctl certs b a");
    assert!(said.contains("pki/a.crt exists"), "{said}");
    place.run("diff -r pki before");
    for name in ["ca", "a", "client"] {
        let key = fs::metadata(place.dir.path().join(format!("pki/{name}.key")));
        assert_eq!(key.expect("a key").permissions().mode() & 0o777, 0o600);
    }
    assert!(
        place
            .run("quoinctl certs --renew a")
            .contains("https://[::1]:2380")
    );
    let said = place.refusal("quoinctl certs --renew --client a");
    assert!(said.contains("belongs to a member"), "{said}");
    let said = place.refusal("truncate -s 200 pki/a.crt; quoinctl certs --renew a");
    assert!(said.contains("the hosts of 'a' are unknown"), "{said}");
    place.run("quoinctl certs --renew a=::1");
    let said = place.refusal("cp pki/a.key pki/ca.key; quoinctl certs b");
    assert!(said.contains("belongs to no authority"), "{said}");
}

#[test]
fn both_authorities_of_a_joined_file_count() {
    let (mut place, address) = (Workplace::new(), free_address());
    place.run("quoinctl certs 127.0.0.1; quoinctl certs 127.0.0.1 --dir old");
    place.serve(&format!(
        "quoin --listen-client-urls https://{address} --cert-file pki/127.0.0.1.crt --key-file pki/127.0.0.1.key"
    ));
    place.exports = format!(
        "export QUOINCTL_ENDPOINTS=https://{address} QUOINCTL_DIAL_TIMEOUT=20s QUOINCTL_COMMAND_TIMEOUT=60s"
    );
    for first in [
        "head -c -1 old/ca.crt",
        r"cat old/ca.crt; printf '\xef\xbb\xbf'",
    ] {
        place.run(&format!("({first}; cat pki/ca.crt) >both"));
        place.run("quoinctl ping --cacert both; SSL_CERT_FILE=both quoinctl ping");
    }
    let said = place.refusal("SSL_CERT_FILE=typo quoinctl ping");
    assert!(said.contains("typo cannot be read"), "{said}");
}
