//! Recognizes a server that cannot negotiate features of the protocol.

use crate::ClientError;
use quoin_protocol::wire::Malformed;

/// Returns whether a handshake has failed because the server closes a connection after any frame of
/// an unknown kind. Such a server supports no features, and accepts a client that offers none.
pub fn cannot_negotiate(error: &ClientError) -> bool {
    let unknown_kind = Malformed::UnknownKind(0).code();
    matches!(error, ClientError::Closed { code, .. } if *code == unknown_kind)
}
