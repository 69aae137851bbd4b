//! The native protocol: conversions between bytes and messages. Uses no sockets and no clocks.
//!
//! docs/reference/protocol.md specifies every byte, and a test compares this code with its golden vectors.
//! Reading order: `layout` shows the formats, `preamble` opens a connection, `frame` finds the
//! frames in it, and `kind` lists the kinds of messages. `request` and `reply` encode all bodies and
//! decode them in place, with one module for each group of messages: `kv_request` and `kv_reply`,
//! `atomic`, `lease`, `alarm` and `watch`. `features` negotiates additions to the protocol.
//!
//! Received bytes are never trusted: every length is checked against a limit before memory is
//! allocated for it, every access is within the validated range, and the recursion is bounded.

mod alarm;
mod archive;
mod atomic;
mod auth;
mod control;
mod features;
mod frame;
pub mod fuzz;
mod header;
mod kind;
mod kv_reply;
mod kv_request;
mod layout;
mod lease;
mod malformed;
mod member;
mod preamble;
mod range_encoder;
mod reply;
mod request;
mod session;
mod trace;
mod txn_draft;
mod validator;
mod view;
mod watch;
mod writer;

pub use auth::{
    Login, decode_login, decode_login_reply, decode_login_reply_header, encode_auth_error,
    encode_login, encode_login_reply,
};
#[doc(hidden)]
pub use control::ControlKind;
pub use features::{
    Features, decode_negotiate, decode_negotiate_reply, encode_negotiate, encode_negotiate_reply,
};
pub use frame::{Decoded, Frame, FrameDecoder, peek_requests, require_leader, requires_leader};
pub use kind::Kind;
pub use layout::{
    BODY_BYTES_MAX, CLIENT_PREAMBLE_BYTES, FRAME_HEADER_BYTES, MAGIC, SERVER_PREAMBLE_BYTES,
    TXN_DEPTH_MAX, TXN_OPS_MAX, VERSION,
};
pub use malformed::{Malformed, Unencodable};
pub use preamble::{
    HelloStatus, ServerHello, SniffedProtocol, client_preamble, read_client_preamble,
    read_server_preamble, refusal, refused_status, server_preamble, sniff,
};
#[doc(hidden)]
pub use range_encoder::encode_get_reply;
pub use range_encoder::{RangeDraft, RangeEncoder, RangeScratch};
pub use reply::{
    decode_reply, encode_error, encode_going_away, encode_leader_reply, encode_malformed,
    encode_ping_reply, encode_put_reply, encode_response, encode_status_reply,
};
#[doc(hidden)]
pub use request::encode_unnumbered;
pub use request::{
    body_bytes, decode_request, encode_body, encode_cancel, encode_leader, encode_ping,
    encode_request, encode_request_within, encode_status, request_kind, write_body,
};
pub use session::{
    OwnWrites, SessionFrame, Ticket, decode_session, decode_session_frame, decode_session_reply,
    encode_long_session, encode_nonce, encode_session, encode_session_close, encode_session_reply,
    renumber,
};
pub use trace::{TraceParent, decode_trace, encode_trace};
#[doc(hidden)]
pub use txn_draft::TxnDraft;
pub use validator::decode_empty;
pub use view::{Events, Kvs, Refusal, Reply, WatchIds};
pub use watch::{
    EventBlock, decode_watch, encode_watch, encode_watch_cancelled, encode_watch_closed,
    encode_watch_created, encode_watch_events, encode_watch_progress, is_watch,
};

#[cfg(test)]
mod tests;
