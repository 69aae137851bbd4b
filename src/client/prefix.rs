//! The interval of all keys that begin with a prefix.

use quoin_protocol::api::{DeleteRangeRequest, RangeRequest, WatchCreate};

/// All keys that begin with a prefix; an empty prefix selects every key.
///
/// Calls such as [`Client::get_prefix`](crate::Client::get_prefix) need only the bytes of the prefix. This
/// type is for requests with options, and for reading in [pages](crate::RangePages):
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # async fn counts(client: quoin::client::Client) -> Result<(), quoin::client::ClientError> {
/// use quoin::api::RangeRequest;
/// use quoin::client::Prefix;
/// let jobs = Prefix::new("/jobs/");
/// let count = RangeRequest { count_only: true, ..jobs.range_request() };
/// println!("{} jobs", client.range(count).await?.body.count);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prefix {
    key: Vec<u8>,
    range_end: Vec<u8>,
}

impl Prefix {
    /// Selects the keys that begin with `prefix`.
    pub fn new(prefix: impl AsRef<[u8]>) -> Prefix {
        let prefix = prefix.as_ref();
        // The server refuses an empty key, and the smallest key is a zero byte.
        let key = if prefix.is_empty() {
            vec![0]
        } else {
            prefix.to_vec()
        };
        Prefix {
            key,
            range_end: prefix_end(prefix),
        }
    }

    /// Returns the first key of the interval.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the end of the interval, as in [`RangeRequest::range_end`].
    pub fn range_end(&self) -> &[u8] {
        &self.range_end
    }

    /// Returns a request that reads these keys.
    pub fn range_request(&self) -> RangeRequest<'_> {
        RangeRequest::new(&self.key, &self.range_end)
    }

    /// Returns a request that deletes these keys.
    pub fn delete_request(&self) -> DeleteRangeRequest<'_> {
        DeleteRangeRequest::new(&self.key, &self.range_end)
    }

    /// Returns a request that watches these keys from `start_revision` on; 0 means the store's next revision.
    pub fn watch_request(&self, start_revision: i64) -> WatchCreate<'_> {
        WatchCreate {
            key: &self.key,
            range_end: &self.range_end,
            start_revision,
            ..WatchCreate::default()
        }
    }
}

/// Returns the end of the range of all keys with a prefix. [`Prefix`] has both of its bounds.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    // No key is larger than all keys with this prefix, so the range has no end.
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_behind_all_that_begin_so() {
        assert_eq!(prefix_end(b"a/"), b"a0");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"\0");
        assert_eq!(prefix_end(b""), b"\0");
    }
}
