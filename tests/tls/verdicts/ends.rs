//! Ends of connections that present any chain, and an etcd to present it to.

use crate::client::{Client, get};
use crate::pki::{Files, Identity};
use crate::server::ports::free_address;
use quoin_testkit::{EtcdServer, PATIENCE, Process, wait_for};
use quoin_transport::tls::{DialSettings, Dialler};
use quoin_transport::{Encryption as _, Protocol};
use rustls::crypto::aws_lc_rs::{default_provider, sign::any_supported_type};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, SupportedProtocolVersion};
use serde_json::json;
use std::net::SocketAddr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::{fs, thread};

/// Does not check that the key belongs to the certificate.
fn presenting(identity: &Identity) -> Arc<SingleCertAndKey> {
    let chain = CertificateDer::pem_slice_iter(identity.cert.as_bytes());
    let chain = chain.collect::<Result<_, _>>().expect("certificates");
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("a key");
    let key = any_supported_type(&key).expect("a usable key");
    Arc::new(CertifiedKey::new(chain, key).into())
}

/// Returns whether the server with these files answers a client.
pub fn is_served(
    files: &Files,
    address: SocketAddr,
    identity: &Identity,
    version: &'static SupportedProtocolVersion,
) -> bool {
    let mut client = Client::with_versions(&files.authority.pem, None, &[version]);
    client.0.client_auth_cert_resolver = presenting(identity);
    let page = get(&mut client.connect(address), "/version");
    page.is_ok_and(|page| page.starts_with("HTTP/1.1 200"))
}

/// Starts an etcd that admits clients with these common names.
pub fn start_etcd(program: &Path, files: &Files, names: &[&str]) -> (EtcdServer, SocketAddr) {
    let (address, peer) = (free_address(), format!("http://{}", free_address()));
    let settings = json!({
        "data-dir": "etcd",
        "unsafe-no-fsync": true,
        "heartbeat-interval": 10,
        "election-timeout": 100,
        "listen-client-urls": format!("https://{address}"),
        "advertise-client-urls": format!("https://{address}"),
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": format!("default={peer}"),
        "enable-grpc-gateway": false,
        "client-transport-security": {
            "cert-file": "cert", "key-file": "key", "trusted-ca-file": "ca", "allowed-cn": names,
        },
    });
    files.write("etcd.json", settings.to_string());
    let mut command = Command::new(program);
    command.current_dir(files.dir.path());
    command.arg("--config-file=etcd.json");
    (EtcdServer::start_as(command, address), address)
}

/// Returns whether the client completes the handshake.
fn serve(mut socket: UnixStream, identity: &Identity) -> bool {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("supported versions")
        .with_no_client_auth()
        .with_cert_resolver(presenting(identity));
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.send_tls13_tickets = 0;
    socket.set_read_timeout(Some(PATIENCE)).expect("set");
    let mut session = ServerConnection::new(Arc::new(config)).expect("a session");
    let _ = session.complete_io(&mut socket);
    !session.is_handshaking()
}

/// Returns whether etcdctl, with these flags, accepts a server at this host.
pub fn etcdctl_accepts(command: &mut Command, dir: &Path, host: &str, server: &Identity) -> bool {
    // It takes the host from the name of a socket, so no name has to be resolved.
    let socket = format!("{host}:1");
    let listener = UnixListener::bind(dir.join(&socket)).expect("a socket");
    listener.set_nonblocking(true).expect("set");
    command.current_dir(dir).args([
        &format!("--endpoints=unixs://{socket}"),
        "--dial-timeout=120s",
        "--command-timeout=120s",
        "get",
        "key",
    ]);
    let mut etcdctl = Process::start(command);
    let accepted = wait_for("etcdctl connects or ends", || match listener.accept() {
        Ok(accepted) => Some(Some(accepted)),
        Err(_) => (!etcdctl.is_running()).then_some(None),
    });
    fs::remove_file(dir.join(socket)).expect("removed");
    accepted.is_some_and(|(socket, _)| serve(socket, server))
}

/// Returns the error with which quoin's clients refuse these settings, or a server at this host.
pub fn quoin_accepts(settings: DialSettings, host: &str, server: &Identity) -> Result<(), String> {
    let session = Dialler::new(settings)?.begin(host, Protocol::Http2);
    let session = session.map_err(|error| error.to_string())?;
    let (mut own, other) = UnixStream::pair().expect("sockets");
    thread::scope(|scope| {
        scope.spawn(|| serve(other, server));
        let ended = session.handshake(&mut own);
        drop(own);
        ended.map_err(|error| error.to_string())
    })
}
