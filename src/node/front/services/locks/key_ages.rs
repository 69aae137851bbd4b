//! Finds the oldest key under a prefix, or the newest key that is older than another one. Elections
//! and locks need this.
//!
//! The store sorts keys by name, so it has no index for these searches. Instead, all keys under the
//! prefix are read in slices, once for all calls that wait. The result also answers later calls:
//! keys that are created afterwards are newer than all known keys, so it is enough to check which
//! of the known keys still exist.

use crate::connections::clients::Shared;
use crate::flow_control::turn::TurnContext;
use crate::requests::ids::LockWorkflowId;
use crate::services::lock_workflows::LockWorkflows;
use crate::services::lock_workflows::workflow::LockEvent;
use crate::services::store::read_revisions::ReadRevisions;
use quoin_protocol::api::{self, RangeRequest, RangeResponse, Response};
use quoin_state::apply::{self, Failure};
use quoin_state::limits;
use quoin_storage::mvcc::{self, View};
use quoin_storage::tree::{Interval, Reader, TreeRead};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Bytes of keys that a front caches for one lock or election, sorted by age; beyond this it keeps
/// only the oldest keys.
const KEYS_BY_AGE_BYTES: usize = 4 * limits::MIB;

/// The creation revision of a key, and the key.
type KeyWithAge = (i64, Box<[u8]>);

/// A call's search among the keys under a prefix.
#[derive(Debug, Clone, Copy)]
pub struct KeySearch {
    lock_workflow: LockWorkflowId,
    /// The search is for the newest key created before this revision, or for the oldest key if this
    /// is `None`.
    before: Option<i64>,
    /// The store's revision when the search was requested.
    requested_at: i64,
}

impl KeySearch {
    /// Creates a search from a workflow's range request; `requested_at` is the store's revision.
    pub fn new(
        lock_workflow: LockWorkflowId,
        range: &RangeRequest<'_>,
        requested_at: i64,
    ) -> KeySearch {
        let descends = range.sort_order == api::SortOrder::Descend;
        KeySearch {
            lock_workflow,
            before: descends.then_some(range.max_create_revision + 1),
            requested_at,
        }
    }
}

/// The result of a search in the known keys.
#[derive(Debug, PartialEq, Eq)]
enum SearchResult {
    Key(KeyWithAge),
    /// No key matched the search at this revision.
    None(i64),
    /// The keys have to be read first.
    Unknown,
    /// The search needs more steps than are left in this turn.
    Later,
}

/// The known keys under a prefix.
#[derive(Debug, Default)]
struct CachedPrefix {
    searches: VecDeque<KeySearch>,
    /// Whether the prefix is in one of the queues of [`KeyAges`].
    queued: bool,
    /// The revision at which the keys were read, or are being read; 0 if reading has not begun.
    revision: i64,
    /// The key at which reading continues; `None` when all keys are read.
    next: Option<Vec<u8>>,
    /// The oldest keys at `revision`, except for some that were deleted since.
    keys: BTreeSet<KeyWithAge>,
    /// The approximate memory that `keys` uses.
    bytes: usize,
    /// If there were too many keys, those created at this revision or later were left out.
    cut: Option<i64>,
    /// Whether there was no key at `revision`.
    none: bool,
    /// When a search was last answered.
    used_ns: u64,
}

/// The memory for a key besides its bytes.
const KEY_OVERHEAD: usize = 2 * size_of::<KeyWithAge>();

impl CachedPrefix {
    fn reset(&mut self) {
        *self = CachedPrefix {
            searches: std::mem::take(&mut self.searches),
            queued: self.queued,
            ..CachedPrefix::default()
        };
    }

    /// Returns the revision that is being read, if reading is in progress.
    fn reading_revision(&self) -> Option<i64> {
        self.next.is_some().then_some(self.revision)
    }

