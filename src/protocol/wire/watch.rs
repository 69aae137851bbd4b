//! The messages of watch streams in the native protocol; `etcd::watch` encodes those of gRPC.
//! Events are encoded once, as a block that can be part of any number of frames.

use super::archive::{
    ArchivedWatchCancel, ArchivedWatchCreate, WatchCancelled, WatchCreated, WatchEvents,
    WatchProgress,
};
use super::header::{decode_header, decode_with_header, with_header, write_header};
use super::kind::Kind;
use super::kv_reply::KvFields;
use super::layout::{
    BODY_BYTES_MAX, EVENT, EVENT_DELETE, EVENT_PUT, HEADER, KV, WATCH_CANCEL_ROOT,
    WATCH_CANCELLED_RESULT, WATCH_CREATE_ROOT, WATCH_CREATED_RESULT, WATCH_EVENTS_RESULT,
    WATCH_FRAGMENT, WATCH_NO_DELETE, WATCH_NO_PUT, WATCH_PREV_KV, WATCH_PROGRESS_NOTIFY,
    WATCH_PROGRESS_RESULT,
};
use super::validator::{Validator, decode_empty, decode_flat, flag, options};
use super::view::{Reply, WatchIds, events, text};
use super::writer::{StructWriter, pack};
use super::{Frame, Malformed, Unencodable, frame};
use crate::api::{Event, EventKind, Header, WatchCreate, WatchRequest};

/// Whether clients send frames of this kind on a watch stream.
#[inline]
pub fn is_watch(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::WatchCreate | Kind::WatchCancel | Kind::WatchProgress | Kind::WatchClose
    )
}

// ---- requests

/// Appends a request's frame to `out`. `id` is that of the stream and must not be 0. On an error,
/// `out` is unchanged.
pub fn encode_watch(
    request: &WatchRequest<'_>,
    id: u64,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    let start = frame::begin(out);
    let kind = match request {
        WatchRequest::Create(create) => {
            write_create(create, out);
            Kind::WatchCreate
        }
        WatchRequest::Cancel { watch_id } => {
            let root = StructWriter::<WATCH_CANCEL_ROOT>::append_to(out);
            root.i64(*watch_id).done();
            Kind::WatchCancel
        }
        WatchRequest::Progress => Kind::WatchProgress,
        WatchRequest::Close => Kind::WatchClose,
    };
    frame::finish(out, start, kind, id, BODY_BYTES_MAX)
}

fn write_create(create: &WatchCreate<'_>, out: &mut Vec<u8>) {
    let key = out.len();
    out.extend_from_slice(create.key);
    let range_end = out.len();
    out.extend_from_slice(create.range_end);
    let options = [
        (create.prev_kv, WATCH_PREV_KV),
        (create.progress_notify, WATCH_PROGRESS_NOTIFY),
        (create.fragment, WATCH_FRAGMENT),
        (create.no_put, WATCH_NO_PUT),
        (create.no_delete, WATCH_NO_DELETE),
    ];
    StructWriter::<WATCH_CREATE_ROOT>::append_to(out)
        .vec(key, create.key.len())
        .vec(range_end, create.range_end.len())
        .i64(create.start_revision)
        .i64(create.watch_id)
        .u8(pack(options))
        .done();
}

/// Decodes the body of a request of a watch stream in place (see [`is_watch`]).
pub fn decode_watch(kind: Kind, body: &[u8]) -> Result<WatchRequest<'_>, Malformed> {
    Ok(match kind {
        Kind::WatchCreate => WatchRequest::Create(decode_create(body)?),
        Kind::WatchCancel => {
            let watch_id = decode_flat::<ArchivedWatchCancel>(body)?.watch_id;
            WatchRequest::Cancel {
                watch_id: watch_id.to_native(),
            }
        }
        Kind::WatchProgress => {
            decode_empty(body)?;
            WatchRequest::Progress
        }
        Kind::WatchClose => {
            decode_empty(body)?;
            WatchRequest::Close
        }
        other => return Err(Malformed::UnknownKind(other.number())),
    })
}

