//! Compares the engine (the module `apply`) with etcd's rules: each special case in a test of its
//! own, and random histories against a model.

mod access;
mod admission;
mod alarms;
mod atomic;
mod audit;
mod batches;
mod bounds;
mod claims;
mod leases;
mod long_values;
mod members;
mod model;
mod permissions;
mod random;
mod reads;
mod restored;
mod restored_users;
mod sessions;
mod space;
mod tree_file;
mod writes;

use super::*;
use crate::command::{CommandKind, CompressedPuts, TxnBound};
use quoin_protocol::api::*;
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::tree::model::ModelTree;
use quoin_storage::tree::{Interval, ScanMode, TreeError, TreeId, TreeRead, TreeWrite};

/// A store in memory.
#[derive(Debug, Clone, Default)]
pub struct MapStore {
    pub tree: ModelTree,
    user_data: Vec<u8>,
    /// The number of bytes that may still be inserted.
    pub left: Option<usize>,
    pub refuses_commits: bool,
    pub commits: usize,
    /// The number of changes to the tree, including those that are not committed.
    pub changes: u64,
    /// The state of a suspended transaction.
    suspended: Option<(ModelTree, Option<usize>)>,
}

pub struct MapTxn<'s> {
    tree: ModelTree,
    left: Option<usize>,
    store: &'s mut MapStore,
}

impl Store for MapStore {
    type Txn<'s> = MapTxn<'s>;

    fn begin(&mut self) -> MapTxn<'_> {
        let suspended = self.suspended.take();
        let (tree, left) = suspended.unwrap_or_else(|| (self.tree.clone(), self.left));
        MapTxn {
            tree,
            left,
            store: self,
        }
    }

    fn begin_with_limit(&mut self, new_bytes: u64) -> MapTxn<'_> {
        let most = usize::try_from(new_bytes).unwrap_or(usize::MAX);
        let mut txn = self.begin();
        txn.left = Some(txn.left.unwrap_or(most).min(most));
        txn
    }

    fn user_data(&self) -> &[u8] {
        &self.user_data
    }

    fn is_withholding(&self) -> bool {
        false
    }
}

impl StoreTxn for MapTxn<'_> {
    fn suspend(self) {
        self.store.suspended = Some((self.tree, self.left));
    }

    fn commit(self, user_data: &[u8]) -> Result<(), TreeError> {
        if self.store.refuses_commits {
            return Err(TreeError::NoSpace);
        }
        self.store.tree = self.tree;
        self.store.left = self.left;
        self.store.user_data = user_data.to_vec();
        self.store.commits += 1;
        Ok(())
    }

    fn commit_when_durable(self, user_data: &[u8]) -> Result<(), TreeError> {
        self.commit(user_data)
    }
}

impl TreeRead for MapTxn<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.tree.get(tree, key)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.tree.scan_with(tree, interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.tree.count(tree, interval)
    }
}

impl TreeWrite for MapTxn<'_> {
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError> {
        if let Some(left) = &mut self.left {
            let bytes = key.len() + value.iter().map(|part| part.len()).sum::<usize>();
            *left = left.checked_sub(bytes).ok_or(TreeError::NoSpace)?;
        }
        self.store.changes += 1;
        self.tree.insert(tree, key, value, counted)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError> {
        self.store.changes += 1;
        self.tree.remove(tree, key)
    }
}

/// Serves a read-only transaction, one tree entry at a time.
fn read_txn<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    budget: usize,
) -> Result<TxnResponse, Failure> {
    let mut reader = TxnReader::new(view.horizon(), txn, budget)?;
    if !reader.first_step(view, txn, 1)? {
        while !reader.step(view, 1)? {}
    }
    Ok(reader.take_response())
}

/// A server without network and log: it admits requests, applies each command as a batch, and
/// serves reads.
pub struct Server {
    pub machine: StateMachine<MapStore, u64>,
}

impl Server {
    pub fn new() -> Server {
        Server {
            machine: StateMachine::open(MapStore::default(), BatchLimits::default()).unwrap(),
        }
    }

    pub fn revision(&self) -> i64 {
        self.machine.meta().revision
    }

