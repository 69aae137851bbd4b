//! HTTP/1.1. Each connection has a task of its own, which passes its requests to the router.
//!
//! hyper implements the protocol and requests one response at a time. A call waits until the front
//! has finished the response and wakes the connection's task.

mod connection;
mod in_flight;
mod socket;

use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::transport::Transport;
use connection::Http1Connection;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use quoin_state::limits;
use socket::HttpSocket;
use std::future::{Future as _, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

/// Unparsed request bytes buffered for one HTTP/1.1 connection, and so the largest request head.
const HTTP_BUFFER_BYTES: usize = 32 * limits::KIB;

/// Serves a connection until it ends.
pub async fn serve(handle: ConnectionHandle, transport: Transport, preamble: Vec<u8>) {
    let is_encrypted = transport.is_encrypted();
    let io = HttpSocket::new(transport, preamble);
    let conn = Rc::new(Http1Connection::new(handle, is_encrypted));
    let server = Rc::clone(&conn);
    let service = service_fn(move |request| Rc::clone(&server).respond(request));
    let connection = Builder::new()
        .max_buf_size(HTTP_BUFFER_BYTES)
        // Otherwise the codec would copy a long line at once, and no budget would count it.
        .writev(true)
        .serve_connection(io.clone(), service);
    let mut connection = pin!(connection);
    let mut shutting_down = false;
    let (mut ended, mut sent_all) = (false, false);
    poll_fn(|cx| {
        conn.handle.register_task(cx);
        io.begin_turn(
            conn.handle.now_ns(),
            conn.handle.with_front(|front| front.input_capacity(1)),
        );
        conn.begin_turn();
        if conn.handle.context.is_stopping() && !shutting_down {
            shutting_down = true;
            connection.as_mut().graceful_shutdown();
        }
        if !ended && let Poll::Ready(result) = connection.as_mut().poll(cx) {
            ended = true;
            if result.is_err_and(|error| error.is_parse()) {
                conn.handle.log_refusal(
                    "it does not use HTTP/1.1, or it uses TLS; connect to http:// endpoints",
                );
            }
        }
        if io.is_unfinished() {
            // There is more to do, but other tasks run first.
            cx.waker().wake_by_ref();
        }
        conn.report_partial_input(&io);
        let sent = io.send(cx);
        if io.has_read() {
            conn.handle.client_reads();
        }
        conn.end_turn(&io);
        match sent {
            Poll::Ready(Err(_)) => return Poll::Ready(()),
            Poll::Ready(Ok(())) if ended => {
                sent_all = true;
                return Poll::Ready(());
            }
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        if conn.handle.is_closed() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    if sent_all && !shutting_down {
        let mut linger = pin!(io.linger());
        // The front closes the connection if another one needs its place.
        poll_fn(|cx| {
            if conn.handle.is_closed() {
                Poll::Ready(())
            } else {
                linger.as_mut().poll(cx)
            }
        })
        .await;
    }
}
