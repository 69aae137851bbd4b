//! The atomic operations: add, append and claim.
//!
//! The server decides what they write, so clients that share a key need no retries. Each is a request of its
//! own, and an operation of a transaction. There it decides on the state before the transaction, as
//! comparisons do. They leave only ordinary puts and deletes.

/// Adds to the value of a key, which is a decimal 64-bit integer. A missing key counts as 0.
///
/// The response is an [`AddResponse`], or an [`OutOfBoundsResponse`] if the sum would pass a bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AddRequest<'a> {
    /// The key; never empty in a valid request.
    pub key: &'a [u8],
    /// The number to add; may be negative or 0.
    pub delta: i64,
    /// The lease that the key gets if it is missing; 0 means none. An existing key keeps its own.
    pub lease: i64,
    /// The lowest sum that is written.
    pub floor: Option<i64>,
    /// The highest sum that is written.
    pub ceiling: Option<i64>,
}

impl<'a> AddRequest<'a> {
    /// Creates a request without a lease and without bounds.
    pub fn new(key: &'a [u8], delta: i64) -> AddRequest<'a> {
        AddRequest {
            key,
            delta,
            ..AddRequest::default()
        }
    }

    /// Sets [`AddRequest::lease`].
    #[must_use]
    pub fn with_lease(self, lease: i64) -> AddRequest<'a> {
        AddRequest { lease, ..self }
    }

    /// Sets [`AddRequest::floor`].
    #[must_use]
    pub fn with_floor(self, floor: i64) -> AddRequest<'a> {
        let floor = Some(floor);
        AddRequest { floor, ..self }
    }

    /// Sets [`AddRequest::ceiling`].
    #[must_use]
    pub fn with_ceiling(self, ceiling: i64) -> AddRequest<'a> {
        let ceiling = Some(ceiling);
        AddRequest { ceiling, ..self }
    }
}

/// The response to an add that has written its sum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AddResponse {
    /// The new value of the key.
    pub sum: i64,
}

impl AddResponse {
    /// Creates the response.
    pub fn new(sum: i64) -> AddResponse {
        AddResponse { sum }
    }
}

/// The response to an add whose sum would pass a bound. If the add is part of a transaction, at any depth,
/// this is the response to the whole transaction. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct OutOfBoundsResponse {
    /// The key of the add.
    pub key: Vec<u8>,
    /// The value that the key still has; 0 if it is missing.
    pub value: i64,
    /// Whether the sum would be above the ceiling. Otherwise it would be below the floor.
    pub above_ceiling: bool,
}

impl OutOfBoundsResponse {
    /// Creates the response.
    pub fn new(key: Vec<u8>, value: i64, above_ceiling: bool) -> OutOfBoundsResponse {
        OutOfBoundsResponse {
            key,
            value,
            above_ceiling,
        }
    }
}

/// Puts a value at a key that contains the revision of this write; see [`AppendRequest::key_at`]. So the keys
/// that are appended to one prefix sort in the order of their revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AppendRequest<'a> {
    /// The beginning of the key; never empty in a valid request.
    pub prefix: &'a [u8],
    /// The end of the key. The appends of one transaction to the same prefix need different suffixes.
    pub suffix: &'a [u8],
    /// The value; may be empty.
    pub value: &'a [u8],
    /// The lease to attach; 0 means none.
    pub lease: i64,
}

impl<'a> AppendRequest<'a> {
    /// The number of hexadecimal digits that the revision takes in the key.
    pub const REVISION_DIGITS: usize = 16;

    /// Creates a request without a suffix and without a lease.
    pub fn new(prefix: &'a [u8], value: &'a [u8]) -> AppendRequest<'a> {
        AppendRequest {
            prefix,
            value,
            ..AppendRequest::default()
        }
    }

    /// Sets [`AppendRequest::suffix`].
    #[must_use]
    pub fn with_suffix(self, suffix: &'a [u8]) -> AppendRequest<'a> {
        AppendRequest { suffix, ..self }
    }

    /// Sets [`AppendRequest::lease`].
    #[must_use]
    pub fn with_lease(self, lease: i64) -> AppendRequest<'a> {
        AppendRequest { lease, ..self }
    }

    /// Returns the length of the key that the request writes.
    pub fn key_len(&self) -> usize {
        self.prefix.len() + Self::REVISION_DIGITS + self.suffix.len()
    }

    /// Returns the key that the request writes at a revision: the prefix, the revision in 16 hexadecimal
    /// digits in lower case, and the suffix.
    pub fn key_at(&self, revision: i64) -> Vec<u8> {
        let digits = format!("{revision:0width$x}", width = Self::REVISION_DIGITS);
        [self.prefix, digits.as_bytes(), self.suffix].concat()
    }
}