fn decode_create(body: &[u8]) -> Result<WatchCreate<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedWatchCreate>(body)?;
    let key = validator.vec(&root.key)?;
    let range_end = validator.vec(&root.range_end)?;
    validator.close(root)?;
    let known =
        WATCH_PREV_KV | WATCH_PROGRESS_NOTIFY | WATCH_FRAGMENT | WATCH_NO_PUT | WATCH_NO_DELETE;
    let bits = options(root.options, known)?;
    let has = |bit: u8| bits & bit != 0;
    Ok(WatchCreate {
        key,
        range_end,
        start_revision: root.start_revision.to_native(),
        watch_id: root.watch_id.to_native(),
        prev_kv: has(WATCH_PREV_KV),
        progress_notify: has(WATCH_PROGRESS_NOTIFY),
        fragment: has(WATCH_FRAGMENT),
        no_put: has(WATCH_NO_PUT),
        no_delete: has(WATCH_NO_DELETE),
    })
}

// ---- messages of the server

/// Appends the confirmation of a watch or, with id -1 and a reason, its refusal.
pub fn encode_watch_created(
    header: &Header,
    watch_id: i64,
    reason: &str,
    id: u64,
    out: &mut Vec<u8>,
) {
    let start = frame::begin(out);
    let text = out.len();
    out.extend_from_slice(reason.as_bytes());
    let root = StructWriter::<{ HEADER + WATCH_CREATED_RESULT }>::append_to(out);
    with_header(root, header)
        .vec(text, reason.len())
        .i64(watch_id)
        .done();
    frame::finish_short(out, start, Kind::WatchCreated, id);
}

/// Appends the message that a watch has ended.
pub fn encode_watch_cancelled(
    header: &Header,
    watch_id: i64,
    compact_revision: i64,
    reason: &str,
    id: u64,
    out: &mut Vec<u8>,
) {
    let start = frame::begin(out);
    let text = out.len();
    out.extend_from_slice(reason.as_bytes());
    let root = StructWriter::<{ HEADER + WATCH_CANCELLED_RESULT }>::append_to(out);
    with_header(root, header)
        .vec(text, reason.len())
        .i64(watch_id)
        .i64(compact_revision)
        .done();
    frame::finish_short(out, start, Kind::WatchCancelled, id);
}

/// Appends the progress of the given watches, or of the whole stream if the list is empty.
pub fn encode_watch_progress(header: &Header, watch_ids: &[i64], id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    let ids = write_ids(watch_ids, out);
    let root = StructWriter::<{ HEADER + WATCH_PROGRESS_RESULT }>::append_to(out);
    with_header(root, header).vec(ids, watch_ids.len()).done();
    frame::finish_short(out, start, Kind::WatchProgressed, id);
}

/// Appends the message that the stream has ended.
pub fn encode_watch_closed(header: &Header, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    write_header(header, out);
    frame::finish_short(out, start, Kind::WatchClosed, id);
}

fn write_ids(watch_ids: &[i64], out: &mut Vec<u8>) -> usize {
    let at = out.len();
    out.reserve(watch_ids.len() * 8 + HEADER + WATCH_EVENTS_RESULT);
    for id in watch_ids {
        out.extend_from_slice(&id.to_le_bytes());
    }
    at
}

/// Events that are encoded once for any number of frames. The memory is reused for the next events.
#[derive(Debug, Default)]
pub struct EventBlock {
    /// The keys and values of all events, followed by the event structs, which point back to them.
    /// The block can be copied to any position.
    bytes: Vec<u8>,
    events: usize,
    count: usize,
    /// The structs of added events, until [`EventBlock::seal`] appends them to `bytes`.
    added: Vec<u8>,
}

impl EventBlock {
    /// Replaces the content with the encoding of other events.
    pub fn fill<'e>(&mut self, events: impl Iterator<Item = Event<'e>> + Clone) {
        let out = &mut self.bytes;
        out.clear();
        self.added.clear();
        self.count = 0;
        for event in events.clone() {
            self.count += 1;
            write_bytes(&event, out);
        }
        self.events = out.len();
        out.reserve(self.count * EVENT);
        let mut at = 0;
        for event in events {
            at = write_event(&event, at, out);
        }
    }

    /// Encodes another event. After the last one, call [`EventBlock::seal`].
    pub fn add(&mut self, event: &Event<'_>) {
        let at = self.bytes.len();
        write_bytes(event, &mut self.bytes);
        write_event(event, at, &mut self.added);
        self.count += 1;
    }

    /// Completes a block whose events were added with [`EventBlock::add`].
    pub fn seal(&mut self) {
        if self.added.is_empty() {
            return;
        }
        self.events = self.bytes.len();
        // Each pointer is relative to its event, which now moves to the end of `bytes`.
        let moved = self.events as u32;
        for event in self.added.as_chunks_mut::<EVENT>().0 {
            // The pointers to the key, the value, and the previous pair.
            for pointer in [0, 8, KV] {
                if let Some(field) = event[pointer..].first_chunk_mut() {
                    *field = u32::from_le_bytes(*field).wrapping_sub(moved).to_le_bytes();
                }
            }
        }
        self.bytes.append(&mut self.added);
        self.added = Vec::new();
    }

    /// Returns the length of the block within a frame.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Discards the events and frees the memory if the block has reserved more than `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        if self.bytes.capacity() > bytes {
            *self = EventBlock::default();
        }
    }
}

