//! Responses that are read over several turns and then encoded in one go: those to lease requests.

use crate::connections::budget::too_long;
use crate::flow_control::turn::SliceResult;
use quoin_node_base::messages::LeaseDeadline;
use quoin_protocol::api::{self, Header, LeasesResponse, Response};
use quoin_protocol::wire;
use quoin_state::apply::{Failure, LeaseReader};
use quoin_state::limits;
use quoin_storage::mvcc::{View, lease};
use quoin_storage::tree::TreeRead;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;

/// The data being read.
#[derive(Debug)]
pub enum ResponseParts {
    Lease(LeaseReader),
    Leases(Rc<RefCell<LeaseList>>),
}

/// The ids of all leases, while the list is being made. All requests of a turn share one list.
#[derive(Debug)]
pub struct LeaseList {
    /// The deadlines of the leases that are not sorted yet; `None` if the ids are read
    /// from the store, where they are not sorted by expiry.
    rest: Option<BinaryHeap<Reverse<LeaseDeadline>>>,
    ids: Vec<i64>,
    /// The number of leases when the list was begun.
    len: usize,
}

impl LeaseList {
    /// Creates a list from the deadlines of the leases.
    pub fn new(deadlines: Vec<LeaseDeadline>) -> LeaseList {
        LeaseList {
            ids: Vec::with_capacity(deadlines.len()),
            len: deadlines.len(),
            rest: Some(deadlines.into_iter().map(Reverse).collect()),
        }
    }

    /// Creates a list that is read from the store.
    pub fn in_store(tree: &impl TreeRead) -> LeaseList {
        LeaseList {
            ids: Vec::new(),
            // An error can be ignored here: the count only estimates the memory of the list, and reading the leases
            // reports the damage.
            len: lease::count(tree).unwrap_or(0) as usize,
            rest: None,
        }
    }

    /// Adds up to `leases_max` more leases; returns whether the list is complete.
    fn step(&mut self, tree: &impl TreeRead, leases_max: usize) -> Result<bool, Failure> {
        let Some(rest) = &mut self.rest else {
            let last = self.ids.last().copied();
            let len = self.ids.len();
            lease::ids(tree, last, &mut |id| {
                self.ids.push(id);
                self.ids.len() < len + leases_max
            })?;
            return Ok(self.ids.len() < len + leases_max);
        };
        let next = std::iter::from_fn(|| rest.pop());
        let next = next.take(leases_max).map(|Reverse(next)| next.lease);
        self.ids.extend(next);
        Ok(rest.is_empty())
    }
}

impl ResponseParts {
    /// Continues to read; returns whether everything has been read.
    pub fn step<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<bool, Failure> {
        match self {
            ResponseParts::Lease(lease) => lease.step(view, limits::SLICE_ENTRIES),
            ResponseParts::Leases(list) => {
                list.borrow_mut().step(view.tree(), limits::SLICE_ENTRIES)
            }
        }
    }

    /// Returns the response, once everything has been read.
    pub fn take_response(&mut self) -> Response {
        match self {
            ResponseParts::Lease(lease) => Response::LeaseTimeToLive(lease.take_response()),
            ResponseParts::Leases(list) => Response::Leases(LeasesResponse {
                ids: list.borrow().ids.clone(),
            }),
        }
    }
}

/// A response that is being read.
#[derive(Debug)]
pub struct CollectedResponse {
    header: Header,
    parts: ResponseParts,
    /// The request's number, if it came over the native protocol.
    native: Option<u64>,
    /// The error for the client if the response becomes too long.
    pub too_long: api::Error,
}

impl CollectedResponse {
    /// Creates a response of at most `budget` bytes; `native` is the request's number, if it came
    /// over the native protocol.
    pub fn new(
        header: Header,
        parts: ResponseParts,
        native: Option<u64>,
        budget: usize,
    ) -> CollectedResponse {
        CollectedResponse {
            header,
            parts,
            native,
            too_long: too_long(budget, limits::TXN_RESPONSE_BYTES_MAX),
        }
    }

    /// Returns the bytes of the ids in the shared list of leases; 0 if the response does not use it.
    pub fn lease_list_bytes(&self) -> usize {
        match &self.parts {
            ResponseParts::Lease(_) => 0,
            ResponseParts::Leases(list) => list.borrow().len * size_of::<i64>(),
        }
    }

    /// Returns the oldest revision that the response reads.
    pub fn revision(&self) -> Option<i64> {
        match &self.parts {
            ResponseParts::Lease(lease) => Some(lease.revision()),
            ResponseParts::Leases(_) => None,
        }
    }

    /// Returns the bytes of memory that the response needs. Its contents count twice, because they
    /// are encoded into other memory, and the allocator keeps the first copy for some seconds.
    pub fn bytes(&self) -> usize {
        match &self.parts {
            ResponseParts::Lease(lease) => 2 * lease.bytes(),
            ResponseParts::Leases(_) => 0,
        }
    }

    /// Processes one slice.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        if !self.parts.step(view)? {
            return Ok(SliceResult::Working);
        }
        if let ResponseParts::Lease(_) = self.parts {
            // The keys of the lease are kept up to date while they are read, so the response has
            // the newest revision.
            self.header.revision = view.horizon().revision;
        }
        let response = self.parts.take_response();
        match self.native {
            None => quoin_etcd::encode_response(&self.header, &response, out),
            Some(request) => wire::encode_response(&self.header, &response, request, out)
                .map_err(|_| api::Error::ResponseTooLarge)?,
        }
        Ok(SliceResult::Complete)
    }
}
