//! Writes responses in the connection's protocol: as native frames or as messages of etcd's API.

use super::call_response::CallResponse;
use super::connection::Connection;
use super::protocol::Encoding;
use quoin_etcd::Status;
use quoin_protocol::api::{self, KvSink as _};
use quoin_protocol::wire;

/// The id in the response to a watch that was not created, as in etcd.
const NO_WATCH_ID: i64 = -1;

/// The compact revision in the message for a watch that ends for another reason than a compaction.
pub const NOT_COMPACTED: i64 = 0;

/// Writes the response to a request.
pub fn response(
    connection: &mut Connection,
    header: &api::Header,
    response: &api::Response,
    request: u64,
) {
    if connection.protocol.encoding() == Encoding::Etcd {
        quoin_etcd::encode_response(header, response, connection.output.buffer());
        finish(connection, request, None);
    } else if wire::encode_response(header, response, request, connection.output.buffer()).is_err()
    {
        // This is not expected: the limit on responses is lower than the size of a frame.
        refusal(connection, header, api::Error::ResponseTooLarge, request);
    }
}

/// Writes the response to a put that did not request the previous pair.
#[inline]
pub fn put(connection: &mut Connection, header: &api::Header, request: u64) {
    if connection.protocol.encoding() == Encoding::Etcd {
        quoin_etcd::encode_header_only(header, connection.output.buffer());
        finish(connection, request, None);
    } else {
        wire::encode_put_reply(header, request, connection.output.buffer());
    }
}

/// Writes the response to a get that has found a short pair.
#[inline]
pub fn get(connection: &mut Connection, header: &api::Header, kv: api::KeyValue<'_>, request: u64) {
    if connection.protocol.encoding() == Encoding::Etcd {
        let mut encoder =
            quoin_etcd::RangeEncoder::new(connection.output.buffer(), header, usize::MAX);
        encoder.push(kv);
        encoder
            .finish(api::RangeSummary {
                more: false,
                count: 1,
            })
            .expect("the pair is short");
        finish(connection, request, None);
    } else {
        wire::encode_get_reply(header, &kv, request, connection.output.buffer())
            .expect("the pair is short");
    }
}

/// Writes an error response.
pub fn refusal(connection: &mut Connection, header: &api::Header, error: api::Error, request: u64) {
    if connection.protocol.encoding() == Encoding::Etcd {
        finish(connection, request, Some(error.into()));
    } else {
        wire::encode_error(header, error, request, connection.output.buffer());
    }
}

/// Writes the response to a request that is refused for its user.
pub fn denial(
    connection: &mut Connection,
    header: &api::Header,
    error: api::AuthError,
    request: u64,
) {
    if connection.protocol.encoding() == Encoding::Etcd {
        finish(connection, request, Some(error.into()));
    } else {
        wire::encode_auth_error(header, error, request, connection.output.buffer());
    }
}

/// Returns the reason for which a new watch is refused for its user. Over gRPC it has the form
/// in which Go prints a status, because etcd's clients compare it with that to renew their token.
pub fn watch_denial(connection: &Connection, error: api::AuthError) -> String {
    if connection.protocol.encoding() == Encoding::Etcd {
        let code = Status::from(error).code;
        format!("rpc error: code = {code:?} desc = {error}")
    } else {
        error.message().to_owned()
    }
}

/// Completes the response to a call.
pub fn finish(connection: &mut Connection, stream: u64, refused: Option<Status>) {
    connection.output.end_response(|end| CallResponse {
        refused,
        ..whole_message(stream, end)
    });
}

/// Completes a message of a subscription, such as a watch; see [`CallResponse::unsolicited`].
pub fn finish_unsolicited(connection: &mut Connection, stream: u64) {
    connection.output.end_response(|end| CallResponse {
        unsolicited: true,
        ..whole_message(stream, end)
    });
}

/// Like [`finish_unsolicited`], for bytes that continue such a message.
pub fn continue_unsolicited(connection: &mut Connection, stream: u64) {
    connection.output.end_response(|end| CallResponse {
        unsolicited: true,
        count: 0,
        ..whole_message(stream, end)
    });
}

