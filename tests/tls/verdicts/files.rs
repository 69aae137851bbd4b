//! Gives etcdctl and quoin's client the same files. Each reads them as its server does.

use super::cases::Verdict::{self, Admitted, OnlyQuoin, Refused};
use super::chains::mismatch;
use super::ends::{etcdctl_accepts, quoin_accepts};
use super::maker::{made_by, openssl};
use crate::pki::{Authority, Files};
use crate::programs::program;
use quoin_transport::tls::DialSettings;
use quoin_transport::tls::pem::Source;
use std::process::Command;

/// What a file contains, and the verdict on it.
type Row = (String, Verdict);

#[rustfmt::skip]
fn authorities(files: &Files) -> Vec<Row> {
    let (ca, other) = (&files.authority.pem, Authority::new("other").pem);
    let run = |line| openssl(files.dir.path(), line);
    vec![
        (run("x509 -in ca -trustout"), Admitted),
        (run("x509 -in ca -text"), Admitted),
        (ca.replace(" CERT", " X509 CERT"), Admitted),
        (ca.replacen('\n', "\nComment: ours\n\n", 1), Admitted),
        (run("x509 -in ca -addreject serverAuth") + &other, Refused("openssl x509")),
        (run("crl2pkcs7 -nocrl -certfile ca") + &other, Refused("openssl pkcs7")),
        (run("pkey -in key") + ca, OnlyQuoin),
        (ca.replace('\n', "\r\n"), Admitted),
        (ca.replace('\n', " \t\n"), Admitted),
        (ca.replace('\n', "\n    "), OnlyQuoin),
        (ca.replace('\n', " "), OnlyQuoin),
        (ca.replace('\n', "\\n"), Refused("\\n in place of line breaks")),
        (format!("{ca:?}"), Refused("\\n in place of line breaks")),
        (format!("\"{ca}\""), Refused("quotation marks")),
        (ca.replace("-----", "\u{2014}\u{2013}"), Refused("word processor")),
        (ca.replace(' ', "\u{a0}"), Refused("word processor")),
        (ca.replace('\n', "<br>\n"), Refused("contains '<'")),
        (run("base64 -in ca"), Refused("base64 -d")),
        ("{{ .Values.ca }}\n".to_owned(), Refused("template")),
        ("\n".to_owned(), Refused("is empty")),
        (run("req -new -key key -subj /CN=a"), Refused("CERTIFICATE REQUEST")),
    ]
}

#[rustfmt::skip]
fn certificates(files: &Files, cert: &str) -> Vec<Row> {
    let run = |line| openssl(files.dir.path(), line);
    vec![
        (run("crl2pkcs7 -nocrl -certfile ca") + cert, Admitted),
        (run("x509 -in ca -addtrust serverAuth") + cert, Admitted),
        (run("x509 -in ca -trustout") + cert, Admitted),
        (run("x509 -in cert -trustout"), Refused("openssl x509")),
        (run("crl2pkcs7 -nocrl -certfile cert"), Refused("openssl pkcs7")),
        (run("x509 -in ca") + cert, Refused("before the intermediates")),
    ]
}

#[rustfmt::skip]
fn keys(files: &Files) -> Vec<Row> {
    let run = |line| openssl(files.dir.path(), line);
    let (old, new) = (run("pkey -in key -traditional"), run("pkey -in key"));
    let relabelled = |key: &str, label: &str| {
        let body = key.lines().filter(|line| !line.starts_with('-'));
        let body = Vec::from_iter(body).join("\n");
        (format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"), Admitted)
    };
    vec![
        relabelled(&old, "PRIVATE KEY"),
        relabelled(&old, "ECDSA PRIVATE KEY"),
        relabelled(&new, "RSA PRIVATE KEY"),
        relabelled(&new, "EC PRIVATE KEY"),
        (run("pkey -in key -aes128 -passout pass:secret"), Refused("has a password")),
        (run("pkey -in key -traditional -aes128 -passout pass:secret"), Refused("has a password")),
        (run("pkey -in key -pubout"), Refused("PUBLIC KEY")),
        (new.replace('\n', "\\n"), Refused("\\n in place of line breaks")),
    ]
}

#[test]
fn a_file_that_etcd_reads_is_read_and_any_other_gets_its_cause() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let files = Files::new();
    let server = files.authority.issue("server");
    let mut wrong = Vec::new();
    let mut compare = |changed: &str, rows: Vec<Row>| {
        let path = |name| files.path(if name == changed { "changed" } else { name });
        let source = |name| Source::File(path(name));
        for (text, verdict) in rows {
            files.write("changed", &text);
            let mut command = Command::new(&etcdctl);
            for (flag, name) in [("--cacert", "ca"), ("--cert", "cert"), ("--key", "key")] {
                command.arg(flag).arg(path(name));
            }
            let by_etcd = etcdctl_accepts(&mut command, files.dir.path(), "127.0.0.1", &server);
            let settings = DialSettings {
                authorities: Some(source("ca")),
                identity: Some((source("cert"), source("key"))),
                ..DialSettings::default()
            };
            let by_quoin = quoin_accepts(settings, "127.0.0.1", &server);
            let what = mismatch(verdict, by_etcd, &by_quoin);
            wrong.extend(what.map(|what| format!("{changed} {text:.40}: {what}")));
        }
    };
    compare("ca", authorities(&files));
    for tool in ["cfssl", "openssl-v1"] {
        let identity = made_by(tool).identity;
        files.write_identity("", &identity);
        compare("cert", certificates(&files, &identity.cert));
        compare("key", keys(&files));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
