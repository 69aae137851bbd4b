//! The frames with which a native client manages its session: session requests, nonces, and the close.

use crate::flow_control::turn::TurnContext;
use crate::gate::Disposition;
use crate::protocols::connection::FrontConnection;
use crate::requests::operation::Operation;
use crate::waiting::waiter::RequestInfo;
use quoin_protocol::api::Error;
use quoin_protocol::wire::{Malformed, SessionFrame, Ticket};
use quoin_state::apply::{SessionCommand, SessionTag};
use std::num::NonZeroU64;

/// The id that no session has.
const NO_SESSION: u64 = 0;

/// Serves a session frame of this id and length. A nonce stays with the connection, for the tags
/// of its next writes. The other frames become commands of the log.
pub fn serve_session_frame(
    front: &mut FrontConnection<'_>,
    frame: SessionFrame,
    id: u64,
    bytes: usize,
    turn: &mut TurnContext<'_>,
) -> Disposition {
    let FrontConnection {
        client,
        gate,
        router,
        ..
    } = front;
    let connection = &mut *client.connection;
    let (session, command) = match frame {
        SessionFrame::Nonce => {
            connection
                .protocol
                .native_mut()
                .use_nonce(NonZeroU64::new(id));
            return Disposition::Handled;
        }
        SessionFrame::Close => {
            let session = connection.protocol.native().session().unwrap_or(NO_SESSION);
            (session, SessionCommand::Close)
        }
        SessionFrame::Request {
            session,
            own_writes,
        } => {
            let attach = SessionCommand::Attach {
                new_id: router.new_session_id(),
                own_writes,
            };
            (session, attach)
        }
        _ => {
            client.refuse(id, Error::Unimplemented);
            return Disposition::Handled;
        }
    };

    let Some(ticket) = Ticket::from_id(id) else {
        client.refuse_undecodable(id, Malformed::BadValue("ticket"));
        return Disposition::Handled;
    };
    let freshness = connection.identity.freshness(bytes);
    let caller = connection.identity.native_caller();
    let mut info = RequestInfo::new(id, bytes, caller.as_ref());
    info.envelope.tag = Some(SessionTag {
        session,
        ticket,
        version: connection.protocol.native().tag_version(),
    });
    gate.serve(
        router,
        client,
        (info, freshness),
        &Operation::Session(command),
        turn,
    )
}
