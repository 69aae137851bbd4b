//! Serves an accepted connection with the protocol that its client uses. The front recognizes the
//! protocol by the first bytes.

use crate::node::front::HttpVersion;
use crate::runtime::async_io::task::spawn;
use crate::runtime::network::accept::Accepted;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::tls::handshake;
use crate::runtime::network::transport::Transport;
use crate::runtime::network::{http1, http2, native};
use std::rc::Rc;

/// Starts a task that serves a connection until it ends.
pub fn serve(context: &Rc<FrontContext>, mut accepted: Accepted) {
    let tls = accepted.tls.take();
    let mut transport = match Transport::new(accepted) {
        Ok(transport) => transport,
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
        match native::serve(&handle, &mut transport).await {
            Some(HttpVersion::One) if handle.listener_kind == ListenerKind::GrpcAndNative => {
                handle.log_refusal(
                    "HTTP/1.1 is not served at this address; connect to an address of \
                     --listen-client-http-urls",
                );
            }
            Some(HttpVersion::One) => http1::serve(handle, transport).await,
            Some(HttpVersion::Two) => http2::serve(handle, transport).await,
            None => {}
        }
    });
}
