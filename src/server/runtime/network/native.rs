//! The native protocol: moves bytes between a connection and the front, which parses them.

use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::transport::Transport;
use quoin_front::SocketAction;
use quoin_state::limits;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};

/// Serves a connection until it ends, or until its first bytes show that the client uses HTTP; returns
/// whether they do.
pub async fn serve(handle: &ConnectionHandle, transport: &mut Transport) -> bool {
    let mut connection = NativeConnection {
        handle,
        transport,
        finished: false,
    };
    poll_fn(|cx| connection.poll(cx)).await
}

struct NativeConnection<'c> {
    handle: &'c ConnectionHandle,
    transport: &'c mut Transport,
    /// Whether the sending half is closed.
    finished: bool,
}

impl NativeConnection<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let context = &*self.handle.context;
        self.handle.register_task(cx);
        if self.send(cx).is_err() {
            return Poll::Ready(false);
        }
        loop {
            let (action, can_read) = self
                .handle
                .with_front(|front| (front.socket_action(), front.can_read()));
            match action {
                SocketAction::Close => return Poll::Ready(false),
                SocketAction::Http(_) => return Poll::Ready(true),
                SocketAction::CloseWrite if !self.finished => {
                    self.finished = true;
                    let _ = self.transport.poll_close_write(cx);
                }
                SocketAction::CloseWrite | SocketAction::Open => {}
            }
            let capacity = if can_read {
                self.handle.with_front(|front| front.input_capacity(1))
            } else {
                0
            };
            if capacity == 0 {
                return Poll::Pending;
            }
            let mut scratch = context.scratch.borrow_mut();
            let scratch = &mut scratch[..capacity.min(limits::READ_BYTES_PER_TURN)];
            match self.transport.poll_read(cx, scratch) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(_)) => return Poll::Ready(false),
                Poll::Ready(Ok(0)) => self.handle.with_front(|front| front.input_ended()),
                Poll::Ready(Ok(count)) => {
                    let now_ns = context.clock.now_ns();
                    self.handle
                        .at(now_ns)
                        .with_front(|front| front.received(&scratch[..count]));
                    context.request_turn();
                    // Reads that need no barrier are answered already. The other responses follow a turn, which wakes
                    // this task.
                    if self.send(cx).is_err() {
                        return Poll::Ready(false);
                    }
                    if count == scratch.len() {
                        // There is more to read, but other tasks run first.
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
            }
        }
    }

    /// Sends as much as the socket accepts.
    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        loop {
            let transport = &mut *self.transport;
            let sent = self.handle.with_front(|front| match front.output() {
                [] => None,
                output => Some(transport.poll_write(cx, output)),
            });
            let Some(sent) = sent else {
                return Ok(());
            };
            match sent {
                Poll::Pending => {
                    if self.transport.has_read() {
                        self.handle.client_reads();
                    }
                    return Ok(());
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Ready(Ok(count)) => self.handle.release_bytes(count),
            }
        }
    }
}
