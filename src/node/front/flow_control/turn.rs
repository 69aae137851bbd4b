//! The requests that a turn serves from one pinned root, and their cost.

use quoin_state::auth::AuthState;
use quoin_state::limits;
use quoin_storage::mvcc::{self, Horizon, View};
use quoin_storage::tree::{Reader, Snapshot};

/// This many bytes cost as much as one more request; see [`limits::QUANTUM`].
const BYTES_PER_COST: usize = 4096;

/// Encoding this many bytes of a response costs as much as one more request.
const OUTPUT_BYTES_PER_COST: usize = 256;

/// A pinned root, with its summary of the auth store.
#[derive(Clone, Copy)]
pub struct PinnedRoot<'t> {
    pub tree: &'t Snapshot<'t>,
    pub auth: AuthState,
}

/// The root that a sequence of requests reads in one turn, and what they have cost. The requests are those of one
/// connection, or the parked ones that are ready.
pub struct TurnContext<'r> {
    pub reader: &'r Reader,
    /// A time after the arrival of the requests.
    now_ns: u64,
    /// The newest root, pinned at the first check or read. All requests that will use it have arrived by
    /// then, so it contains every write that was acknowledged before they were sent.
    pinned: Option<(Snapshot<'r>, Horizon, AuthState)>,
    /// See [`limits::QUANTUM`].
    pub cost: usize,
    /// No further request begins at this cost.
    pub cost_max: usize,
}

impl<'r> TurnContext<'r> {
    pub fn new(reader: &'r Reader, now_ns: u64) -> TurnContext<'r> {
        TurnContext {
            reader,
            now_ns,
            pinned: None,
            cost: 0,
            cost_max: usize::MAX,
        }
    }

    /// Returns a view of the newest published root. The view reads pages in place, and not from checked copies. So its
    /// bytes may go into responses, but never into anything that is stored, where new checksums would hide damage.
    pub fn view(&mut self) -> Result<View<'_, Snapshot<'r>>, mvcc::Error> {
        let (snapshot, horizon, _) = self.pin()?;
        Ok(View::new(snapshot, *horizon))
    }

    /// Returns whether no further request may begin.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.cost >= self.cost_max
    }

    /// Returns the same root as [`TurnContext::view`], in a snapshot that does not borrow this context. So the caller
    /// can keep the pairs that it has read while it adds to the cost.
    #[inline]
    pub fn pin_again(&mut self) -> Result<(Snapshot<'r>, Horizon), mvcc::Error> {
        let now_ns = self.now_ns;
        let (snapshot, horizon, _) = self.pin()?;
        Ok((snapshot.in_place(now_ns), *horizon))
    }

    /// Returns the same root, for checks of permissions.
    #[inline]
    pub fn root(&mut self) -> Result<PinnedRoot<'_>, mvcc::Error> {
        let &(ref tree, _, auth) = self.pin()?;
        Ok(PinnedRoot { tree, auth })
    }

    #[inline]
    fn pin(&mut self) -> Result<&(Snapshot<'r>, Horizon, AuthState), mvcc::Error> {
        if self.pinned.is_none() {
            let snapshot = self.reader.pin_in_place(self.now_ns);
            let horizon = Horizon::decode(snapshot.user_data())?;
            let users = AuthState::of_root(snapshot.user_data())?;
            self.pinned = Some((snapshot, horizon, users));
        }
        Ok(self.pinned.as_ref().expect("pinned above"))
    }

    /// Adds the cost of a request of this length.
    #[inline]
    pub fn charge_request(&mut self, bytes: usize) {
        self.cost += 1;
        self.charge_bytes(bytes);
    }

    /// Adds the cost of reading this many bytes.
    #[inline]
    pub fn charge_bytes(&mut self, bytes: usize) {
        self.cost += bytes / BYTES_PER_COST;
    }

    /// Adds the cost of reading this many tree entries. A whole slice costs a quantum.
    pub fn charge_entries(&mut self, entries: usize) {
        self.cost += entries_cost(entries);
    }
}

/// Returns the cost of reading this many tree entries.
pub fn entries_cost(entries: usize) -> usize {
    entries * limits::QUANTUM / limits::SLICE_ENTRIES
}

/// Returns the cost of encoding this many bytes of a response.
#[inline]
pub fn output_cost(bytes: usize) -> usize {
    bytes / OUTPUT_BYTES_PER_COST
}

/// The result of one slice of a long response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SliceResult {
    /// There is no output yet.
    Working,
    /// A piece is written, and more will follow.
    Chunk,
    /// The response is complete.
    Complete,
}
