//! Accepts connections, limits their number, and distributes them among the fronts.
//!
//! One front accepts the connections for all fronts and distributes them in turn. If every front
//! accepted its own, the kernel would choose the front by a hash, which spreads a few dozen
//! connections less evenly.

use crate::logger;
use crate::runtime::async_io::socket::{AcceptedStream, AsyncListener};
use crate::runtime::async_io::task::{Task, spawn_cancellable, yield_now};
use crate::runtime::async_io::timer::sleep;
use crate::runtime::machine::os;
use crate::runtime::network::listen::{Listener, ListenerKind, ListenerTls};
use crate::runtime::observability::log_limit::LogLimit;
use quoin_state::limits;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Counts the open connections of all listeners, and limits their number.
pub struct ConnectionLimit {
    /// Each open connection holds a clone, so the number of references shows how many are open.
    open: Arc<()>,
    limit: u64,
    /// The number of connections that each front may have.
    per_front: usize,
}

impl ConnectionLimit {
    /// Allows as many connections as there are free file descriptors now, minus a reserve for the
    /// server's own files.
    ///
    /// The fronts share only seven eighths of that number, because a new connection is accepted
    /// before the one that it replaces is closed.
    pub fn new(fronts: usize) -> io::Result<ConnectionLimit> {
        let reserved = os::open_files()? + limits::DESCRIPTORS_RESERVED;
        let limit = os::open_files_limit()?.saturating_sub(reserved);
        let per_front = (limit - limit / 8) / fronts.max(1) as u64;
        let per_front = usize::try_from(per_front).unwrap_or(usize::MAX);
        Ok(ConnectionLimit {
            open: Arc::new(()),
            limit,
            per_front: per_front.clamp(1, limits::CONNECTIONS_PER_FRONT),
        })
    }

    fn try_acquire(&self) -> Option<ConnectionPermit> {
        // One of the references is this struct's own.
        let open = Arc::strong_count(&self.open) as u64 - 1;
        (open < self.limit).then(|| ConnectionPermit(Arc::clone(&self.open)))
    }
}

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(#[expect(dead_code, reason = "it is only counted")] Arc<()>);

/// A newly accepted connection.
#[derive(Debug)]
pub struct Accepted {
    pub stream: AcceptedStream,
    /// The kind of listener that accepted it.
    pub listener_kind: ListenerKind,
    /// How to secure the connection, if its listener has TLS.
    pub tls: Option<ListenerTls>,
    /// The maximum number of connections of the front.
    pub per_front: usize,
    /// Must be kept for as long as the connection is open.
    pub permit: ConnectionPermit,
}

/// Accepts connections until the task is dropped, and passes them to `assign` with the number of the
/// front that is to serve them. The fronts take turns.
pub fn accept(
    listener: Listener,
    fronts: usize,
    connection_limit: &Rc<ConnectionLimit>,
    log_limit: &Rc<LogLimit>,
    assign: impl Fn(usize, Accepted) + 'static,
) -> Task {
    let (connection_limit, log_limit) = (Rc::clone(connection_limit), Rc::clone(log_limit));
    let Listener {
        socket,
        listener_kind,
        tls,
        ..
    } = listener;
    spawn_cancellable(async move {
        let listener = match AsyncListener::new(socket) {
            Ok(listener) => listener,
            Err(error) => logger::fatal(format_args!("connections cannot be accepted: {error}")),
        };
        for count in 0usize.. {
            match listener.accept().await {
                Ok(stream) => match connection_limit.try_acquire() {
                    Some(permit) => {
                        let accepted = Accepted {
                            stream,
                            listener_kind,
                            tls: tls.clone(),
                            per_front: connection_limit.per_front,
                            permit,
                        };
                        assign(count % fronts, accepted);
                    }
                    None => {
                        stream.close();
                        if log_limit.may_log() {
                            crate::log_warn!(
                                "a new connection was closed because {} are open, as many as the \
                                 limit on open files allows; raise it with 'ulimit -n' or \
                                 LimitNOFILE",
                                connection_limit.limit
                            );
                        }
                    }
                },
                Err(error) => {
                    // Files or memory have run out; they may be freed when connections close.
                    crate::log_warn!("connections cannot be accepted for now: {error}");
                    sleep(Duration::from_millis(100)).await;
                }
            }
            if count.is_multiple_of(limits::ACCEPTS_PER_TURN) {
                yield_now().await;
            }
        }
    })
}
