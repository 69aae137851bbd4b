//! Tells the frames apart that concern the connection, and so have no [`Kind`](super::Kind).

use super::auth::LOGIN;
use super::features::{Features, NEGOTIATE};
use super::layout::KIND_AT;
use super::session::{NONCE, SESSION, SESSION_CLOSE};
use super::trace::TRACE;

/// Which decoder reads a frame that the frame decoder has reported as unsupported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlKind {
    /// [`decode_negotiate`](super::decode_negotiate).
    Negotiate,
    /// [`decode_login`](super::decode_login).
    Login,
    /// [`decode_session_frame`](super::decode_session_frame).
    Session,
    /// [`decode_trace`](super::decode_trace).
    Trace,
}

impl ControlKind {
    /// Returns the kind of a whole frame; `None` if a connection with these features accepts no such
    /// frame.
    #[inline]
    pub fn of(frame: &[u8], features: Features) -> Option<ControlKind> {
        let (kind, needed) = match *frame.get(KIND_AT)? {
            NEGOTIATE => (ControlKind::Negotiate, Features::NONE),
            LOGIN => (ControlKind::Login, Features::LOGIN),
            SESSION | NONCE | SESSION_CLOSE => (ControlKind::Session, Features::SESSIONS),
            TRACE => (ControlKind::Trace, Features::TRACES),
            _ => return None,
        };
        features.contains(needed).then_some(kind)
    }
}
