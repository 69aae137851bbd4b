//! Serves an accepted connection with the protocol that its client uses. The front recognizes the
//! protocol by the first bytes.

use crate::runtime::async_io::task::spawn;
use crate::runtime::network::accept::Accepted;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::tls::handshake;
use crate::runtime::network::transport::Transport;
use crate::runtime::network::{http1, http2, native};
use quoin_protocol::wire::{SniffedProtocol, sniff};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

/// The length of the preface of HTTP/2, which is enough to recognize any protocol.
const PREAMBLE_READ_BYTES: usize = 24;

/// Starts a task that serves a connection until it ends.
pub fn serve(context: &Rc<FrontContext>, mut accepted: Accepted) {
    let tls = accepted.tls.take();
    let mut transport = match Transport::new(accepted) {
        Ok(transport) => transport,
        // Health checks of load balancers do this all the time.
        Err(error) if error.kind() == std::io::ErrorKind::NotConnected => return,
        Err(error) => {
            if context.log_limit.may_log() {
                crate::log_warn!("a new connection was closed: {error}");
            }
            return;
        }
    };
    let Some(handle) = ConnectionHandle::open(context, &transport) else {
        return;
    };
    spawn(async move {
        // The box keeps the state of a handshake out of the tasks of all other connections.
        if let Some(tls) = tls
            && !Box::pin(handshake::secure(&handle, &mut transport, &tls)).await
        {
            return;
        }
        if !native::serve(&handle, &mut transport).await {
            return;
        }
        match read_preamble(&handle, &mut transport).await {
            // Released programs use the gateway only at an address that refuses HTTP/2.
            Some((SniffedProtocol::Http2, _)) if handle.listener_kind == ListenerKind::Http => {
                handle.log_refusal(
                    "HTTP/2 is not served at this address; use HTTP/1.1, or connect to an address \
                     of --listen-client-urls",
                );
            }
            Some((SniffedProtocol::Http2, preamble)) => {
                http2::serve(handle, transport, preamble).await;
            }
            Some(_) if handle.listener_kind == ListenerKind::GrpcAndNative => {
                handle.log_refusal(
                    "HTTP/1.1 is not served at this address; connect to an address of \
                     --listen-client-http-urls",
                );
            }
            Some((_, preamble)) => http1::serve(handle, transport, preamble).await,
            None => {}
        }
    });
}

/// Returns the first bytes of an HTTP client, and the protocol that they show; `None` if the
/// connection ends first. The front has not read them if it knew that the client uses HTTP.
async fn read_preamble(
    handle: &ConnectionHandle,
    transport: &mut Transport,
) -> Option<(SniffedProtocol, Vec<u8>)> {
    let mut preamble = handle.with_front(|front| front.take_preamble());
    while sniff(&preamble) == SniffedProtocol::NeedMore {
        let mut bytes = [0; PREAMBLE_READ_BYTES];
        let read = poll_fn(|cx| {
            handle.register_task(cx);
            if handle.is_closed() {
                Poll::Ready(Ok(0))
            } else {
                transport.poll_read(cx, &mut bytes)
            }
        });
        let count = read.await.ok().filter(|count| *count > 0)?;
        if preamble.is_empty() {
            handle.with_http(|http| http.set_partial_since(Some(handle.now_ns())));
        }
        preamble.extend_from_slice(&bytes[..count]);
    }
    Some((sniff(&preamble), preamble))
}
