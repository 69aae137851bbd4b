//! Settings that ask for protection, and would have no effect, are refused.

use super::{Command, FlagError, parse};

fn given(flags: &str, variable: &str, file: &str) -> Result<Command, FlagError> {
    let args = flags.split_whitespace().map(str::to_owned);
    let variables = [(variable.to_owned(), "x".to_owned())];
    parse(args, &variables, |_| Ok(file.to_owned()))
}

#[test]
fn a_ca_needs_a_listener_with_tls() {
    for (side, urls) in [("", "client"), ("peer-", "peer")] {
        let files = format!("--{side}cert-file=c --{side}key-file=k --{side}trusted-ca-file=a");
        let files = format!("{files} --{side}client-cert-auth");
        let flags = format!("{files} --listen-{urls}-urls=http://127.0.0.1:1");
        let refusal = given(&flags, "A", "").unwrap_err().0;
        assert!(refusal.contains("would check no certificate"), "{refusal}");
        given(&format!("{flags},https://127.0.0.1:2"), "A", "").unwrap();
        assert_eq!(given(&files, "A", "").is_ok(), urls == "peer");
    }
}

#[test]
fn a_misspelled_variable_for_protection_or_data_is_refused() {
    for (given_name, meant) in [
        ("ETCD_DATADIR", "ETCD_DATA_DIR"),
        ("ETCD_CLIENT_CRL_FIEL", "ETCD_CLIENT_CRL_FILE"),
        ("ETCD_PEER_CERT_ALLOWED_CNS", "ETCD_PEER_CERT_ALLOWED_CN"),
    ] {
        let refusal = given("", given_name, "").unwrap_err().0;
        assert!(refusal.contains(&format!("mean {meant}?")), "{refusal}");
    }
    for foreign in ["PORT", "SERVICE_HOST", "BASE_DIR", "BIN_DIR", "SSL_DIR"] {
        given("", &format!("ETCD_{foreign}"), "").unwrap();
    }
}

#[test]
fn a_second_section_for_tls_is_refused() {
    let file = "peer-transport-security: {trusted-ca-file: a}\n\
                peer-transport-security: {cert-file: c, key-file: k}";
    let refusal = given("--config-file=f", "A", file).unwrap_err().0;
    assert!(refusal.contains("merge the two"), "{refusal}");
}