/// The response to an append.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AppendResponse {
    /// The key that was written.
    pub key: Vec<u8>,
}

impl AppendResponse {
    /// Creates the response.
    pub fn new(key: Vec<u8>) -> AppendResponse {
        AppendResponse { key }
    }
}

/// The two prefixes of a claim. In a valid request neither is empty, and neither begins with the other.
///
/// An *item* is a key that begins with the first. Its *mark* is the key that has the same rest after the
/// second: with `q/items/` and `q/claims/`, the mark of `q/items/7` is `q/claims/7`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ClaimPrefixes<'a> {
    /// The prefix of the items.
    pub items: &'a [u8],
    /// The prefix of their marks.
    pub marks: &'a [u8],
}

impl<'a> ClaimPrefixes<'a> {
    /// Creates the pair of prefixes.
    pub fn new(items: &'a [u8], marks: &'a [u8]) -> ClaimPrefixes<'a> {
        ClaimPrefixes { items, marks }
    }

    /// Returns the key of an item's mark; `None` if the key is no item.
    pub fn mark_of(&self, item: &[u8]) -> Option<Vec<u8>> {
        Some([self.marks, item.strip_prefix(self.items)?].concat())
    }
}

/// What a claim does with the items that it chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimAction {
    /// It deletes them.
    Delete,
    /// It puts their marks, with an empty value. An item can be claimed again once its mark is gone.
    Mark {
        /// The lease of the marks; never 0 in a valid request.
        lease: i64,
    },
}

/// Chooses the first items that have no mark, returns them, and deletes or marks them.
///
/// It may choose fewer than `limit`: if there are no more, if the reply would grow beyond the 256 KiB that a
/// session keeps, or if their keys average more than 128 bytes after the prefix. The claims of a transaction share
/// those 256 KiB. The first item of a request is chosen whatever its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimRequest<'a> {
    /// Where the items and their marks are.
    pub prefixes: ClaimPrefixes<'a>,
    /// The most items to choose; never 0 in a valid request.
    pub limit: u32,
    /// What becomes of them.
    pub action: ClaimAction,
}

impl<'a> ClaimRequest<'a> {
    /// Creates a request.
    pub fn new(prefixes: ClaimPrefixes<'a>, limit: u32, action: ClaimAction) -> ClaimRequest<'a> {
        ClaimRequest {
            prefixes,
            limit,
            action,
        }
    }

    /// Returns the lease of the marks that the claim puts; 0 if it deletes its items.
    pub fn lease(&self) -> i64 {
        match self.action {
            ClaimAction::Delete => 0,
            ClaimAction::Mark { lease } => lease,
        }
    }
}

/// Waits until a claim could succeed, because an item has no mark. This is a read: it reserves nothing, so the
/// claim that follows may still be empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ClaimWaitRequest<'a> {
    /// The prefixes of the claim.
    pub prefixes: ClaimPrefixes<'a>,
    /// The longest wait, in milliseconds. With 0, the server responds at once.
    pub wait_ms: u32,
}

impl<'a> ClaimWaitRequest<'a> {
    /// Creates a request.
    pub fn new(prefixes: ClaimPrefixes<'a>, wait_ms: u32) -> ClaimWaitRequest<'a> {
        ClaimWaitRequest { prefixes, wait_ms }
    }
}

/// The response that ends a wait for a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ClaimWaitResponse {
    /// Whether an item had no mark. Otherwise the time has passed, or the server has ended the wait early.
    pub ready: bool,
}

impl ClaimWaitResponse {
    /// Creates the response.
    pub fn new(ready: bool) -> ClaimWaitResponse {
        ClaimWaitResponse { ready }
    }
}
