//! The native frames that concern the connection instead of the store: a trace, a session frame, a
//! negotiation or a login.
//!
//! These frames have no [`wire::Kind`], so the frame decoder checks only their length and checksum, and
//! reports them as unsupported. Which of them a connection accepts depends on its features.

use super::connections::clients::Client;
use super::gate::Disposition;
use super::router::Router;
use super::turn::TurnContext;
use quoin_protocol::wire::{self, Features, Login, Malformed, SessionFrame, TraceParent};

/// What a frame without a [`wire::Kind`] is.
enum ControlFrame<'f> {
    /// The trace of the next request; `None` if the trace is invalid.
    Trace(Option<TraceParent>),
    Session(SessionFrame),
    /// The features that the client offers.
    Negotiate(Features),
    Login(Login<'f>),
    /// A login that cannot be decoded. Like any failed login, it logs the connection's user out.
    MalformedLogin(Malformed),
    /// A session frame or a negotiation that cannot be decoded.
    Malformed(Malformed),
    /// No control frame, or one of a feature that the connection has not negotiated.
    Unknown,
}

impl<'f> ControlFrame<'f> {
    /// Decodes a whole frame of a connection with these features. Each decoder of the protocol
    /// recognizes its own frames by one byte of the header, so at most one of them reads the body.
    #[inline]
    fn decode(frame: &'f [u8], features: Features) -> ControlFrame<'f> {
        Self::trace(frame, features)
            .or_else(|| Self::session(frame, features))
            .or_else(|| Self::negotiation(frame))
            .or_else(|| Self::login(frame, features))
            .unwrap_or(ControlFrame::Unknown)
    }

    #[inline]
    fn trace(frame: &[u8], features: Features) -> Option<ControlFrame<'f>> {
        if !features.contains(Features::TRACES) {
            return None;
        }
        wire::decode_trace(frame).ok().map(ControlFrame::Trace)
    }

    #[inline]
    fn session(frame: &[u8], features: Features) -> Option<ControlFrame<'f>> {
        match wire::decode_session_frame(frame, features) {
            Ok(decoded) => decoded.map(ControlFrame::Session),
            Err(malformed) => Some(ControlFrame::Malformed(malformed)),
        }
    }

    fn negotiation(frame: &[u8]) -> Option<ControlFrame<'f>> {
        match wire::decode_negotiate(frame) {
            Ok(offered) => Some(ControlFrame::Negotiate(offered)),
            Err(Malformed::UnknownKind(_)) => None,
            Err(malformed) => Some(ControlFrame::Malformed(malformed)),
        }
    }

    fn login(frame: &'f [u8], features: Features) -> Option<ControlFrame<'f>> {
        if !features.contains(Features::LOGIN) {
            return None;
        }
        match wire::decode_login(frame) {
            Ok(login) => Some(ControlFrame::Login(login)),
            Err(Malformed::UnknownKind(_)) => None,
            Err(malformed) => Some(ControlFrame::MalformedLogin(malformed)),
        }
    }
}

impl Router {
    /// Serves a whole frame that the frame decoder has reported as unsupported. If it is no control
    /// frame either, it is refused with `decoder_error`.
    ///
    /// This is a hot path, because a nonce frame comes with each batch of writes.
    pub(super) fn serve_control_frame(
        &mut self,
        client: &mut Client<'_>,
        id: u64,
        frame: &[u8],
        decoder_error: Malformed,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        let features = client.connection.features.unwrap_or_default();
        match ControlFrame::decode(frame, features) {
            ControlFrame::Session(decoded) => {
                return self.serve_session_frame(client, decoded, id, frame.len(), turn);
            }
            ControlFrame::Login(login) => {
                let freshness = client.connection.identity.freshness(frame.len());
                return self.serve_login(client, id, login, freshness, turn);
            }
            ControlFrame::Trace(parent) => {
                client.connection.trace = parent.map(|parent| (id, Box::new(parent)));
            }
            ControlFrame::Negotiate(offered) => negotiate(client, id, offered),
            ControlFrame::MalformedLogin(malformed) => {
                client.forget_user();
                client.refuse_undecodable(id, malformed);
            }
            ControlFrame::Malformed(malformed) => client.refuse_undecodable(id, malformed),
            ControlFrame::Unknown => client.refuse_undecodable(id, decoder_error),
        }
        Disposition::Handled
    }
}

/// Enables the offered features that this server supports, and replies with them.
fn negotiate(client: &mut Client<'_>, id: u64, offered: Features) {
    let agreed = offered.intersection(Features::SUPPORTED);
    let header = client.shared.header;
    client.write(|connection| {
        connection.features = Some(agreed);
        wire::encode_negotiate_reply(&header, agreed, id, &mut connection.output);
    });
}
