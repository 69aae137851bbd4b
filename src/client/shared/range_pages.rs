//! The position of a client in a range that it reads in pages.

use std::borrow::Cow;

use super::calls::ClientResponse;
use quoin_protocol::api::{RangeRequest, RangeResponse, SortOrder};

/// A range of any size that a client reads in pages, all of them at one revision. Neither the
/// client nor the server ever holds more than a page, which has about 1 MiB.
///
/// If the revision is compacted before the last page is read, the next page fails with
/// [`quoin_protocol::api::Error::Compacted`].
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # async fn prints(client: quoin::client::Client) -> Result<(), quoin::client::ClientError> {
/// use quoin::client::{Prefix, RangePages};
/// let items = Prefix::new("/items/");
/// let mut pages = RangePages::new(items.range_request());
/// while let Some(page) = client.next_page(&mut pages).await? {
///     println!("{:?}", page.body.kvs);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct RangePages<'a> {
    range: RangeRequest<'a>,
    /// The first key of the next page, or its end if the keys descend; `None` after the last page.
    bound: Option<Cow<'a, [u8]>>,
}

impl<'a> RangePages<'a> {
    /// Begins to read a range, in the order of the keys. The request's limit and sort order have no
    /// effect.
    pub fn new(range: RangeRequest<'a>) -> RangePages<'a> {
        RangePages {
            bound: Some(Cow::Borrowed(range.key)),
            range: RangeRequest {
                limit: RangeRequest::PAGE_LIMIT,
                sort_order: Default::default(),
                sort_target: Default::default(),
                ..range
            },
        }
    }

    /// Like [`RangePages::new`], from the last key to the first.
    pub fn descending(range: RangeRequest<'a>) -> RangePages<'a> {
        let mut pages = RangePages::new(range);
        pages.bound = Some(Cow::Borrowed(pages.range.range_end));
        pages.range.sort_order = SortOrder::Descend;
        pages
    }

    /// Returns the revision of all pages; 0 until the first one has been read, unless the request
    /// names a revision.
    pub fn revision(&self) -> i64 {
        self.range.revision
    }

    /// Returns the request for the next page; `None` after the last page. This and [`RangePages::record`] are for a
    /// caller that sends the requests itself, for example to read one page ahead.
    pub fn next_request(&self) -> Option<RangeRequest<'_>> {
        let (bound, mut request) = (self.bound.as_deref()?, self.range.clone());
        match request.sort_order {
            SortOrder::Descend => request.range_end = bound,
            _ => request.key = bound,
        }
        Some(request)
    }

    /// Records the response to [`RangePages::next_request`].
    pub fn record(&mut self, page: &ClientResponse<RangeResponse>) {
        if self.range.revision <= 0 {
            self.range.revision = page.header.revision;
        }
        let last = page.body.kvs.last().filter(|_| page.body.more);
        let bound = last.and_then(|kv| match self.range.sort_order {
            // As an end, the smallest key, a single zero byte, would mean all keys.
            SortOrder::Descend => (&kv.key[..] > self.range.key).then(|| kv.key.clone()),
            // The smallest key after the last one.
            _ => Some([&kv.key[..], b"\0"].concat()),
        });
        self.bound = bound.map(Cow::Owned);
    }
}
