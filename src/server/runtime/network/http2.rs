//! HTTP/2: moves bytes between a connection and the front, which implements the protocol and serves gRPC.
//!
//! The front passes the other `requests` back, and the router answers each `request` as it does over HTTP/1.1.

mod request;
mod requests;
mod woken;

use crate::runtime::async_io::task::{Task, run_blocking, spawn_cancellable, yield_now};
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::transport::Transport;
use quoin_etcd::{Method, Status, gzip, pb};
use quoin_front::{Http2Settings, RouteEvent, Services, SocketAction};
use quoin_state::limits;
use requests::Requests;
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Serves a connection until it ends; `preamble` was already received from it.
pub async fn serve(handle: ConnectionHandle, transport: Transport, preamble: Vec<u8>) {
    let context = &handle.context;
    let settings = Http2Settings {
        services: match handle.listener_kind {
            ListenerKind::AllProtocols => Services::All,
            ListenerKind::GrpcAndNative => Services::Grpc,
            ListenerKind::Http | ListenerKind::Metrics => Services::Routes,
        },
        streams_max: context.access.streams_max,
        keepalive: context.access.keepalive,
        origins: Arc::clone(&context.access.origins),
    };
    context.front_mut().begin_http2(handle.id, settings);
    handle
        .at(handle.now_ns())
        .with_http2(|http2| http2.receive(&preamble));
    drop(preamble);
    context.request_turn();
    let mut connection = Http2Connection {
        handle: Rc::new(handle),
        transport,
        requests: None,
        decompression: None,
        timer_ns: 0,
        is_write_closed: false,
    };
    poll_fn(|cx| connection.poll(cx)).await;
    let handle = Rc::clone(&connection.handle);
    drop(connection);
    while !handle.with_http2(|http2| http2.end_streams()) {
        yield_now().await;
    }
}

/// Where another thread's result for a compressed message arrives.
type Decompressed = Rc<Cell<Option<Result<Vec<u8>, Status>>>>;

struct Http2Connection {
    handle: Rc<ConnectionHandle>,
    transport: Transport,
    /// Present once the client has made a request that is not gRPC.
    requests: Option<Box<Requests>>,
    /// If the connection closes before the other thread begins, dropping the task frees the message.
    decompression: Option<(Decompressed, Task)>,
    /// When the task's timer ends, or has ended.
    timer_ns: u64,
    is_write_closed: bool,
}