    fn find<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        search: &KeySearch,
        steps: &mut usize,
    ) -> Result<SearchResult, mvcc::Error> {
        let before = search.before.unwrap_or(i64::MAX);
        if self.revision == 0 || self.next.is_some() {
            return Ok(SearchResult::Unknown);
        }
        if search.before.is_some() && before > self.revision + 1 {
            return Ok(SearchResult::Unknown);
        }
        while *steps > 0 {
            *steps -= 1;
            let found = match search.before {
                Some(_) => self.keys.range(..(before, Box::default())).next_back(),
                None => self.keys.first(),
            };
            let Some(found) = found.cloned() else {
                // No known key matches. All keys that were created before the cut are known, so that is the final
                // answer unless the search reaches beyond the cut.
                let is_cut = self.cut.is_some_and(|cut| before > cut);
                return Ok(match search.before {
                    _ if is_cut => SearchResult::Unknown,
                    Some(_) => SearchResult::None(view.horizon().revision),
                    None if self.none && search.requested_at <= self.revision => {
                        SearchResult::None(self.revision)
                    }
                    None => SearchResult::Unknown,
                });
            };
            let latest = view.latest(&found.1)?;
            if latest.is_some_and(|latest| latest.create_revision == found.0) {
                return Ok(SearchResult::Key(found));
            }
            self.bytes -= found.1.len() + KEY_OVERHEAD;
            self.keys.remove(&found);
        }
        Ok(SearchResult::Later)
    }

    /// Continues to read the keys; returns whether all are read.
    fn read<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        start: &[u8],
        end: &[u8],
        steps: &mut usize,
    ) -> Result<bool, mvcc::Error> {
        if self.next.is_none() {
            self.reset();
            self.revision = view.horizon().revision;
            self.next = Some(start.to_vec());
        }
        let from = self.next.take().unwrap_or_default();
        let interval = Interval {
            start: &from,
            end: Some(end),
        };
        let mut left = *steps as u64;
        let mut read = 0;
        // If the revision has been compacted since reading began, it can still be read until the
        // purge reaches it.
        let view = &view.unpurged();
        self.next = view.scan_part(interval, self.revision, false, &mut left, &mut |item| {
            if read >= limits::SLICE_BYTES {
                return Ok(false);
            }
            read += item.key.len();
            if self
                .cut
                .is_some_and(|cut| item.latest.create_revision >= cut)
            {
                return Ok(true);
            }
            self.bytes += item.key.len() + KEY_OVERHEAD;
            let key_with_age = (item.latest.create_revision, item.key.into());
            self.keys.insert(key_with_age);
            while self.bytes > KEYS_BY_AGE_BYTES
                && self.keys.len() > 1
                && let Some((created, youngest)) = self.keys.pop_last()
            {
                self.cut = Some(created);
                self.bytes -= youngest.len() + KEY_OVERHEAD;
            }
            Ok(true)
        })?;
        *steps = match self.next {
            Some(_) => 0,
            None => left as usize,
        };
        self.none = self.next.is_none() && self.keys.is_empty();
        Ok(self.next.is_none())
    }

    /// Answers searches; returns whether some have to wait for another turn.
    fn answer<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefix: &[u8],
        workflows: &mut LockWorkflows,
        steps: &mut usize,
    ) -> Result<bool, Failure> {
        let mut end = prefix.to_vec();
        // Every prefix ends with a slash, so this cannot overflow.
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        let mut was_read = false;
        while let Some(search) = self.searches.front().copied() {
            let (revision, key) = match self.find(view, &search, steps)? {
                SearchResult::Key((_, key)) => (view.horizon().revision, Some(key)),
                SearchResult::None(revision) => (revision, None),
                // Read the prefix at most once here, so that the other prefixes get their turn.
                SearchResult::Unknown if *steps > 0 && !was_read => {
                    if !self.read(view, prefix, &end, steps)? {
                        return Ok(true);
                    }
                    was_read = true;
                    continue;
                }
                SearchResult::Unknown | SearchResult::Later => return Ok(true),
            };
            let mut response = RangeResponse::default();
            if let Some(key) = key {
                let range = RangeRequest {
                    key: &key,
                    // A waiter for the key's deletion does not need its value.
                    keys_only: search.before.is_some(),
                    ..RangeRequest::default()
                };
                apply::range(view, &range, &mut response)?;
            }
            self.searches.pop_front();
            let event = LockEvent::Done(revision, Response::Range(response));
            workflows.push_event(search.lock_workflow, event);
        }
        Ok(false)
    }
}

/// The known keys of all prefixes.
#[derive(Debug, Default)]
pub struct KeyAges {
    prefixes: BTreeMap<Box<[u8]>, CachedPrefix>,
    /// Prefixes with new searches.
    fresh: VecDeque<Box<[u8]>>,
    /// Prefixes with more keys than a slice reads; they are read one at a time.
    large: VecDeque<Box<[u8]>>,
}

/// The parts of the front that a search uses.
struct SearchContext<'f, 'r> {
    workflows: &'f mut LockWorkflows,
    shared: &'f mut Shared,
    revisions: &'f mut ReadRevisions,
    turn: TurnContext<'r>,
}

