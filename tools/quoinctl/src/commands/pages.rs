//! Reads ranges in pages, all of them at one revision, so that a range of any length takes little
//! memory.

use crate::error::{CommandError, exit, exit_code};
use quoin_client::{BlockingClient, ClientError, ClientResponse, PendingRequest, RangePages};
use quoin_protocol::api::{
    Error, OwnedKeyValue, RangeRequest, RangeResponse, Request, Response, SortOrder,
};
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The error if a compaction has removed what a command had not read yet.
pub fn compacted_too_early() -> CommandError {
    let message = "the server compacted its history before everything was read\n\
                   start again; if this repeats, raise the server's --auto-compaction-retention";
    exit(exit_code::ERROR, message)
}

/// The pages of a range in the order of its keys, ascending or descending. The server reads the next page while
/// the caller works on the last one.
pub struct Pages<'a> {
    client: &'a BlockingClient,
    range: RangeRequest<'a>,
    /// Whether the user has named the revision, so that a new start would not help after a compaction.
    is_revision_named: bool,
    position: RangePages<'a>,
    /// The request for the next page, if it is under way.
    ahead: Option<PendingRequest>,
}

impl<'a> Pages<'a> {
    /// Begins to read a range whose sort target is the key. Its limit has no effect.
    pub fn new(client: &'a BlockingClient, range: RangeRequest<'a>) -> Pages<'a> {
        Pages {
            client,
            is_revision_named: range.revision > 0,
            position: match range.sort_order {
                SortOrder::Descend => RangePages::descending(range.clone()),
                _ => RangePages::new(range.clone()),
            },
            ahead: None,
            range,
        }
    }

    /// Returns the revision of all pages, once the first has been read.
    pub fn revision(&self) -> i64 {
        self.position.revision()
    }

    /// Returns the next page; `None` after the last one.
    pub fn next_page(&mut self) -> Result<Option<ClientResponse<RangeResponse>>, CommandError> {
        let ahead = self.ahead.take();
        let Some(request) = self.position.next_request() else {
            return Ok(None);
        };
        let page = match ahead.map(PendingRequest::wait) {
            Some(Ok(ClientResponse {
                header,
                body: Response::Range(body),
            })) => Ok(ClientResponse { header, body }),
            // A submitted request has one attempt. This call logs in again, and tries other servers.
            _ => self.client.range(request),
        };
        let page = page.map_err(|error| self.explain(error))?;
        self.position.record(&page);
        self.ahead = self.submit_next();
        Ok(Some(page))
    }

    /// Counts all keys of the range, regardless of its filters. Call it after the first page, which sets the revision.
    pub fn count(&self) -> Result<i64, CommandError> {
        let counted = self.client.range(RangeRequest {
            revision: self.revision(),
            serializable: self.range.serializable,
            count_only: true,
            ..RangeRequest::new(self.range.key, self.range.range_end)
        });
        Ok(counted.map_err(|error| self.explain(error))?.body.count)
    }

    fn explain(&self, error: ClientError) -> CommandError {
        match error {
            ClientError::Refused(Error::Compacted) if !self.is_revision_named => {
                compacted_too_early()
            }
            error => error.into(),
        }
    }

    /// Sends the request for the next page. If that fails, [`Pages::next_page`] finds out why.
    fn submit_next(&self) -> Option<PendingRequest> {
        let request = Request::Range(self.position.next_request()?);
        let pending = self.client.submit(&request).ok()?;
        pending.flush();
        Some(pending)
    }
}

/// Passes each page of a range to `receive`. Returns the revision at which the range was read.
pub fn read_pages(
    client: &BlockingClient,
    request: &RangeRequest<'_>,
    mut receive: impl FnMut(ClientResponse<RangeResponse>) -> Result<(), CommandError>,
) -> Result<i64, CommandError> {
    let mut pages = Pages::new(client, request.clone());
    while let Some(page) = pages.next_page()? {
        receive(page)?;
    }
    Ok(pages.revision())
}

/// The pairs of a page; `None` after the last one.
type NextPage = Result<Option<Vec<OwnedKeyValue>>, CommandError>;

/// The pairs of a range, in the order of their keys.
pub struct Pairs<'a> {
    next_page: Box<dyn FnMut() -> NextPage + 'a>,
    page: VecDeque<OwnedKeyValue>,
}

impl<'a> Pairs<'a> {
    /// Reads the pages that a function returns.
    pub fn new(next_page: impl FnMut() -> NextPage + 'a) -> Pairs<'a> {
        Pairs {
            next_page: Box::new(next_page),
            page: VecDeque::new(),
        }
    }

    /// Reads a range from a server, as it was at a revision.
    pub fn at(client: &'a BlockingClient, range: RangeRequest<'a>, revision: i64) -> Pairs<'a> {
        let pages = Pages {
            is_revision_named: false,
            ..Pages::new(client, RangeRequest { revision, ..range })
        };
        Pairs::after(Vec::new(), pages)
    }

    /// Returns the pairs of a page that has been read, and then those of the remaining pages.
    pub fn after(page: Vec<OwnedKeyValue>, mut rest: Pages<'a>) -> Pairs<'a> {
        Pairs {
            page: page.into(),
            ..Pairs::new(move || Ok(rest.next_page()?.map(|page| page.body.kvs)))
        }
    }

    /// Returns the next pair; `None` after the last one.
    pub fn next_pair(&mut self) -> Result<Option<OwnedKeyValue>, CommandError> {
        self.next_key()?;
        Ok(self.page.pop_front())
    }

    fn next_key(&mut self) -> Result<Option<&[u8]>, CommandError> {
        while self.page.is_empty()
            && let Some(page) = (self.next_page)()?
        {
            self.page = page.into();
        }
        Ok(self.page.front().map(|kv| &kv.key[..]))
    }

    /// Returns the pair of a key, and passes over all before it.
    pub fn seek(&mut self, key: &[u8]) -> Result<Option<OwnedKeyValue>, CommandError> {
        loop {
            match self.next_key()?.map(|next| next.cmp(key)) {
                Some(Ordering::Less) => drop(self.page.pop_front()),
                Some(Ordering::Equal) => return Ok(self.page.pop_front()),
                _ => return Ok(None),
            }
        }
    }

    /// Returns the next key that has another version in `later`.
    pub fn next_difference(
        &mut self,
        later: &mut Pairs<'_>,
    ) -> Result<Option<Difference>, CommandError> {
        loop {
            let keys = self.next_key()?.into_iter().chain(later.next_key()?);
            let Some(key) = keys.min().map(<[u8]>::to_vec) else {
                return Ok(None);
            };
            let before = self.seek(&key)?;
            let after = later.seek(&key)?;
            if before != after {
                return Ok(Some(Difference { key, before, after }));
            }
        }
    }
}

/// The versions of a key at two revisions; `None` where it does not exist.
pub struct Difference {
    pub key: Vec<u8>,
    pub before: Option<OwnedKeyValue>,
    pub after: Option<OwnedKeyValue>,
}
