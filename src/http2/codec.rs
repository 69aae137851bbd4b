//! The calls to nghttp2, and its callbacks.
//!
//! The safety of this file rests on three rules:
//!
//! 1. A [`Codec`] owns a live session, which nothing else points to. nghttp2 checks the ids, sizes and states that it
//!    is given, and reports a wrong one by an error.
//! 2. nghttp2 keeps no pointer to our memory: it copies fields and settings, and never sees the payload that we send.
//! 3. Callbacks run only within `mem_recv2` and `mem_send2`. Right before each of these calls, the session's user data
//!    is set to the value that its callbacks expect, which outlives the call. They only copy into that value, and
//!    never call the session. A panic in one of them aborts the process.

use crate::allocator;
use crate::fields::Fields;
use crate::frame::{END_STREAM, ErrorCode, HEAD_BYTES, StreamId};
use libnghttp2_sys as sys;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::slice;

thread_local! {
    /// The seed of the session that is being created. Its callback gets no user data.
    static SEED: Cell<u32> = const { Cell::new(0) };
}

/// A frame that nghttp2 has accepted.
#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: StreamId,
    /// Where the payload of DATA lies in the input, without its padding.
    pub payload: Range<usize>,
}

/// The user data of `mem_recv2`.
struct Decoding<'f> {
    input_address: usize,
    payload: Range<usize>,
    fields: &'f mut Fields,
    frame: Option<Frame>,
}

/// The user data of `mem_send2`.
struct Encoding {
    /// The length of the DATA frame that was submitted, if any.
    payload_bytes: usize,
    data_head: Option<[u8; HEAD_BYTES]>,
}

/// nghttp2 cannot continue, and has not queued a GOAWAY that says so.
#[derive(Debug)]
pub struct Failure;

/// A session of nghttp2. Each `submit_` method queues a frame for [`Codec::encode`], or does nothing if its stream or
/// the connection has ended.
#[derive(Debug)]
pub struct Codec(NonNull<sys::nghttp2_session>);