/// Writes the data to which an event points: keys, values, and the previous pair.
fn write_bytes(event: &Event<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(event.kv.key);
    out.extend_from_slice(event.kv.value);
    if let Some(prev) = &event.prev_kv {
        let key = out.len();
        out.extend_from_slice(prev.key);
        out.extend_from_slice(prev.value);
        let kv = StructWriter::<KV>::append_to(out);
        KvFields::new(prev, key).write(0, kv).done();
    }
}

/// Writes an event whose data begins at `at`; returns where the data ends.
fn write_event(event: &Event<'_>, mut at: usize, out: &mut Vec<u8>) -> usize {
    let root = StructWriter::<EVENT>::append_to(out);
    let root = KvFields::new(&event.kv, at).write(0, root);
    at += event.kv.key.len() + event.kv.value.len();
    if let Some(prev) = &event.prev_kv {
        at += prev.key.len() + prev.value.len();
    }
    let kind = match event.kind {
        EventKind::Put => EVENT_PUT,
        EventKind::Delete => EVENT_DELETE,
    };
    let prev_kvs = usize::from(event.prev_kv.is_some());
    root.vec(at, prev_kvs).u8(kind).done();
    at + prev_kvs * KV
}

/// Appends events for some watches. If the body would exceed `body_max`, `out` is unchanged.
pub fn encode_watch_events(
    header: &Header,
    block: &EventBlock,
    watch_ids: &[i64],
    fragment: bool,
    id: u64,
    body_max: usize,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    let ids_bytes = watch_ids.len() * 8 + HEADER + WATCH_EVENTS_RESULT;
    if block.bytes().saturating_add(ids_bytes) > body_max.min(BODY_BYTES_MAX) {
        return Err(Unencodable::TooLong);
    }
    let start = frame::begin(out);
    let events = out.len() + block.events;
    out.extend_from_slice(&block.bytes);
    let ids = write_ids(watch_ids, out);
    let root = StructWriter::<{ HEADER + WATCH_EVENTS_RESULT }>::append_to(out);
    with_header(root, header)
        .vec(events, block.count)
        .vec(ids, watch_ids.len())
        .u8(u8::from(fragment))
        .done();
    frame::finish(out, start, Kind::WatchEvents, id, body_max)
}

// ---- decoding for a client

/// Decodes a message of a watch stream.
pub(super) fn decode_reply<'a>(frame: &Frame<'a>) -> Result<(Header, Reply<'a>), Malformed> {
    let body = frame.body;
    match frame.kind {
        Kind::WatchCreated => decode_with_header::<WatchCreated>(body, |result, validator| {
            Ok(Reply::WatchCreated {
                watch_id: result.watch_id.to_native(),
                reason: text(&result.reason, validator, "reason")?,
            })
        }),
        Kind::WatchCancelled => decode_with_header::<WatchCancelled>(body, |result, validator| {
            Ok(Reply::WatchCancelled {
                watch_id: result.watch_id.to_native(),
                compact_revision: result.compact_revision.to_native(),
                reason: text(&result.reason, validator, "reason")?,
            })
        }),
        Kind::WatchProgressed => decode_with_header::<WatchProgress>(body, |result, validator| {
            let archived = validator.vec(&result.watch_ids)?;
            let watch_ids = WatchIds { archived };
            Ok(Reply::WatchProgress { watch_ids })
        }),
        Kind::WatchClosed => Ok((decode_header(body)?, Reply::WatchClosed)),
        Kind::WatchEvents => decode_with_header::<WatchEvents>(body, |result, validator| {
            let events = events(&result.events, validator)?;
            let archived = validator.vec(&result.watch_ids)?;
            Ok(Reply::WatchEvents {
                watch_ids: WatchIds { archived },
                events,
                fragment: flag(result.fragment, "fragment")?,
            })
        }),
        other => Err(Malformed::UnknownKind(other.number())),
    }
}
