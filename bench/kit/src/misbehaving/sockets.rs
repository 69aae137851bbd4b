//! Connections on which a client sends bytes of its own making.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::{Result, frames};
use crate::PATIENCE;

/// Opens a connection and sends these bytes, which the server must accept.
pub fn open(server: SocketAddr, bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.write_all(bytes)?;
    Ok(stream)
}

/// Opens a connection for HTTP/2 with these settings, and offers the server these frames. The server
/// may stop reading them, or close the connection.
pub fn offer(server: SocketAddr, settings: &[(u16, u32)], bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = open(server, &frames::greeting(settings))?;
    stream.set_write_timeout(Some(Duration::from_secs(1)))?;
    let _ = stream.write_all(bytes);
    Ok(stream)
}

/// Opens `count` connections, each as [`offer`] does.
pub fn offer_on_many(
    count: usize,
    server: SocketAddr,
    settings: &[(u16, u32)],
    bytes: &[u8],
) -> Result<Vec<TcpStream>> {
    (0..count).map(|_| offer(server, settings, bytes)).collect()
}

/// Reads and discards what arrives, in a thread that ends when the connection does.
pub fn discard_input(stream: &TcpStream) -> Result<JoinHandle<()>> {
    let mut stream = stream.try_clone()?;
    Ok(thread::spawn(move || {
        let mut scratch = vec![0; 1 << 18];
        while stream.read(&mut scratch).is_ok_and(|count| count > 0) {}
    }))
}
