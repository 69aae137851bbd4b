//! Bounds the memory of a connection's messages, without closing its flow-control window.
//!
//! A closed connection window would stop renewals, too. So once the messages that are arriving or wait to be served
//! take too much memory, the server lowers the initial window of all streams instead. A client then sends only the
//! beginning of each further message, which has its length. The server *admits* the oldest of these messages as memory
//! becomes free, by opening their windows. Admitting only a few also makes them complete sooner: grpc-go interleaves
//! the frames of all its calls, so with all windows open, all messages would complete only at the end.

use quoin_http2::{Session, StreamId};
use quoin_state::limits::{self, FrontMemory};
use std::collections::BTreeMap;

const MS: u64 = 1_000_000;

/// What the next message of a stream needs.
#[derive(Debug, Clone, Copy)]
pub enum Need {
    /// Nothing: there is none, or its memory is bounded otherwise.
    Nothing,
    /// The client has to send its beginning.
    Beginning,
    /// The client has to send its rest; this is its whole length.
    Rest(usize),
    /// The server has to serve these bytes.
    Service(usize),
}

/// How the next message of a stream is counted, with its length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Admission {
    #[default]
    Uncounted,
    Queued(u32),
    Admitted(u32),
    Complete(u32),
}

/// A stream's part of [`Uploads`].
#[derive(Debug, Default)]
pub struct Upload {
    admission: Admission,
    /// Whether its client has to complete a message.
    is_incomplete: bool,
}

impl Upload {
    pub fn admission(&self) -> Admission {
        self.admission
    }
}

/// The small messages, or the large ones.
#[derive(Debug, Default)]
struct SizeClass {
    bytes_max: usize,
    admitted_bytes: usize,
    complete_bytes: usize,
    /// The part of `admitted_bytes` that does not count against the limit, because the client has stopped sending it.
    /// The client may be a proxy that waits for a slow client of its own, and the messages of its other clients must
    /// not wait for that one.
    stalled_bytes: usize,
    queued: BTreeMap<StreamId, u32>,
    progress_ns: u64,
}

impl SizeClass {
    fn bytes(&self) -> usize {
        self.admitted_bytes - self.stalled_bytes + self.complete_bytes
    }

    fn try_admit(&mut self, length: u32, now_ns: u64) -> bool {
        // The limit doubles with each stall, so that many stalled messages delay the others only by a few seconds.
        let bytes_max = self.bytes_max.max(self.stalled_bytes);
        let fits = self.bytes() == 0 || self.bytes() + length as usize <= bytes_max;
        if fits {
            self.admitted_bytes += length as usize;
            self.progress_ns = now_ns;
        }
        fits
    }