impl Codec {
    /// Creates the session of a server. `seed` is for the hashes in its table of streams.
    pub fn new(seed: u32) -> Codec {
        SEED.set(seed);
        let (mut callbacks, mut options) = (ptr::null_mut(), ptr::null_mut());
        let mut session = ptr::null_mut();
        let mut memory = allocator::functions();
        // SAFETY: both objects are used only after they were created, and the session copies them and `memory`.
        unsafe {
            assert_eq!(sys::nghttp2_session_callbacks_new(&mut callbacks), 0);
            sys::nghttp2_session_callbacks_set_rand_callback(callbacks, Some(write_seed));
            sys::nghttp2_session_callbacks_set_on_header_callback(callbacks, Some(on_field));
            sys::nghttp2_session_callbacks_set_on_data_chunk_recv_callback(
                callbacks,
                Some(on_data),
            );
            sys::nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, Some(on_frame));
            sys::nghttp2_session_callbacks_set_send_data_callback(callbacks, Some(on_data_head));

            assert_eq!(sys::nghttp2_option_new(&mut options), 0);
            // Its own checks of a request would close the connection for one malformed field.
            sys::nghttp2_option_set_no_http_messaging(options, 1);
            sys::nghttp2_option_set_no_auto_window_update(options, 1);
            sys::nghttp2_option_set_no_auto_ping_ack(options, 1);
            // Each of these counters would close the connection of a client that follows the protocol. The counter of
            // queued acknowledgements cannot, because every frame is followed by `encode`.
            sys::nghttp2_option_set_stream_reset_rate_limit(options, u64::MAX, u64::MAX);
            sys::nghttp2_option_set_glitch_rate_limit(options, u64::MAX, u64::MAX);
            sys::nghttp2_option_set_max_continuations(options, usize::MAX);
            sys::nghttp2_option_set_max_settings(options, usize::MAX);

            let user_data = ptr::null_mut();
            let created = sys::nghttp2_session_server_new3(
                &mut session,
                callbacks,
                user_data,
                options,
                &mut memory,
            );
            assert_eq!(created, 0, "only an allocation can fail");
            sys::nghttp2_session_callbacks_del(callbacks);
            sys::nghttp2_option_del(options);
        }
        Codec(NonNull::new(session).expect("it was created"))
    }

    /// Decodes one frame or header block, and adds its fields to `fields`. Returns the frame unless nghttp2 has ignored
    /// or refused it.
    pub fn decode(&mut self, input: &[u8], fields: &mut Fields) -> Result<Option<Frame>, Failure> {
        let mut decoding = Decoding {
            input_address: input.as_ptr().addr(),
            payload: 0..0,
            fields,
            frame: None,
        };
        // SAFETY: rules 1 and 3. nghttp2 only reads the input, and only during the call.
        let used = unsafe {
            sys::nghttp2_session_set_user_data(self.0.as_ptr(), (&raw mut decoding).cast());
            sys::nghttp2_session_mem_recv2(self.0.as_ptr(), input.as_ptr(), input.len())
        };
        (used >= 0).then_some(decoding.frame).ok_or(Failure)
    }

    /// Appends all queued frames to `out`. `payload` belongs to the DATA frame, which must be the only one if it is
    /// among them.
    pub fn encode(&mut self, payload: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        let mut encoding = Encoding {
            payload_bytes: payload.len(),
            data_head: None,
        };
        loop {
            let mut start = ptr::null();
            // SAFETY: rules 1 and 3.
            let length = unsafe {
                sys::nghttp2_session_set_user_data(self.0.as_ptr(), (&raw mut encoding).cast());
                sys::nghttp2_session_mem_send2(self.0.as_ptr(), &mut start)
            };
            if let Some(head) = encoding.data_head.take() {
                out.extend_from_slice(&head);
                out.extend_from_slice(payload);
            }
            match usize::try_from(length).map_err(|_| Failure)? {
                0 => return Ok(()),
                // SAFETY: nghttp2 has returned this many bytes of its buffer, which stay until the next call.
                length => out.extend_from_slice(unsafe { slice::from_raw_parts(start, length) }),
            }
        }
    }

    pub fn submit_headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], ends: bool) {
        let pairs = Vec::from_iter(fields.iter().copied().map(pair));
        let (session, flags, id) = (self.0.as_ptr(), end_flag(ends), id_of(stream));
        let (first, count) = (pairs.as_ptr(), pairs.len());
        // SAFETY: rules 1 and 2. The pairs point into `fields`, which nghttp2 only reads.
        unsafe {
            sys::nghttp2_submit_headers(
                session,
                flags,
                id,
                ptr::null(),
                first,
                count,
                ptr::null_mut(),
            )
        };
    }

    /// Queues one DATA frame. Both windows must be open, and suffice for the payload of the next [`Codec::encode`].
    pub fn submit_data(&mut self, stream: StreamId, ends: bool) {
        let provider = sys::nghttp2_data_provider2 {
            source: sys::nghttp2_data_source { fd: 0 },
            read_callback: Some(on_data_wanted),
        };
        // SAFETY: rules 1 and 2.
        unsafe {
            sys::nghttp2_submit_data2(self.0.as_ptr(), end_flag(ends), id_of(stream), &provider)
        };
    }

    pub fn submit_reset(&mut self, stream: StreamId, code: ErrorCode) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_submit_rst_stream(self.0.as_ptr(), 0, id_of(stream), code as u32) };
    }

    /// Queues settings, each with its number in RFC 9113.
    pub fn submit_settings<const N: usize>(&mut self, settings: [(u16, u32); N]) {
        let entries = settings.map(|(id, value)| sys::nghttp2_settings_entry {
            settings_id: id.into(),
            value,
        });
        // SAFETY: rules 1 and 2.
        let submitted =
            unsafe { sys::nghttp2_submit_settings(self.0.as_ptr(), 0, entries.as_ptr(), N) };
        assert_eq!(submitted, 0, "invalid settings: {settings:?}");
    }

    pub fn submit_ping(&mut self, flags: u8, payload: [u8; 8]) {
        // SAFETY: rules 1 and 2. nghttp2 reads eight bytes.
        unsafe { sys::nghttp2_submit_ping(self.0.as_ptr(), flags, payload.as_ptr()) };
    }

    pub fn submit_window_update(&mut self, stream: StreamId, bytes: i32) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_submit_window_update(self.0.as_ptr(), 0, id_of(stream), bytes) };
    }

    /// Opens the connection's window for receiving to this size.
    pub fn submit_connection_window(&mut self, bytes: i32) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_session_set_local_window_size(self.0.as_ptr(), 0, 0, bytes) };
    }

    /// Frees `bytes` of that window. nghttp2 queues an update once half of it is free.
    pub fn consume_connection(&mut self, bytes: usize) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_session_consume_connection(self.0.as_ptr(), bytes) };
    }

    /// Queues a GOAWAY that still allows further streams.
    pub fn submit_shutdown_notice(&mut self) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_submit_shutdown_notice(self.0.as_ptr()) };
    }

    /// Queues a GOAWAY after which only the open streams continue.
    pub fn submit_goaway(&mut self) {
        // SAFETY: rule 1. There is no debug data.
        unsafe {
            let last = sys::nghttp2_session_get_last_proc_stream_id(self.0.as_ptr());
            sys::nghttp2_submit_goaway(self.0.as_ptr(), 0, last, 0, ptr::null(), 0);
        }
    }

    /// Queues a GOAWAY after which nothing continues.
    pub fn submit_termination(&mut self, code: ErrorCode) {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_session_terminate_session(self.0.as_ptr(), code as u32) };
    }

    /// Returns whether any stream is open, or may still be opened.
    pub fn wants_input(&self) -> bool {
        // SAFETY: rule 1.
        unsafe { sys::nghttp2_session_want_read(self.0.as_ptr()) != 0 }
    }

    /// Returns how many bytes the connection's window lets the server send.
    pub fn connection_send_window(&self) -> usize {
        // SAFETY: rule 1.
        let window = unsafe { sys::nghttp2_session_get_remote_window_size(self.0.as_ptr()) };
        usize::try_from(window).unwrap_or(0)
    }

    /// The same for the window of a stream; `None` if the stream is closed.
    pub fn send_window(&self, stream: StreamId) -> Option<usize> {
        let (session, id) = (self.0.as_ptr(), id_of(stream));
        // SAFETY: rule 1.
        usize::try_from(unsafe { sys::nghttp2_session_get_stream_remote_window_size(session, id) })
            .ok()
    }

    /// Returns by how much a stream's window for receiving exceeds the initial one; `None` if the stream is closed.
    pub fn receive_credit(&self, stream: StreamId) -> Option<i64> {
        let (session, id) = (self.0.as_ptr(), id_of(stream));
        let setting = sys::NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE;
        // SAFETY: rule 1.
        let (size, used, initial) = unsafe {
            (
                sys::nghttp2_session_get_stream_effective_local_window_size(session, id),
                sys::nghttp2_session_get_stream_effective_recv_data_length(session, id),
                sys::nghttp2_session_get_local_settings(session, setting),
            )
        };
        (used >= 0).then(|| i64::from(size) - i64::from(used) - i64::from(initial))
    }
}

