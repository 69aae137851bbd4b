//! Presents each chain to etcd and to quoin, as that of a client and as that of a server.

use super::cases::{self, Case, Verdict};
use super::ends::{etcdctl_accepts, is_served, quoin_accepts, start_etcd};
use super::maker::{Chain, Maker, USER, made_by};
use crate::pki::Files;
use crate::programs::program;
use quoin::client::{BlockingClient, ClientOptions, Security, TlsOptions};
use quoin_transport::tls::DialSettings;
use quoin_transport::tls::pem::Source;
use rustls::version::{TLS12, TLS13};
use std::net::SocketAddr;
use std::process::Command;

/// The common names of all leaves.
const NAMES: [&str; 3] = [USER, "a.example.org", "Jürgen"];

fn chains(files: &Files) -> Vec<(Case, Chain)> {
    let mut maker = Maker::new(files.dir.path());
    let made = cases::all().into_iter().map(|case| {
        let chain = maker.chain(&case.plans);
        (case, chain)
    });
    let recorded = [
        ("cfssl", Verdict::Admitted),
        ("keytool", Verdict::Admitted),
        ("openssl-v1", Verdict::Refused("does not name the host")),
    ];
    let recorded = recorded.map(|(tool, as_server)| {
        let case = Case {
            name: tool.to_owned(),
            plans: Vec::new(),
            as_client: Verdict::Admitted,
            as_server,
            host: "localhost",
        };
        (case, made_by(tool))
    });
    made.chain(recorded).collect()
}

/// Returns what is wrong with the two verdicts.
pub fn mismatch(expected: Verdict, etcd: bool, quoin: &Result<(), String>) -> Option<String> {
    let is_right = match (expected, quoin) {
        (Verdict::Admitted, Ok(())) => etcd,
        (Verdict::OnlyQuoin, Ok(())) => !etcd,
        (Verdict::Refused(why), Err(said)) => !etcd && said.contains(why),
        (Verdict::OnlyEtcd(why), Err(said)) => etcd && said.contains(why),
        _ => false,
    };
    (!is_right).then(|| format!("expected {expected:?}; etcd admits: {etcd}; quoin: {quoin:?}"))
}

fn ping(address: SocketAddr, files: &Files, chain: &Chain) -> Result<(), String> {
    let tls = TlsOptions::default()
        .ca_pem(format!("{}{}", files.authority.pem, chain.authorities))
        .identity_pem(&*chain.identity.cert, &*chain.identity.key);
    let security = Security::default().with_tls(tls);
    let security = security.map_err(|error| error.to_string())?;
    let endpoints = [address.to_string()];
    let client = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
    client.ping().map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_chain_gets_the_verdict_that_etcd_gives_it() {
    let (Some(etcd), Some(etcdctl)) = (program("etcd"), program("etcdctl")) else {
        return;
    };
    let files = Files::new();
    let chains = chains(&files);
    let listed = chains.iter().map(|(_, chain)| &*chain.authorities);
    files.write("ca", String::from_iter(listed));
    let (_etcd, at_etcd) = start_etcd(&etcd, &files, &NAMES);
    let names = NAMES.join(",");
    let quoin = files.start(&format!("--client-cert-allowed-cn={names}"));
    let mut wrong = Vec::new();
    for (case, chain) in &chains {
        let mut note = |role: &str, what: Option<String>| {
            wrong.extend(what.map(|what| format!("{}, {role}: {what}", case.name)));
        };
        let by_etcd = is_served(&files, at_etcd, &chain.identity, &TLS13);
        let by_quoin = ping(quoin.address, &files, chain);
        note("as client", mismatch(case.as_client, by_etcd, &by_quoin));
        if is_served(&files, quoin.address, &chain.identity, &TLS12) != by_quoin.is_ok() {
            note("as client", Some("TLS 1.2 differs".to_owned()));
        }

        let authorities = format!("{}{}", files.authority.pem, chain.authorities);
        files.write("listed", authorities);
        let mut command = Command::new(&etcdctl);
        command.arg("--cacert=listed");
        let by_etcd = etcdctl_accepts(&mut command, files.dir.path(), case.host, &chain.identity);
        let settings = DialSettings {
            authorities: Some(Source::File(files.path("listed"))),
            ..DialSettings::default()
        };
        let by_quoin = quoin_accepts(settings, case.host, &chain.identity);
        note("as server", mismatch(case.as_server, by_etcd, &by_quoin));
    }
    let (count, all) = (wrong.len(), chains.len());
    assert!(
        count == 0,
        "{count} for {all} chains:\n{}",
        wrong.join("\n")
    );
}
