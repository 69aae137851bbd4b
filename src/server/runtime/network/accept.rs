//! Accepts connections.
//!
//! One front accepts the connections for all fronts. If every front accepted its own, the kernel would
//! choose the front by a hash, whatever its load.

use crate::logger;
use crate::runtime::async_io::socket::{AcceptedStream, AsyncListener};
use crate::runtime::async_io::task::{Task, spawn_cancellable, yield_now};
use crate::runtime::async_io::timer::sleep;
use crate::runtime::network::balancer::{Balancer, ConnectionPermit};
use crate::runtime::network::listen::{Listener, ListenerKind, ListenerTls};
use crate::runtime::observability::log_limit::LogLimit;
use quoin_node_base::messages::FrontId;
use std::rc::Rc;
use std::time::Duration;

/// The number of connections that are accepted before existing ones are served. Further ones wait
/// in the kernel's backlog, so that thousands of new clients do not delay existing ones.
const ACCEPTS_PER_TURN: usize = 8;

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
/// front that is to serve them.
pub fn accept(
    listener: Listener,
    balancer: &Rc<Balancer>,
    log_limit: &Rc<LogLimit>,
    assign: impl Fn(FrontId, Accepted) + 'static,
) -> Task {
    let balancer = Rc::clone(balancer);
    let log_limit = Rc::clone(log_limit);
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
        for count in (0..ACCEPTS_PER_TURN).cycle() {
            match listener.accept().await {
                Ok(stream) => match balancer.assign() {
                    Some((front, permit)) => {
                        let accepted = Accepted {
                            stream,
                            listener_kind,
                            tls: tls.clone(),
                            per_front: balancer.per_front,
                            permit,
                        };
                        assign(front, accepted);
                    }
                    None => {
                        stream.close();
                        if log_limit.may_log() {
                            crate::log_warn!(
                                "a new connection was closed because {} are open, as many as the \
                                 open file limit allows; raise it with 'ulimit -n' or LimitNOFILE",
                                balancer.limit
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
            if count == 0 {
                yield_now().await;
            }
        }
    })
}
