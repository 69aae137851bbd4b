//! The native frames that concern the connection instead of the store: a trace, a session frame, a
//! negotiation or a login.
//!
//! These frames have no [`wire::Kind`], so the frame decoder checks only their length and checksum, and
//! reports them as unsupported. Which of them a connection accepts depends on its features.

use super::requests::serve_login;
use super::session_frames::serve_session_frame;
use crate::connections::clients::Client;
use crate::flow_control::turn::TurnContext;
use crate::gate::Disposition;
use crate::protocols::connection::FrontConnection;
use quoin_protocol::wire::{self, ControlKind, Features, Malformed};

/// Serves a whole frame that the frame decoder has reported as unsupported. If it is no control
/// frame either, it is refused with `decoder_error`.
///
/// This is a hot path, because a nonce frame comes with each batch of writes.
pub fn serve_control_frame(
    front: &mut FrontConnection<'_>,
    id: u64,
    frame: &[u8],
    decoder_error: Malformed,
    turn: &mut TurnContext<'_>,
) -> Disposition {
    let client = &mut front.client;
    let features = client.connection.protocol.native().features();
    match ControlKind::of(frame, features) {
        Some(ControlKind::Session) => match wire::decode_session_frame(frame, features) {
            Ok(Some(decoded)) => {
                return serve_session_frame(front, decoded, id, frame.len(), turn);
            }
            Ok(None) => client.refuse_undecodable(id, decoder_error),
            Err(malformed) => client.refuse_undecodable(id, malformed),
        },
        Some(ControlKind::Login) => match wire::decode_login(frame) {
            Ok(login) => {
                let freshness = client.connection.identity.freshness(frame.len());
                return serve_login(front, id, login, freshness, turn);
            }
            Err(malformed) => {
                // Like any failed login, this logs the connection's user out.
                client.forget_user();
                client.refuse_undecodable(id, malformed);
            }
        },
        Some(ControlKind::Trace) => match wire::decode_trace(frame) {
            Ok(parent) => client
                .connection
                .protocol
                .native_mut()
                .trace_next(id, parent),
            Err(_) => client.refuse_undecodable(id, decoder_error),
        },
        Some(ControlKind::Negotiate) => match wire::decode_negotiate(frame) {
            Ok(offered) => negotiate(client, id, offered),
            Err(malformed) => client.refuse_undecodable(id, malformed),
        },
        None => client.refuse_undecodable(id, decoder_error),
    }
    Disposition::Handled
}

/// Enables the offered features that this server supports, and replies with them.
fn negotiate(client: &mut Client<'_>, id: u64, offered: Features) {
    let agreed = client.connection.protocol.native_mut().negotiate(offered);
    let header = client.shared.header;
    client.write(|connection| {
        wire::encode_negotiate_reply(&header, agreed, id, connection.output.buffer());
    });
}
