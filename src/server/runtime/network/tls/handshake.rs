//! The handshake of a client's connection: moves its bytes, and enforces its limits.

use super::acceptor::TlsAcceptor;
use super::session::TlsSession;
use crate::config::Side;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::listen::{ListenerKind, ListenerTls};
use crate::runtime::network::transport::Transport;
use crate::runtime::tls::{Alpn, Closer, explain};
use quoin_front::SocketAction;
use quoin_state::limits;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How long the TLS handshake of a client may take, from the moment at which it is accepted.
const HANDSHAKE_MS: u64 = 5_000;

/// The first byte of a handshake. None of the other protocols begins with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The most bytes that are read at once. rustls buffers four times as many after the handshake.
const READ_BYTES: usize = 4 * limits::KIB;

/// The response to a client without TLS, as in Go.
const NOT_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Prepares a connection of a listener with TLS for its protocol; returns whether it may be served.
pub async fn secure(
    handle: &ConnectionHandle,
    transport: &mut Transport,
    tls: &ListenerTls,
) -> bool {
    let closer = poll_fn(|cx| Poll::Ready(Arc::new(Closer::waking(cx.waker().clone())))).await;
    let mut deadline = pin!(sleep(Duration::from_millis(HANDSHAKE_MS)));
    let mut handshake = pin!(run(handle, transport, tls, &closer));
    poll_fn(|cx| {
        handle.register_task(cx);
        let action = handle.with_front(|front| front.socket_action());
        if matches!(action, SocketAction::Close | SocketAction::CloseWrite) {
            return Poll::Ready(false);
        }
        if closer.is_closed() {
            handle
                .log_refusal("too many handshakes are unfinished, and its handshake is the oldest");
            return Poll::Ready(false);
        }
        if deadline.as_mut().poll(cx).is_ready() {
            handle.log_refusal("it has not completed its handshake in time");
            return Poll::Ready(false);
        }
        handshake.as_mut().poll(cx).map(|done| done.is_some())
    })
    .await
}

async fn run(
    handle: &ConnectionHandle,
    transport: &mut Transport,
    tls: &ListenerTls,
    closer: &Arc<Closer>,
) -> Option<()> {
    let input = read(transport).await?;
    if input[0] == HANDSHAKE_RECORD {
        return shake_hands(handle, transport, &tls.acceptor, closer, input).await;
    }
    if tls.allows_plain {
        transport.unread(input);
        return Some(());
    }
    handle.log_refusal("it does not use TLS; connect to an https:// endpoint");
    refuse(transport, NOT_TLS).await
}

async fn shake_hands(
    handle: &ConnectionHandle,
    transport: &mut Transport,
    acceptor: &TlsAcceptor,
    closer: &Arc<Closer>,
    mut input: Vec<u8>,
) -> Option<()> {
    let alpn = match handle.listener_kind {
        ListenerKind::GrpcAndNative => Alpn::Http2,
        ListenerKind::Http => Alpn::Http1,
        ListenerKind::AllProtocols | ListenerKind::Metrics => Alpn::Both,
    };
    let log = |error: &rustls::Error| handle.log_refusal(explain(error, Side::Clients));
    let (mut handshake, permit) = acceptor.begin(alpn, closer).inspect_err(log).ok()?;
    let mut received = 0;
    while received < limits::HANDSHAKE_BYTES_MAX {
        received += input.len();
        let stepped = acceptor.step(handshake, input).await?;
        handshake = stepped.handshake;
        let admission = match stepped.result {
            Ok(admission) => admission,
            Err(error) => {
                log(&error);
                drop((handshake, permit));
                return refuse(transport, &stepped.output).await;
            }
        };
        write_all(transport, &stepped.output).await?;
        if let Some(admission) = admission {
            if let Some(user) = admission.user() {
                handle.with_front(|front| front.set_common_name(user));
            }
            // gRPC clients offer only HTTP/2. Probes, scrapers and browsers offer both versions, and
            // need their pages most while the member turns gRPC clients away.
            let has_chosen_http2 = handshake.connection.alpn_protocol() == Some(b"h2");
            if handle.listener_kind == ListenerKind::AllProtocols
                && has_chosen_http2
                && handshake.hello.offers_http1()
            {
                handle.with_front(|front| front.require_http1());
            }
            transport.encrypt(TlsSession::new(handshake.connection, admission));
            return permit.finish().then_some(());
        }
        input = read(transport).await?;
    }
    handle.log_refusal("its handshake is longer than 32 KiB; shorten its certificate chain");
    None
}

/// Sends the reason of a refusal, and waits until the client closes the connection. Closing a socket
/// with unread input would reset the connection, and the reason could be lost.
async fn refuse(transport: &mut Transport, reason: &[u8]) -> Option<()> {
    write_all(transport, reason).await?;
    poll_fn(|cx| transport.poll_close_write(cx)).await.ok()?;
    for _ in 0..limits::HANDSHAKE_BYTES_MAX / READ_BYTES {
        read(transport).await?;
    }
    None
}

/// Returns at least one byte; `None` if the connection has ended.
async fn read(transport: &mut Transport) -> Option<Vec<u8>> {
    poll_fn(|cx| {
        let mut bytes = [0; READ_BYTES];
        transport.poll_read(cx, &mut bytes).map(|read| {
            let count = read.ok().filter(|count| *count > 0)?;
            Some(bytes[..count].to_vec())
        })
    })
    .await
}

async fn write_all(transport: &mut Transport, mut bytes: &[u8]) -> Option<()> {
    while !bytes.is_empty() {
        let written = poll_fn(|cx| transport.poll_write(cx, bytes)).await;
        bytes = &bytes[written.ok().filter(|count| *count > 0)?..];
    }
    Some(())
}
