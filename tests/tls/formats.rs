//! Certificates and keys as people have them, and files that cannot be used.

use crate::client::Client;
use crate::pki::{Authority, Files, Identity, MUTUAL};
use crate::server::refused;
use crate::skip::skip;
use quoin::client::{BlockingClient, ClientOptions, Security, TlsOptions};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn chains_bundles_and_files_from_other_systems_are_read() {
    let files = Files::new();
    let (intermediate, other) = (
        files.authority.below("intermediate"),
        Authority::new("other"),
    );
    let chain = |name| {
        let Identity { cert, key } = intermediate.issue(name);
        let cert = cert + &intermediate.pem;
        Identity { cert, key }
    };
    let own = chain("server");
    let both = format!(
        "Bag Attributes\n    name: a\n{}subject=CN = a\n{}\nthe end",
        own.key, own.cert
    );
    files.write("both", both.replace('\n', "\r\n"));
    files.write(
        "ca",
        format!(
            "\u{feff}{}# another\n\n{}",
            other.pem,
            files.authority.pem.trim_end()
        ),
    );
    files.write("crl", files.authority.revoke(&[]).pem().expect("a list"));
    let server = files.start("--cert-file=both --key-file=both");
    for identity in [chain("client"), other.issue("client")] {
        let client = Client::new(&files.authority.pem, Some(&identity));
        client
            .native(server.address)
            .put(b"k", b"v")
            .expect("a write");
    }
}

#[test]
fn every_block_of_a_joined_file_counts() {
    let files = Files::new();
    let (other, below) = (Authority::new("other"), files.authority.below("below"));
    let (own, client) = (below.issue("server"), below.issue("client"));
    let lists = [12, 13].map(|serial| files.authority.revoke(&[serial]));
    let [first, second] = lists.each_ref().map(|list| list.pem().expect("a list"));
    for (joint, crl) in [
        ("", format!("{}{second}", first.trim_end()).into_bytes()),
        (
            "\n\u{feff}",
            format!("{first}\u{feff}{second}").into_bytes(),
        ),
        ("\u{feff}", [&lists[0].der()[..], lists[1].der()].concat()),
        (" ", [lists[0].der(), second.as_bytes()].concat()),
    ] {
        let join =
            |parts: &[&String]| Vec::from_iter(parts.iter().map(|it| it.trim_end())).join(joint);
        let authorities = join(&[&other.pem, &files.authority.pem]);
        files.write("ca", &authorities);
        files.write("both", join(&[&own.cert, &below.pem, &own.key]));
        files.write("crl", crl);
        let server = files.start("--cert-file=both --key-file=both");
        let identity = join(&[&client.cert, &below.pem, &client.key]);
        let tls = TlsOptions::default()
            .ca_pem(authorities)
            .identity_pem(&*identity, &*identity);
        let security = Security::default().with_tls(tls).expect(joint);
        let endpoints = [server.address.to_string()];
        let library = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
        library.put("key", "value").expect(joint);
        for serial in [12, 13] {
            let revoked = files.authority.issue_numbered(serial);
            let got =
                Client::new(&files.authority.pem, Some(&revoked)).get(server.address, "/health");
            assert!(got.is_err_and(|error| error.to_string().contains("Revoked")));
        }
    }
}

#[test]
fn a_listed_certificate_that_is_not_a_ca_admits_only_itself() {
    let files = Files::new();
    let (listed, pretended) = Authority::pretended("listed");
    for others in ["", &files.authority.pem] {
        files.write("ca", format!("{others}{}", listed.cert));
        let server = files.start("");
        let get = |identity| {
            Client::new(&files.authority.pem, Some(identity)).get(server.address, "/health")
        };
        get(&listed).expect("it is listed");
        let forged = pretended.issue("root");
        assert!(get(&forged).is_err_and(|error| error.to_string().contains("UnknownCA")));
    }
}

