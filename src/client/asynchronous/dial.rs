//! Opens connections in the background, so that no caller's deadline or cancellation ends an attempt.

use std::io;
use std::time::Instant;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::select;
use tokio::time::timeout_at;

use crate::shared::{Dial, Opened};
use crate::{ClientError, ClientOptions, raw::Receiver};
use quoin_transport::{AsyncStream, Connector, Protocol};

/// Makes an attempt in a task, which passes the result to `report`.
pub fn spawn(
    mut dial: Dial,
    options: &ClientOptions,
    connector: &Connector,
    report: impl FnOnce(Dial, Opened<AsyncStream>) + Send + 'static,
) {
    let (options, connector) = (options.clone(), connector.clone());
    tokio::spawn(async move {
        let opened = connect_while_wanted(&mut dial, &options, &connector).await;
        report(dial, opened);
    });
}

/// Like [`connect`], but fails as soon as the dialer no longer waits for the attempt.
pub async fn connect_while_wanted(
    dial: &mut Dial,
    options: &ClientOptions,
    connector: &Connector,
) -> Opened<AsyncStream> {
    select! {
        opened = connect(&dial.address, dial.limit, options, connector) => opened,
        () = dial.wanted.closed() => Err(ClientError::io(io::ErrorKind::ConnectionAborted)),
    }
}

/// Connects, exchanges preambles, and negotiates the features of the protocol, all before `limit`.
pub async fn connect(
    address: &str,
    limit: Instant,
    options: &ClientOptions,
    connector: &Connector,
) -> Opened<AsyncStream> {
    timeout_at(limit.into(), handshake(address, limit, options, connector))
        .await
        .unwrap_or_else(|_| Err(ClientError::io(io::ErrorKind::TimedOut)))
}

async fn handshake(
    address: &str,
    limit: Instant,
    options: &ClientOptions,
    connector: &Connector,
) -> Opened<AsyncStream> {
    let mut stream = AsyncStream::open(address, connector, Protocol::Native, limit).await?;
    let (mut receiver, first_bytes) = Receiver::opening(&options.buffers, true);
    stream.write_all(&first_bytes).await?;
    stream.flush().await?;
    while !receiver.handshake_done()? {
        match stream.read(receiver.space()).await? {
            0 => return Err(ClientError::io(io::ErrorKind::UnexpectedEof)),
            bytes => receiver.received(bytes),
        }
    }
    Ok((stream, receiver))
}
