//! CAs and certificates for tests, and a server that uses them.

use crate::server::{Server, command};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::KeyUsagePurpose::{CrlSign, KeyCertSign};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// A certificate with its intermediates, and its key, as PEM.
#[derive(Clone)]
pub struct Identity {
    /// The certificate, followed by its intermediates.
    pub cert: String,
    /// The private key.
    pub key: String,
}

/// A certificate authority.
pub struct Authority {
    /// The CA's own certificate.
    pub pem: String,
    params: CertificateParams,
    issuer: Issuer<'static, KeyPair>,
}

fn named(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect("valid hosts");
    params.distinguished_name.push(DnType::CommonName, name);
    // Python's clients verify strictly, so they require this extension, and the key usage of a CA.
    params.use_authority_key_identifier_extension = true;
    params
}

impl Authority {
    /// Returns a root CA with this common name.
    pub fn new(name: &str) -> Authority {
        Authority::create(name, None)
    }

    /// Returns an intermediate CA.
    pub fn below(&self, name: &str) -> Authority {
        Authority::create(name, Some(self))
    }

    /// Returns a self-signed certificate that is not a CA, and what its owner can sign with it.
    pub fn pretended(name: &str) -> (Identity, Authority) {
        let (params, key) = (named(name, &[]), KeyPair::generate().expect("a key"));
        let pem = params.self_signed(&key).expect("signed").pem();
        let identity = Identity {
            cert: pem.clone(),
            key: key.serialize_pem(),
        };
        (
            identity,
            Authority {
                pem,
                params: params.clone(),
                issuer: Issuer::new(params, key),
            },
        )
    }

    fn create(name: &str, parent: Option<&Authority>) -> Authority {
        let (mut params, key) = (named(name, &[]), KeyPair::generate().expect("a key"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyCertSign, CrlSign];
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Authority {
            pem: certificate.expect("signed").pem(),
            params: params.clone(),
            issuer: Issuer::new(params, key),
        }
    }

    /// Returns another certificate of this root CA, with the same name and key; `change` edits it
    /// before it is signed.
    pub fn reissue(&self, change: impl FnOnce(&mut CertificateParams)) -> String {
        let mut params = self.params.clone();
        change(&mut params);
        params.self_signed(self.issuer.key()).expect("signed").pem()
    }

    /// Returns a certificate for a client or server on the loopback address.
    pub fn issue(&self, name: &str) -> Identity {
        self.issue_with(name, &["127.0.0.1"], |_| {})
    }

    /// Returns a certificate for these hosts; `change` edits it before it is signed.
    pub fn issue_with(
        &self,
        name: &str,
        hosts: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Identity {
        let (mut params, key) = (named(name, hosts), KeyPair::generate().expect("a key"));
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        change(&mut params);
        Identity {
            cert: params.signed_by(&key, &self.issuer).expect("signed").pem(),
            key: key.serialize_pem(),
        }
    }

    /// Like `issue`, with a serial number that can be revoked.
    pub fn issue_numbered(&self, serial: u64) -> Identity {
        self.issue_with("numbered", &["127.0.0.1"], |params| {
            params.serial_number = Some(serial.into());
        })
    }

    /// Returns a CRL with these serial numbers.
    pub fn revoke(&self, serials: &[u64]) -> rcgen::CertificateRevocationList {
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("signed")
    }
}

/// A directory with the files `ca`, `cert`, `key` and `crl`, which revokes the serial number 13.
pub struct Files {
    /// The directory, which is removed when it is dropped.
    pub dir: TempDir,
    /// The CA in `ca`, which has signed the other files.
    pub authority: Authority,
}

impl Default for Files {
    fn default() -> Files {
        Files::new()
    }
}

impl Files {
    /// Creates the directory and its files.
    pub fn new() -> Files {
        let files = Files {
            dir: tempfile::tempdir().expect("a temporary directory"),
            authority: Authority::new("authority"),
        };
        files.write("ca", &files.authority.pem);
        files.write("crl", files.authority.revoke(&[13]).der());
        let hosts = ["127.0.0.1", "localhost"];
        files.write_identity("", &files.authority.issue_with("server", &hosts, |_| {}));
        files
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Creates or replaces a file in the directory.
    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(name), bytes).expect("written");
    }

    /// Writes the files `cert` and `key`, with a prefix before their names.
    pub fn write_identity(&self, prefix: &str, identity: &Identity) {
        self.write(&format!("{prefix}cert"), &identity.cert);
        self.write(&format!("{prefix}key"), &identity.key);
    }

    /// Returns the command of a server in this directory that listens with TLS. `flags` are separated by
    /// spaces.
    pub fn command(&self, flags: &str) -> Command {
        let mut command = command(&self.path("data"));
        command.current_dir(self.dir.path());
        command.arg("--listen-client-urls=https://127.0.0.1:0");
        command.args(flags.split_whitespace());
        command
    }

    /// Starts a server that requires certificates of its clients.
    pub fn start(&self, flags: &str) -> Server {
        Server::start_as(&mut self.command(&format!("{MUTUAL} {flags}")))
    }
}

/// The flags for the files of [`Files`].
pub const MUTUAL: &str =
    "--cert-file=cert --key-file=key --trusted-ca-file=ca --client-cert-auth --client-crl-file=crl";
