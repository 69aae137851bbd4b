//! The state that the control frames of the native protocol leave on a connection.

use quoin_protocol::wire::{Features, Frame, Ticket, TraceParent};
use quoin_state::apply::{SessionTag, TagVersion};
use std::num::NonZeroU64;

/// The features, the session and the trace context of a native connection.
#[derive(Debug)]
pub struct NativeState {
    /// `None` until the client has negotiated features, or has used one of [`Features::IMPLIED`].
    features: Option<Features>,
    /// The session in the last session reply.
    session: Option<u64>,
    /// The nonce for the tags of that session's next writes.
    nonce: Option<NonZeroU64>,
    /// The id of the next request, and the parent of its span.
    trace: Option<(u64, Box<TraceParent>)>,
}

impl NativeState {
    pub(super) fn new() -> NativeState {
        NativeState {
            features: None,
            session: None,
            nonce: None,
            trace: None,
        }
    }

    /// Returns the features that the connection may use.
    pub fn features(&self) -> Features {
        self.features.unwrap_or_default()
    }

    pub fn has_feature(&self, feature: Features) -> bool {
        self.features.is_some_and(|agreed| agreed.contains(feature))
    }

    /// Enables the offered features that this server supports, and returns them.
    pub fn negotiate(&mut self, offered: Features) -> Features {
        *self
            .features
            .insert(offered.intersection(Features::SUPPORTED))
    }

    /// Enables the features that a frame implies, unless the features are already settled.
    #[inline]
    pub fn infer_features(&mut self, frame: &Frame<'_>) {
        if self.features.is_none() {
            self.features = Features::implied_by(frame);
        }
    }

    pub fn session(&self) -> Option<u64> {
        self.session
    }

    /// Makes the connection's later writes part of this session.
    pub fn attach_session(&mut self, session: u64) {
        self.session = Some(session);
    }

    /// Returns the version for the tags of new writes, with their nonce.
    #[inline]
    pub fn tag_version(&self) -> TagVersion {
        TagVersion::Five { nonce: self.nonce }
    }

    /// Adds this nonce to the tags of the next writes.
    pub fn use_nonce(&mut self, nonce: Option<NonZeroU64>) {
        self.nonce = nonce;
    }

    /// Returns the tag for the frame with this id, if the frame belongs to a session.
    #[inline]
    pub fn session_tag(&self, id: u64) -> Option<SessionTag> {
        Some(SessionTag {
            session: self.session?,
            ticket: Ticket::from_id(id)?,
            version: self.tag_version(),
        })
    }

    /// Records a trace frame. It applies only to the next request, and only if that has the same id.
    pub fn trace_next(&mut self, id: u64, parent: Option<TraceParent>) {
        self.trace = parent.map(|parent| (id, Box::new(parent)));
    }

    /// Consumes the last trace frame; returns its parent span if it applies to this request.
    #[inline]
    pub fn take_trace_parent(&mut self, request: u64) -> Option<Box<TraceParent>> {
        let (id, parent) = self.trace.take()?;
        (id == request).then_some(parent)
    }
}
