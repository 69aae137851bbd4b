//! The filter in front of a server's TLS handshake. The first byte of an input sets the size of the
//! reads, and the rest is what a client sends.

// To depend on the server for this private module would double the time of the build.
#[path = "../../../src/server/runtime/tls/hello.rs"]
mod hello;

use hello::{HelloFilter, toggle_name};
use quoin_state::limits::HANDSHAKE_BYTES_MAX;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};
use std::sync::{Arc, LazyLock};

/// The server accepts only X25519, and asks for a second hello if the first has another key share.
static SERVER: LazyLock<Arc<ServerConfig>> = LazyLock::new(|| {
    let own = rcgen::generate_simple_self_signed(["server".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(provider(&[kx_group::X25519]))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.into()], key.into());
    config.unwrap().into()
});

fn provider(groups: &[&'static dyn SupportedKxGroup]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: groups.to_vec(),
        ..default_provider()
    })
}

fn new_server() -> Connection {
    ServerConnection::new(SERVER.clone()).unwrap().into()
}

/// Returns the hellos of a client that prefers these groups, and calls the server `server.x2379`.
fn hellos(groups: &[&'static dyn SupportedKxGroup], record_bytes: Option<usize>) -> Vec<u8> {
    let mut config = ClientConfig::builder_with_provider(provider(groups))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    config.max_fragment_size = record_bytes;
    let mut client =
        ClientConnection::new(config.into(), "server.x2379".try_into().unwrap()).unwrap();
    let mut sent = Vec::new();
    client.write_tls(&mut sent).unwrap();

    let mut server = new_server();
    server.read_tls(&mut &sent[..]).unwrap();
    server.process_new_packets().unwrap();
    let mut response = Vec::new();
    server.write_tls(&mut response).unwrap();
    client.read_tls(&mut &response[..]).unwrap();
    // The client trusts no certificate, so it accepts only the request for a second hello.
    if client.process_new_packets().is_ok() {
        client.write_tls(&mut sent).unwrap();
    }
    sent
}

/// Returns a hello, one in many records, and one with a retry; each also with a port in the server's name.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for mut sent in [
        hellos(&[kx_group::X25519], None),
        hellos(&[kx_group::X25519], Some(64)),
        hellos(&[kx_group::SECP256R1, kx_group::X25519], None),
    ] {
        sent.insert(0, 0);
        seeds.push(sent.clone());
        while let Some(at) = sent.windows(5).position(|it| it == b"x2379") {
            sent[at] = b':';
        }
        seeds.push(sent);
    }
    seeds
}

/// Checks that the transcript can undo the filter, and that the reads do not affect what it passes.
pub fn run(input: &[u8]) -> bool {
    let Some((&read_bytes, sent)) = input.split_first() else {
        return false;
    };
    // The server ends a longer handshake.
    let sent = &sent[..sent.len().min(HANDSHAKE_BYTES_MAX - 1)];
    let read_bytes = usize::from(read_bytes) + 1;
    let message = sent.get(5..).unwrap_or_default();
    assert_eq!(toggle_name(&toggle_name(message)), message);

    let mut server = new_server();
    let at_once = HelloFilter::default().pass(&server, sent);
    let mut filter = HelloFilter::default();
    let reads = sent.chunks(read_bytes);
    let in_pieces: Vec<u8> = reads.flat_map(|read| filter.pass(&server, read)).collect();
    assert_eq!(in_pieces, at_once);
    assert!(at_once.is_empty() || at_once.len() == sent.len());
    // Only the type of an extension changes, between 0 and 0xff53.
    for (&before, &after) in sent.iter().zip(&at_once) {
        assert!(before == after || matches!((before, after), (0, 0xff | 0x53) | (0xff | 0x53, 0)));
    }

    let mut filter = HelloFilter::default();
    for mut read in sent.chunks(read_bytes) {
        while filter
            .read_tls(&mut server, &mut read)
            .is_ok_and(|count| count > 0)
        {
            if server.process_new_packets().is_err() {
                return false;
            }
            if read.is_empty() {
                break;
            }
        }
    }
    filter.offers_http1() && server.negotiated_cipher_suite().is_some()
}