impl Http2Connection {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.handle.register_task(cx);
        self.handle_events();
        if let Some(requests) = &mut self.requests {
            requests.run(cx);
        }
        let received = self.receive(cx);
        // What was served before the end of the input is still answered.
        if self.send(cx).and(received).is_err() {
            return Poll::Ready(());
        }
        let (action, has_work, due_ns) = self
            .handle
            .with_http2(|http2| (http2.socket_action(), http2.has_work(), http2.due_ns()));
        if action == SocketAction::Close {
            return Poll::Ready(());
        }
        if action == SocketAction::CloseWrite && !std::mem::replace(&mut self.is_write_closed, true)
        {
            let _ = self.transport.poll_close_write(cx);
        }
        if has_work {
            cx.waker().wake_by_ref();
        }
        self.set_timer(due_ns);
        let context = &self.handle.context;
        if context.is_stopping() {
            // The turn checks whether the front has finished.
            context.request_turn();
        }
        context.request_turn_for_work();
        Poll::Pending
    }

    /// Passes what has arrived to the front, as much as it takes in one turn. An error means that no more will.
    fn receive(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let (handle, context) = (&*self.handle, &*self.handle.context);
        if let Some(result) = self
            .decompression
            .as_ref()
            .and_then(|(result, _)| result.take())
        {
            self.decompression = None;
            handle.with_http2(|http2| http2.end_decompression(result));
        }
        let can_read = handle.with_http2(|http2| http2.can_read());
        let capacity = if can_read {
            handle
                .with_front(|front| front.input_capacity(1))
                .min(limits::READ_BYTES_PER_TURN)
        } else {
            0
        };
        let mut scratch = context.scratch.borrow_mut();
        let (mut count, mut result) = (0, Ok(()));
        while count < capacity && result.is_ok() {
            match self.transport.poll_read(cx, &mut scratch[count..capacity]) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => result = Err(io::ErrorKind::UnexpectedEof.into()),
                Poll::Ready(read) => result = read.map(|more| count += more),
            }
        }
        let can_read_now = handle.at(handle.now_ns()).with_http2(|http2| {
            http2.receive(&scratch[..count]);
            http2.can_read()
        });
        if count > 0 {
            context.request_turn();
        }
        if can_read_now
            && count == capacity
            && handle.with_front(|front| front.input_capacity(1)) > 0
        {
            // There may be more to read, but other tasks run first.
            cx.waker().wake_by_ref();
        }
        // Frames that the front has held back come before the end of the input.
        if can_read_now { result } else { Ok(()) }
    }

    fn handle_events(&mut self) {
        let handle = Rc::clone(&self.handle);
        while let Some(event) = handle.with_http2(|http2| http2.next_event()) {
            match event {
                RouteEvent::Page(stream, method) => {
                    let text = match method {
                        Method::MetricsPage => handle.context.metrics_text(),
                        _ => handle.context.prefixes_text(),
                    };
                    let mut page = Vec::new();
                    pb::put_bytes(&mut page, 2, text.as_bytes());
                    handle
                        .at(handle.now_ns())
                        .with_http2(|http2| http2.send_page(stream, &page));
                }
                RouteEvent::Decompress(compressed, bytes_max) => {
                    self.decompress(compressed, bytes_max)
                }
                RouteEvent::Request(stream, head) => {
                    let new = || {
                        Box::new(Requests::new(
                            Rc::clone(&handle),
                            self.transport.is_encrypted(),
                        ))
                    };
                    self.requests.get_or_insert_with(new).add(stream, *head);
                }
                event => {
                    if let Some(requests) = &mut self.requests {
                        requests.handle(event);
                    }
                }
            }
        }
    }

    fn decompress(&mut self, compressed: Vec<u8>, bytes_max: usize) {
        let (context, id) = (Rc::clone(&self.handle.context), self.handle.id);
        let result = Decompressed::default();
        let of_task = Rc::clone(&result);
        let task = spawn_cancellable(async move {
            of_task.set(Some(
                run_blocking(move || gzip::decompress(&compressed, bytes_max)).await,
            ));
            context.tasks.wake(id.slot());
        });
        self.decompression = Some((result, task));
    }

    /// Sends as much of the front's output as the socket accepts. The front encodes more only in the next poll.
    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let (now_ns, transport) = (self.handle.now_ns(), &mut self.transport);
        self.handle.at(now_ns).with_http2(|http2| {
            let output = http2.output();
            let mut sent = 0;
            while sent < output.len() {
                match transport.poll_write(cx, &output[sent..])? {
                    Poll::Pending => break,
                    Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Poll::Ready(count) => sent += count,
                }
            }
            if transport.has_read() || sent > 0 {
                http2.sent(sent);
            }
            Ok(())
        })
    }

    /// Wakes the task when the front or a request is due. Most calls end long before their deadlines, so a timer that
    /// ends earlier than needed stays as it is.
    fn set_timer(&mut self, of_front: Option<u64>) {
        let of_requests = self.requests.as_ref().and_then(|it| it.due_ns());
        if let Some(at_ns) = of_front.into_iter().chain(of_requests).min()
            && (at_ns < self.timer_ns || self.timer_ns <= self.handle.now_ns())
        {
            self.timer_ns = at_ns;
            self.handle.context.tasks.wake_at(self.handle.id, at_ns);
            // An idle worker has to set its own timer again.
            self.handle.context.request_turn();
        }
    }
}
