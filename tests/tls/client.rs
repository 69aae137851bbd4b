//! A client with TLS, for HTTP/1.1 and the native protocol.

use crate::pki::{Files, Identity};
use crate::server::open_tcp;
use quoin::api::{PutRequest, Request};
use quoin::client::raw::{Connection, Options, RawReply};
use quoin::wire::Reply;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

pub type Stream = StreamOwned<ClientConnection, TcpStream>;

/// What a client trusts and presents.
pub struct Client(pub ClientConfig);

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes());
    all.map(|der| der.expect("a certificate")).collect()
}

impl Client {
    pub fn new(authorities: &str, identity: Option<&Identity>) -> Client {
        Client::with_versions(authorities, identity, rustls::ALL_VERSIONS)
    }

    /// Returns a client that the servers with these files admit.
    pub fn of(files: &Files) -> Client {
        Client::new(&files.authority.pem, Some(&files.authority.issue("client")))
    }

    pub fn with_versions(
        authorities: &str,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Client {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(authorities));
        let builder = ClientConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ))
        .with_protocol_versions(versions)
        .expect("supported versions")
        .with_root_certificates(roots);
        Client(match identity {
            None => builder.with_no_client_auth(),
            Some(Identity { cert, key }) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
                builder
                    .with_client_auth_cert(certificates(cert), key)
                    .expect("a pair")
            }
        })
    }

    /// Connects; the handshake happens with the first read or write.
    pub fn connect(&self, address: SocketAddr) -> Stream {
        let connection = ClientConnection::new(Arc::new(self.0.clone()), address.ip().into());
        StreamOwned::new(connection.expect("a session"), open_tcp(address))
    }

    /// Returns the whole response to a request for a page.
    pub fn get(&self, address: SocketAddr, path: &str) -> io::Result<String> {
        get(&mut self.connect(address), path)
    }

    pub fn native(&self, address: SocketAddr) -> Native {
        Native {
            stream: self.connect(address),
            connection: Connection::new(Options::default()),
        }
    }
}

/// Requests a page, and returns everything up to the end of the stream.
pub fn get(stream: &mut (impl Read + Write), path: &str) -> io::Result<String> {
    get_with(stream, path, "")
}

/// Like [`get`], with more lines of headers.
pub fn get_with(stream: &mut (impl Read + Write), path: &str, headers: &str) -> io::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: any\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// A connection with the native protocol.
pub struct Native {
    pub stream: Stream,
    connection: Connection,
}

impl Native {
    pub fn send(&mut self, request: &Request<'_>) -> io::Result<()> {
        self.connection
            .request(request, 1)
            .expect("it can be encoded");
        let bytes = self.connection.to_send().to_vec();
        self.connection.sent(bytes.len());
        self.stream.write_all(&bytes)?;
        self.stream.flush()
    }

    pub fn receive<R>(&mut self, read: impl FnOnce(RawReply<'_>) -> R) -> io::Result<R> {
        loop {
            if let Some(reply) = self.connection.next_reply().map_err(io::Error::other)? {
                return Ok(read(reply));
            }
            match self.stream.read(self.connection.space())? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => self.connection.received(count),
            }
        }
    }

    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.send(&Request::Put(PutRequest::new(key, value)))?;
        self.receive(|reply| assert!(matches!(reply.body, Reply::Put { .. }), "{reply:?}"))
    }
}