impl KeyAges {
    /// Returns whether any call waits for a result.
    pub fn has_work(&self) -> bool {
        !self.fresh.is_empty() || !self.large.is_empty()
    }

    /// Queues a search among the keys under a prefix.
    pub fn add_search(&mut self, prefix: &[u8], search: KeySearch) {
        let known = self.prefixes.entry(prefix.into()).or_default();
        known.searches.push_back(search);
        if !std::mem::replace(&mut known.queued, true) {
            self.fresh.push_back(prefix.into());
        }
    }

    /// Drops keys that have not been used for a while. If they use much memory, drops all that no
    /// call waits for.
    pub fn expire(&mut self, now_ns: u64) {
        let bytes: usize = self.prefixes.values().map(|known| known.bytes).sum();
        let many = bytes > 4 * KEYS_BY_AGE_BYTES;
        let kept_ns = limits::KEYS_BY_AGE_MS * 1_000_000;
        self.prefixes
            .retain(|_, known| known.queued || !many && now_ns < known.used_ns + kept_ns);
    }

    /// Drops everything.
    pub fn drop_all(self, revisions: &mut ReadRevisions) {
        for known in self.prefixes.into_values() {
            revisions.replace(known.reading_revision(), None);
        }
    }

    /// Answers waiting searches, within the limits of a turn.
    pub fn run(
        &mut self,
        workflows: &mut LockWorkflows,
        shared: &mut Shared,
        revisions: &mut ReadRevisions,
        reader: &Reader,
    ) {
        if !self.has_work() {
            return;
        }
        let mut context = SearchContext {
            turn: TurnContext::new(reader, shared.now_ns()),
            workflows,
            shared,
            revisions,
        };
        let mut steps = 0;
        while steps < limits::SLICE_ENTRIES
            && let Some(prefix) = self.fresh.pop_front()
        {
            steps += self.serve_prefix(prefix, &mut context, false);
        }
        if let Some(prefix) = self.large.pop_front() {
            self.serve_prefix(prefix, &mut context, true);
        }
    }

    /// Answers the searches for one prefix, and returns the number of steps used, at most [`limits::SLICE_ENTRIES`].
    /// `alone` says that this is the one large prefix that is being read, so an incomplete read continues in the next
    /// turn. Otherwise an incomplete read is dropped, and the prefix joins the queue of large ones.
    fn serve_prefix(
        &mut self,
        prefix: Box<[u8]>,
        context: &mut SearchContext<'_, '_>,
        alone: bool,
    ) -> usize {
        let Some(mut known) = self.prefixes.remove(&prefix) else {
            return 0;
        };
        let read_before = known.reading_revision();
        let mut steps = limits::SLICE_ENTRIES;
        let served = match context.turn.view() {
            Ok(view) => {
                // The keys that are read here stay cached, and decide who gets the lock. A damaged page could thus give
                // a wrong order for a long time, so they are read from checked copies.
                let tree = view.tree().checked();
                let view = View::new(&tree, view.horizon());
                known.answer(&view, &prefix, context.workflows, &mut steps)
            }
            Err(error) => Err(error.into()),
        };
        let waits = match served {
            Ok(waits) => waits,
            // The purge has removed the revision that was being read, so start again.
            Err(Failure::Refused(api::Error::Compacted)) => {
                known.reset();
                true
            }
            Err(failure) => {
                let error = context.shared.report_failure(&failure);
                known.reset();
                for search in known.searches.drain(..) {
                    context
                        .workflows
                        .push_event(search.lock_workflow, LockEvent::Failed(error));
                }
                false
            }
        };
        match known.reading_revision() {
            Some(_) if alone => self.large.push_front(prefix.clone()),
            Some(_) => {
                // Large prefixes are read one at a time, because together they would use much
                // memory. This prefix is read again from its start when its turn comes.
                known.reset();
                self.large.push_back(prefix.clone());
            }
            None if waits => self.fresh.push_back(prefix.clone()),
            None => {}
        }
        context
            .revisions
            .replace(read_before, known.reading_revision());
        known.queued = waits;
        known.used_ns = context.shared.now_ns();
        // Few keys are not worth keeping: reading them again takes only a part of a slice.
        if waits || known.keys.len() > limits::SLICE_ENTRIES / 8 {
            self.prefixes.insert(prefix, known);
        }
        (limits::SLICE_ENTRIES - steps).max(1)
    }
}