/// Completes a piece of a response; more pieces follow.
pub fn finish_chunk(connection: &mut Connection, stream: u64) {
    connection.output.end_response(|end| CallResponse {
        more: true,
        ..whole_message(stream, end)
    });
}

/// Returns the record of one complete message that ends at `end` in the output.
fn whole_message(stream: u64, end: usize) -> CallResponse {
    CallResponse {
        stream,
        end,
        refused: None,
        unsolicited: false,
        count: 1,
        more: false,
    }
}

/// Reports the current leader of an election to the client of an `Observe` call.
pub fn leader(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    leader: &api::KeyValue<'_>,
) {
    quoin_etcd::election::encode_leader_response(header, leader, connection.output.buffer());
    finish_unsolicited(connection, stream);
}

/// Reports that a watch was created.
pub fn watch_created(connection: &mut Connection, header: &api::Header, stream: u64, watch: i64) {
    watch_creation(connection, header, stream, watch, "");
}

/// Reports why a watch was not created.
pub fn watch_refused(connection: &mut Connection, header: &api::Header, stream: u64, reason: &str) {
    watch_creation(connection, header, stream, NO_WATCH_ID, reason);
}

/// Answers a request to create a watch.
fn watch_creation(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watch: i64,
    reason: &str,
) {
    let is_etcd = connection.protocol.encoding() == Encoding::Etcd;
    watch_message(connection, stream, |out| {
        if is_etcd {
            quoin_etcd::watch::encode_created(header, watch, reason, out);
        } else {
            wire::encode_watch_created(header, watch, reason, stream, out);
        }
    });
}

/// Reports that a watch has ended.
pub fn watch_cancelled(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watch: i64,
    compact_revision: i64,
    reason: &str,
) {
    let is_etcd = connection.protocol.encoding() == Encoding::Etcd;
    let mut header = *header;
    let is_proxy = connection.watches.is_proxy(stream);
    if is_proxy && compact_revision != NOT_COMPACTED && !reason.is_empty() {
        // etcd's gRPC proxy keeps an ended watch until all its clients have left it. Meanwhile it joins to it each new
        // watch of the same keys that is not behind the revision in this header, and such a watch would get no events.
        // Every new watch is behind so high a revision, so none is joined.
        header.revision = i64::MAX - 1;
    }
    watch_message(connection, stream, |out| {
        if is_etcd {
            quoin_etcd::watch::encode_cancelled(&header, watch, compact_revision, reason, out);
        } else {
            wire::encode_watch_cancelled(&header, watch, compact_revision, reason, stream, out);
        }
    });
}

/// Reports that a watch has ended for a compaction, or as if for one. As in etcd, the revision in the header is 0.
pub fn watch_compacted(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watch: i64,
    compact_revision: i64,
    reason: &str,
) {
    let header = api::Header {
        revision: 0,
        ..*header
    };
    watch_cancelled(connection, &header, stream, watch, compact_revision, reason);
}

/// Reports the progress of these watches, or of the whole stream if the list is empty.
pub fn watch_progress(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watches: &[i64],
) {
    if connection.protocol.encoding() == Encoding::Native {
        return watch_message(connection, stream, |out| {
            wire::encode_watch_progress(header, watches, stream, out);
        });
    }
    let watches = if watches.is_empty() { &[-1] } else { watches };
    for watch in watches {
        watch_message(connection, stream, |out| {
            quoin_etcd::watch::encode_progress(header, *watch, out);
        });
    }
}

/// Writes a message to a watch stream. If the stream is in the middle of a revision, the message follows that.
pub fn watch_message(connection: &mut Connection, stream: u64, encode: impl FnOnce(&mut Vec<u8>)) {
    if let Some(held) = connection.watches.open_revisions.hold_message(stream) {
        return encode(held);
    }
    encode(connection.output.buffer());
    finish_unsolicited(connection, stream);
}
