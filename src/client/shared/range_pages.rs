//! The position of a client in a range that it reads in pages.

use std::borrow::Cow;

use super::calls::ClientResponse;
use quoin_protocol::api::{RangeRequest, RangeResponse};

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
    /// The first key of the next page; `None` after the last page.
    next_key: Option<Cow<'a, [u8]>>,
}

impl<'a> RangePages<'a> {
    /// Begins to read a range, in the order of the keys. The request's limit and sort order have no
    /// effect.
    pub fn new(range: RangeRequest<'a>) -> RangePages<'a> {
        RangePages {
            next_key: Some(Cow::Borrowed(range.key)),
            range: RangeRequest {
                limit: RangeRequest::PAGE_LIMIT,
                sort_order: Default::default(),
                sort_target: Default::default(),
                ..range
            },
        }
    }

    /// Returns the revision of all pages; 0 until the first one has been read, unless the request
    /// names a revision.
    pub fn revision(&self) -> i64 {
        self.range.revision
    }

    /// Returns the request for the next page; `None` after the last page.
    pub(crate) fn next_request(&self) -> Option<RangeRequest<'_>> {
        let key = self.next_key.as_deref()?;
        Some(RangeRequest {
            key,
            ..self.range.clone()
        })
    }

    /// Records that a page was read.
    pub(crate) fn record(&mut self, page: &ClientResponse<RangeResponse>) {
        if self.range.revision <= 0 {
            self.range.revision = page.header.revision;
        }
        let last = page.body.kvs.last().filter(|_| page.body.more);
        // The smallest key after the last one.
        self.next_key = last.map(|kv| Cow::Owned([&kv.key[..], b"\0"].concat()));
    }
}