    fn stalls_at_ns(&self) -> Option<u64> {
        let holds_up_others = !self.queued.is_empty() && self.admitted_bytes > self.stalled_bytes;
        holds_up_others.then_some(self.progress_ns + limits::UPLOAD_STALL_MS * MS)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Uploads {
    classes: [SizeClass; 2],
    /// The streams whose client has to complete a message, including the queued ones.
    incomplete: usize,
    /// When the client last sent a part of any message, or was first allowed to.
    progress_ns: u64,
    lowered_ns: u64,
}

impl Uploads {
    /// Sets the limits. Without `has_spare`, the front is short of memory for input, and large messages are admitted
    /// one at a time.
    pub fn limit(&mut self, memory: &FrontMemory, has_spare: bool) {
        let bytes = memory
            .scale(limits::LARGE_MESSAGES_BYTES)
            .max(4 * limits::MIB);
        let [small, large] = &mut self.classes;
        (small.bytes_max, large.bytes_max) = if has_spare {
            (bytes / 4, bytes)
        } else {
            (bytes / 64, 0)
        };
    }

    fn class(&mut self, length: u32) -> &mut SizeClass {
        &mut self.classes[usize::from(length as usize > limits::SMALL_MESSAGE_BYTES)]
    }

    /// Records what the next message of a stream needs.
    pub fn update(&mut self, id: StreamId, upload: &mut Upload, need: Need, now_ns: u64) {
        let is_incomplete = matches!(need, Need::Beginning | Need::Rest(_));
        if self.incomplete == 0 {
            self.progress_ns = now_ns;
        }
        self.incomplete =
            self.incomplete + usize::from(is_incomplete) - usize::from(upload.is_incomplete);
        upload.is_incomplete = is_incomplete;
        let length = match need {
            Need::Rest(bytes) | Need::Service(bytes) => u32::try_from(bytes).unwrap_or(u32::MAX),
            Need::Nothing | Need::Beginning => 0,
        };
        if is_incomplete
            && [Admission::Queued(length), Admission::Admitted(length)].contains(&upload.admission)
        {
            return;
        }
        self.release(id, upload.admission);
        let class = self.class(length);
        upload.admission = if length as usize <= limits::TINY_MESSAGE_BYTES {
            Admission::Uncounted
        } else if !is_incomplete {
            class.complete_bytes += length as usize;
            Admission::Complete(length)
        } else if class.queued.is_empty() && class.try_admit(length, now_ns) {
            Admission::Admitted(length)
        } else {
            class.queued.insert(id, length);
            Admission::Queued(length)
        };
    }

    fn release(&mut self, id: StreamId, admission: Admission) {
        match admission {
            Admission::Uncounted => {}
            Admission::Queued(length) => drop(self.class(length).queued.remove(&id)),
            Admission::Admitted(length) => {
                let class = self.class(length);
                class.admitted_bytes -= length as usize;
                class.stalled_bytes = class.stalled_bytes.min(class.admitted_bytes);
            }
            Admission::Complete(length) => self.class(length).complete_bytes -= length as usize,
        }
    }

    /// Records that a part of a stream's message has arrived.
    pub fn record_progress(&mut self, upload: &Upload, now_ns: u64) {
        self.progress_ns = now_ns;
        if let Admission::Admitted(length) = upload.admission {
            self.class(length).progress_ns = now_ns;
        }
    }

    /// Records that the server is not reading from the connection. The client cannot make progress meanwhile, so the
    /// time until now must not count as a stall.
    pub fn record_pause(&mut self, now_ns: u64) {
        self.progress_ns = now_ns;
        self.classes
            .iter_mut()
            .for_each(|class| class.progress_ns = now_ns);
    }

    /// Reserves memory for the oldest queued message that fits, and returns its stream. The caller must then pass the
    /// stream's [`Upload`] to [`Uploads::admit`].
    pub fn next_to_admit(&mut self, now_ns: u64) -> Option<StreamId> {
        self.classes.iter_mut().find_map(|class| {
            if class.stalls_at_ns().is_some_and(|at_ns| at_ns <= now_ns) {
                class.stalled_bytes = class.admitted_bytes;
            }
            let (_, &length) = class.queued.first_key_value()?;
            class
                .try_admit(length, now_ns)
                .then(|| class.queued.pop_first())?
                .map(|(id, _)| id)
        })
    }

    /// See [`Uploads::next_to_admit`].
    pub fn admit(&mut self, upload: &mut Upload, now_ns: u64) {
        let Admission::Queued(length) = upload.admission else {
            unreachable!("only a queued message is admitted");
        };
        upload.admission = Admission::Admitted(length);
        self.progress_ns = now_ns;
    }

    /// Returns when [`Uploads::next_to_admit`] has to be called, if nothing arrives until then.
    pub fn due_ns(&self) -> Option<u64> {
        self.classes
            .iter()
            .filter_map(SizeClass::stalls_at_ns)
            .min()
    }

    /// Returns since when no part of any message has arrived, if the client has a message to complete that is not
    /// queued. Progress on any stream counts, because a client may leave one stream waiting for long while it sends on
    /// the others.
    pub fn waits_since_ns(&self) -> Option<u64> {
        let queued: usize = self.classes.iter().map(|class| class.queued.len()).sum();
        (self.incomplete > queued).then_some(self.progress_ns)
    }

    /// Lowers or restores the initial window of a connection with this many streams; returns whether it has lowered it.
    /// The client learns of a lower window only after a delay, but before any later update of the connection's window.
    /// So the connection's window bounds how much it can send beyond the limits until then.
    pub fn adjust_initial_window(
        &mut self,
        session: &mut Session,
        streams: usize,
        now_ns: u64,
    ) -> bool {
        let current = session.initial_window();
        let exceeds = |divisor| {
            let mut classes = self.classes.iter();
            classes.any(|it| !it.queued.is_empty() || it.bytes() > it.bytes_max / divisor)
        };
        let wanted = match (exceeds(1), streams > limits::MANY_STREAMS) {
            (true, true) => limits::TINY_MESSAGE_BYTES as u32,
            (true, false) => limits::SMALL_MESSAGE_BYTES as u32,
            (false, _) if exceeds(2) => current,
            (false, _) => limits::STREAM_WINDOW_BYTES,
        };
        if wanted < current {
            self.lowered_ns = now_ns;
            session.set_initial_window(wanted);
        } else if wanted > current
            && now_ns >= self.lowered_ns + limits::LOW_WINDOW_MS * MS
            && session.has_acknowledged_settings()
        {
            session.set_initial_window(wanted);
        }
        wanted < current
    }
}