impl Drop for Codec {
    fn drop(&mut self) {
        // SAFETY: rule 1. None of our callbacks runs here.
        unsafe { sys::nghttp2_session_del(self.0.as_ptr()) };
    }
}

/// An id above those of HTTP/2 becomes 0, which nghttp2 refuses for a stream.
fn id_of(stream: StreamId) -> i32 {
    i32::try_from(stream.0).unwrap_or(0)
}

fn end_flag(ends: bool) -> u8 {
    if ends { END_STREAM } else { 0 }
}

fn pair((name, value): (&[u8], &[u8])) -> sys::nghttp2_nv {
    sys::nghttp2_nv {
        name: name.as_ptr().cast_mut(),
        value: value.as_ptr().cast_mut(),
        namelen: name.len(),
        valuelen: value.len(),
        flags: 0,
    }
}

unsafe extern "C" fn write_seed(into: *mut u8, length: usize) {
    for (at, byte) in SEED
        .get()
        .to_le_bytes()
        .into_iter()
        .cycle()
        .take(length)
        .enumerate()
    {
        // SAFETY: nghttp2 passes a buffer of `length` bytes.
        unsafe { into.add(at).write(byte) };
    }
}

unsafe extern "C" fn on_field(
    _: *mut sys::nghttp2_session,
    _: *const sys::nghttp2_frame,
    name: *const u8,
    name_bytes: usize,
    value: *const u8,
    value_bytes: usize,
    _: u8,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: rule 3. nghttp2 ends both texts with a NUL, so even an empty one is not null.
    unsafe {
        let decoding = &mut *user_data.cast::<Decoding<'_>>();
        let name = slice::from_raw_parts(name, name_bytes);
        decoding
            .fields
            .push(name, slice::from_raw_parts(value, value_bytes));
    }
    0
}

unsafe extern "C" fn on_data(
    _: *mut sys::nghttp2_session,
    _: u8,
    _: i32,
    data: *const u8,
    length: usize,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: rule 3.
    let decoding = unsafe { &mut *user_data.cast::<Decoding<'_>>() };
    let start = data.addr() - decoding.input_address;
    decoding.payload = start..start + length;
    0
}

unsafe extern "C" fn on_frame(
    _: *mut sys::nghttp2_session,
    frame: *const sys::nghttp2_frame,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: rule 3. Every variant of the union begins with the head.
    let (decoding, head) = unsafe { (&mut *user_data.cast::<Decoding<'_>>(), &(*frame).hd) };
    decoding.frame = Some(Frame {
        kind: head.type_,
        flags: head.flags,
        stream: StreamId(head.stream_id.cast_unsigned()),
        payload: decoding.payload.clone(),
    });
    0
}

/// Says that the frame's payload is all that there is, and that we write it ourselves. nghttp2 fails if it is too long.
unsafe extern "C" fn on_data_wanted(
    _: *mut sys::nghttp2_session,
    _: i32,
    _: *mut u8,
    _: usize,
    flags: *mut u32,
    _: *mut sys::nghttp2_data_source,
    user_data: *mut c_void,
) -> sys::nghttp2_ssize {
    // SAFETY: rule 3. nghttp2 passes the flags for us to set.
    unsafe {
        *flags = sys::NGHTTP2_DATA_FLAG_EOF | sys::NGHTTP2_DATA_FLAG_NO_COPY;
        (*user_data.cast::<Encoding>()).payload_bytes.cast_signed()
    }
}

unsafe extern "C" fn on_data_head(
    _: *mut sys::nghttp2_session,
    _: *mut sys::nghttp2_frame,
    head: *const u8,
    _: usize,
    _: *mut sys::nghttp2_data_source,
    user_data: *mut c_void,
) -> c_int {
    // SAFETY: rule 3. nghttp2 passes the encoded head of the frame.
    unsafe {
        (*user_data.cast::<Encoding>()).data_head = Some(head.cast::<[u8; HEAD_BYTES]>().read())
    };
    0
}