/// Each certificate is also its own CA, and that of the client.
#[test]
fn the_keys_and_self_signed_certificates_of_openssl_are_accepted() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("openssl is missing");
    }
    for (generate, begins) in [
        ("genrsa -traditional 2048", "RSA PRIVATE KEY"),
        ("genpkey -algorithm RSA", "PRIVATE KEY"),
        ("ecparam -genkey -name prime256v1", "EC PARAMETERS"),
        ("ecparam -genkey -noout -name secp384r1", "EC PRIVATE KEY"),
        ("ecparam -genkey -noout -name secp521r1", "EC PRIVATE KEY"),
        ("genpkey -algorithm ed25519", "PRIVATE KEY"),
    ] {
        let files = Files::new();
        let openssl = |line: &str| {
            let mut command = Command::new("openssl");
            let output = command
                .current_dir(files.dir.path())
                .args(line.split(' '))
                .output();
            let output = output.expect("it starts");
            assert!(output.status.success(), "{line}: {output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let key = openssl(generate);
        assert!(
            key.starts_with(&format!("-----BEGIN {begins}")),
            "{generate}"
        );
        files.write("key", key);
        files.write(
            "cert",
            openssl("req -x509 -key key -subj /CN=a -addext subjectAltName=IP:127.0.0.1"),
        );
        let server = files.start("--trusted-ca-file=cert");
        files.write(
            "request",
            "GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
        );
        let output = Command::new("openssl")
            .current_dir(files.dir.path())
            .args(
                "s_client -quiet -verify_return_error -CAfile cert -cert cert -key key".split(' '),
            )
            .args(["-connect", &server.address.to_string()])
            .stdin(fs::File::open(files.path("request")).expect("written"))
            .output()
            .expect("it starts");
        assert!(
            output.stdout.starts_with(b"HTTP/1.1 200"),
            "{generate}: {output:?}"
        );
    }
}

#[test]
fn a_wrong_set_up_is_refused_with_the_file_and_the_cause() {
    let files = Files::new();
    let other = files.authority.issue("other");
    files.write("other", &other.key);
    files.write("cut", &other.cert[..200]);
    let whole = &files.authority.pem;
    files.write("begun", format!("{}\n{whole}", &whole[..200]));
    files.write("ended", format!("{whole}{}", &whole[200..]));
    files.write(
        "locked",
        other.key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"),
    );
    for (flags, why) in [
        (
            "--key-file=other",
            "the key in other does not belong to the first certificate in cert",
        ),
        ("--key-file=cert", "cert contains no key"),
        ("--key-file=locked", "the key in locked has a password"),
        ("--cert-file=key", "key contains no certificate"),
        ("--cert-file=cut", "cut is incomplete"),
        ("--trusted-ca-file=begun", "at line 1 has no END line"),
        ("--trusted-ca-file=ended", "starts with -----BEGIN"),
        ("--trusted-ca-file=none", "none cannot be read"),
        ("--client-crl-file=cert", "cert contains no CRL"),
        ("--key-file=", "--cert-file needs --key-file"),
        (
            "--trusted-ca-file=",
            "--client-cert-auth needs --trusted-ca-file",
        ),
        ("--tls-min-version=TLS1.1", "must be TLS1.2 or TLS1.3"),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "is newer than",
        ),
        ("--cipher-suites=NONE", "names none of the supported suites"),
    ] {
        let (code, said) = refused(&mut files.command(&format!("{MUTUAL} {flags}")));
        assert!(code == Some(1) && said.contains(why), "{flags}: {said}");
    }
}

/// The directories have what cfssl 1.6 and the library of cert-manager 1.21 have written, valid for a
/// century. cert-manager's certificate has an empty subject. The keys protect nothing.
#[test]
fn the_files_of_cfssl_and_cert_manager_are_accepted_at_both_ends() {
    for maker in ["cfssl", "cert-manager"] {
        let files = Files::new();
        let made = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/tls/made-by")
            .join(maker);
        for name in ["ca", "cert", "key"] {
            fs::copy(made.join(name), files.path(name)).expect("copied");
        }
        let server = files.start("");
        let tls = TlsOptions::default()
            .ca_file(made.join("ca"))
            .identity_files(made.join("cert"), made.join("key"));
        let security = Security::default().with_tls(tls).expect(maker);
        let endpoints = [server.address.to_string()];
        let client = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
        client.put("key", "value").expect(maker);
    }
}