    pub fn view(&self) -> View<'_, ModelTree> {
        View::new(&self.machine.store().tree, self.machine.meta().horizon())
    }

    /// Returns the next entry of the log, with these requests as its commands. The waiter of each is
    /// the index of the entry.
    pub fn next_entry<'r>(
        &self,
        requests: impl IntoIterator<Item = Request<'r>>,
    ) -> Entry<'r, u64> {
        let index = self.machine.meta().applied_index + 1;
        let commands = requests.into_iter().map(|request| Command {
            waiter: index,
            action: super::Action::Store(request, CommandKind::Txn),
            envelope: super::Envelope::default(),
        });
        Entry {
            index,
            term: 1,
            bytes: 1,
            conf_state: None,
            roster: None,
            commands: commands.collect(),
        }
    }

    /// Serves a request about a lease, one key at a time.
    fn time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest<'_>,
        ttl: i64,
        budget: usize,
    ) -> Result<LeaseTimeToLiveResponse, Failure> {
        let view = self.view();
        let mut reader = LeaseReader::new(&view, request, ttl, budget);
        while !reader.step(&view, 1)? {}
        Ok(reader.take_response())
    }

    pub fn serve(&mut self, request: &Request<'_>) -> Result<Response, Error> {
        self.serve_with_revision(request).0
    }

    /// Returns the response and the revision of its header.
    pub fn serve_with_revision(&mut self, request: &Request<'_>) -> (Result<Response, Error>, i64) {
        if let Err(error) = validate::admit(request, &validate::Limits::default()) {
            return (Err(error), self.revision());
        }
        let view = self.view();
        let read = match request {
            Request::Range(request) => {
                let mut response = RangeResponse::default();
                let read = range(&view, request, &mut response);
                Some(read.map(|RangeSummary { more, count }| {
                    Response::Range(RangeResponse {
                        more,
                        count,
                        ..response
                    })
                }))
            }
            Request::Txn(txn) if is_read_only(txn) => {
                Some(read_txn(&view, txn, usize::MAX).map(Response::Txn))
            }
            _ => None,
        };
        match read {
            Some(read) => (read.map_err(refusal), self.revision()),
            None => self.write(request),
        }
    }

    fn write(&mut self, request: &Request<'_>) -> (Result<Response, Error>, i64) {
        let mut entry = self.next_entry([request.clone()]);
        let index = entry.index;
        // As if a third of the writes came through a member that does not compress.
        let compressed =
            CompressedPuts::of(request, CommandKind::Txn).filter(|_| !index.is_multiple_of(3));
        if let Some(puts) = &compressed {
            entry.commands[0].action = Action::Store(puts.replace_in(request), puts.kind());
        }
        let (entries, mut outcomes) = ([entry], Vec::new());
        while !self
            .machine
            .apply(&entries, &mut { usize::MAX }, &mut outcomes)
            .unwrap()
        {}
        let [(waiter, outcome)] = outcomes.try_into().unwrap();
        assert_eq!(waiter, index);
        match outcome.kind {
            OutcomeKind::HeaderOnly => {
                (Ok(Response::Put(PutResponse::default())), outcome.revision)
            }
            OutcomeKind::Done(response) => (Ok(*response), outcome.revision),
            OutcomeKind::Failed(error) => (Err(error), outcome.revision),
            other => panic!("{other:?}"),
        }
    }

    pub fn purge(&mut self, events: usize) {
        while self.machine.has_purge_work() {
            self.machine
                .continue_purge(events, &mut Vec::new())
                .unwrap();
        }
    }

    // Short forms for the tests of single rules.

    pub fn put(&mut self, key: &str, value: &str) -> i64 {
        let put = PutRequest::new(key.as_bytes(), value.as_bytes());
        let (response, revision) = self.serve_with_revision(&Request::Put(put));
        response.unwrap();
        revision
    }

    pub fn range(&mut self, request: RangeRequest<'_>) -> Result<RangeResponse, Error> {
        match self.serve(&Request::Range(request))? {
            Response::Range(response) => Ok(response),
            other => panic!("{other:?}"),
        }
    }

    pub fn delete(&mut self, key: &str, range_end: &str) -> i64 {
        let delete = DeleteRangeRequest::new(key.as_bytes(), range_end.as_bytes());
        match self.serve(&Request::DeleteRange(delete)).unwrap() {
            Response::DeleteRange(response) => response.deleted,
            other => panic!("{other:?}"),
        }
    }

    pub fn txn(&mut self, txn: TxnRequest<'_>) -> Result<TxnResponse, Error> {
        match self.serve(&Request::Txn(txn))? {
            Response::Txn(response) => Ok(response),
            other => panic!("{other:?}"),
        }
    }

    pub fn compact(&mut self, revision: i64) -> Result<(), Error> {
        let compact = CompactRequest {
            revision,
            physical: false,
        };
        self.serve(&Request::Compact(compact)).map(|_| ())
    }
}

fn refusal(failure: Failure) -> Error {
    match failure {
        Failure::Refused(error) => error,
        Failure::Broken(error) => panic!("{error}"),
    }
}

pub fn all() -> RangeRequest<'static> {
    RangeRequest::new(b"\0", b"\0")
}

pub fn keys(response: &RangeResponse) -> Vec<&str> {
    response
        .kvs
        .iter()
        .map(|kv| std::str::from_utf8(&kv.key).unwrap())
        .collect()
}

pub fn put_op<'a>(key: &'a str, value: &'a str) -> RequestOp<'a> {
    RequestOp::Put(PutRequest::new(key.as_bytes(), value.as_bytes()))
}

pub fn delete_op<'a>(key: &'a str, range_end: &'a str) -> RequestOp<'a> {
    let (key, range_end) = (key.as_bytes(), range_end.as_bytes());
    RequestOp::DeleteRange(DeleteRangeRequest::new(key, range_end))
}

pub fn range_op(key: &str) -> RequestOp<'_> {
    RequestOp::Range(RangeRequest::new(key.as_bytes(), b""))
}

pub fn nested<'a>(success: Vec<RequestOp<'a>>, failure: Vec<RequestOp<'a>>) -> RequestOp<'a> {
    RequestOp::Txn(TxnRequest {
        compare: vec![],
        success,
        failure,
    })
}

pub fn always(success: Vec<RequestOp<'_>>) -> TxnRequest<'_> {
    TxnRequest {
        success,
        ..Default::default()
    }
}

pub fn compare<'a>(key: &'a str, result: CompareResult, target: CompareTarget<'a>) -> Compare<'a> {
    Compare {
        key: key.as_bytes(),
        range_end: b"",
        result,
        target,
    }
}

pub fn admit(request: Request<'_>) -> Result<(), Error> {
    validate::admit(&request, &validate::Limits::default())
}

pub fn admit_txn(txn: TxnRequest<'_>) -> Result<(), Error> {
    admit(Request::Txn(txn))
}

pub fn span<'a>(key: &'a str, range_end: &'a str) -> RangeRequest<'a> {
    RangeRequest::new(key.as_bytes(), range_end.as_bytes())
}

/// Creates a store with a1 b2 c3 d4, written in this order at revisions 2 to 5.
pub fn four() -> Server {
    let mut server = Server::new();
    for (key, value) in [("a", "4"), ("b", "3"), ("c", "2"), ("d", "1")] {
        server.put(key, value);
    }
    server
}
