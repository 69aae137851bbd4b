//! What an archiver has listed in its bucket, so that it lists only what may have changed since.
//!
//! A bucket with versions keeps a delete marker for each merged segment, and a list has to skip all markers
//! between its first name and its last. So a chain is listed whole only once. A later list begins at the
//! chain's last segment, or at the lowest name that this process has written, removed or missed since.
//!
//! Its own writes and removals only move the start of the next list back, so it never has to guess what a
//! failed request has done. To notice outside changes, it lists from the newest snapshot at long intervals,
//! and from the oldest segment for a check and after it has regained the lock.

use super::bucket::{Bucket, NameFilter};
use crate::archive::listing::{Listing, PACK_SEGMENTS_MAX, file_stem};
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

/// Sorts after the names of all files of a chain.
const END: &str = "z";
/// A list skips deleted chains only while all existing chains are in this range. Before the first
/// chain there is nothing to skip. And names sort like their numbers only up to 9999, so near that
/// number a list that begins at the oldest chain could miss a newer one.
const SKIPPABLE_CHAINS: std::ops::Range<&str> = "chain-0002".."chain-9000";
/// Finds the names that a list misses if it begins at the first chain. Only the files of the
/// operator's decisions sort before the chains, and their names begin with this letter.
const BEFORE_CHAINS: NameFilter<'_> = NameFilter::Prefix("a");

/// The lists of one archive, which threads share.
#[derive(Debug, Default)]
pub struct ListCache {
    /// By the name of the chain within the bucket.
    chains: Mutex<BTreeMap<String, Arc<CachedChain>>>,
    /// How the name of the first chain begins, if earlier chains were deleted.
    first_chain: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct CachedChain {
    /// Stays locked during a list.
    files: Mutex<Files>,
    /// Has a lock of its own, so that no write waits for a list.
    starts: Mutex<Starts>,
}

#[derive(Debug, Default)]
struct Files {
    lengths: BTreeMap<String, u64>,
    last_segment: Option<u64>,
}

/// The names after which lists begin. Both are empty before the first list.
#[derive(Debug, Default)]
struct Starts {
    next: String,
    /// The segments and snapshots before this name are deleted.
    retained: String,
}

impl ListCache {
    /// Returns the names in the archive. To find that a deleted chain has no file, a list would have to skip
    /// all its markers, so those chains are left out.
    pub fn names(&self, bucket: &Bucket, archive: &str) -> io::Result<Vec<String>> {
        let known = lock(&self.first_chain).clone();
        let mut names = Vec::new();
        if let Some(first) = known {
            names = bucket.names_matching(archive, BEFORE_CHAINS)?;
            names.extend(bucket.names_matching(archive, NameFilter::After(&first))?);
        }
        // The whole archive is listed if no start was known, or if the short list has found no
        // chains that may be skipped to. In particular, once all chains are gone, their numbers
        // begin again, so a new chain can sort before the known start.
        if skippable_chains_end(&names).is_none() {
            names = bucket.names(archive)?;
        }
        *lock(&self.first_chain) = skippable_chains_end(&names);
        Ok(names)
    }

    /// Returns the files of a chain. Always sends a request, and so fails if the bucket is out.
    pub fn list(&self, bucket: &Bucket, chain: &str) -> io::Result<Listing> {
        let cached = Arc::clone(lock(&self.chains).entry(chain.to_owned()).or_default());
        cached.list(&|after| {
            let mut found = BTreeMap::new();
            bucket.each_file(chain, after, |name, bytes| {
                found.insert(name.to_owned(), bytes);
            })?;
            Ok(found)
        })
    }

    /// Makes the next list of a file's chain include that file. `key` is its name within the bucket.
    pub fn invalidate(&self, key: &str) {
        if let Some((chain, name)) = key.rsplit_once('/')
            && let Some(cached) = lock(&self.chains).get(chain)
        {
            cached.invalidate_after(name.split(['.', '-']).next().unwrap_or_default());
        }
    }

    /// Makes the next list of each chain begin at its oldest segment.
    pub fn invalidate_all(&self) {
        for cached in lock(&self.chains).values() {
            cached.invalidate_retained();
        }
    }
}

/// Returns the name of the first chain without its random part, if a list should begin there.
fn skippable_chains_end(names: &[String]) -> Option<String> {
    let chains = names.iter().filter(|name| name.starts_with("chain-"));
    let (first, _) = chains.clone().min()?.rsplit_once('-')?;
    let mut chains = chains.map(String::as_str);
    let may_skip = chains.all(|name| SKIPPABLE_CHAINS.contains(&name));
    may_skip.then(|| first.to_owned())
}

/// Returns the length of each file of a chain whose name sorts after a text.
type ListAfter<'l> = dyn Fn(&str) -> io::Result<BTreeMap<String, u64>> + 'l;

impl CachedChain {
    fn invalidate_after(&self, start: &str) {
        let mut starts = lock(&self.starts);
        if *start < *starts.next {
            start.clone_into(&mut starts.next);
        }
    }

    fn invalidate_retained(&self) {
        let retained = lock(&self.starts).retained.clone();
        self.invalidate_after(&retained);
    }

    fn list(&self, list_after: &ListAfter<'_>) -> io::Result<Listing> {
        let mut files = lock(&self.files);
        let mut listing = self.update(&mut files, list_after)?;
        if let Some(lost) = files.last_segment.filter(|it| listing.find(*it).is_none()) {
            // The last known segment is gone, perhaps because it was merged into a pack. A pack is
            // named after its first segment, so it may sort before the start of this list. The list
            // is repeated from the lowest name that such a pack can have.
            self.invalidate_after(&file_stem(lost.saturating_sub(PACK_SEGMENTS_MAX)));
            listing = self.update(&mut files, list_after)?;
        }
        files.last_segment = listing.segments.last().map(|file| file.last);
        if let Some(last) = listing.segments.last() {
            self.invalidate_after(&file_stem(last.first));
        }
        let first = *listing.expected().start();
        lock(&self.starts).retained = match listing.segments.first() {
            // A pack may begin with segments that are no longer needed. It is named after the first
            // of them, so a list of the retained files has to begin there.
            Some(file) => file_stem(first.min(file.first)),
            None if listing.is_empty() => END.to_owned(),
            None => file_stem(first),
        };
        Ok(listing)
    }

    fn update(&self, files: &mut Files, list_after: &ListAfter<'_>) -> io::Result<Listing> {
        // The start is reset before the request, not after it. So if another thread changes a file
        // during the list, its invalidation is kept, and the next list includes that file.
        let start = std::mem::replace(&mut lock(&self.starts).next, END.to_owned());
        let found = list_after(&start).inspect_err(|_| self.invalidate_after(&start))?;
        files.lengths.retain(|name, _| *name <= start);
        files.lengths.extend(found);
        let mut listing = Listing::default();
        for (name, bytes) in &files.lengths {
            listing.add(name, *bytes);
        }
        listing.sort();
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// Lists a chain with these files, which are named without their first ten zeros. Returns the segments
    /// that are found, and where the requests began.
    fn list(chain: &CachedChain, names: &str) -> (Vec<u64>, Vec<String>) {
        let starts = RefCell::new(Vec::new());
        let padded = |name: &str| format!("0000000000{}", name.replace('-', "-0000000000"));
        let listing = chain.list(&|after| {
            starts.borrow_mut().push(after.to_owned());
            let found = names.split(' ').map(padded).filter(|it| **it > *after);
            Ok(found.map(|name| (name, 1)).collect())
        });
        let files = listing.unwrap().segments;
        let numbers = files.iter().flat_map(|file| file.numbers()).collect();
        (numbers, starts.into_inner())
    }

    #[test]
    fn a_pack_of_another_archiver_is_found() {
        let chain = CachedChain::default();
        list(&chain, "01.segment 02.segment");
        assert_eq!(list(&chain, "01-03.pack 04.segment").0, [1, 2, 3, 4]);
        assert_eq!(list(&chain, "01-03.pack 04.segment").1, [file_stem(4)]);
    }

    #[test]
    fn a_list_that_has_failed_is_repeated_from_the_same_name() {
        let chain = CachedChain::default();
        list(&chain, "01.timed 11-13.pack 12.first 14.segment");
        chain.invalidate_retained();
        assert!(chain.list(&|_| Err(io::Error::other("out"))).is_err());
        let found = list(&chain, "01.timed 12.first 14.segment");
        assert_eq!(found, (vec![14], vec![file_stem(11)]));
    }

    #[test]
    fn deleted_chains_are_skipped_only_while_new_ones_sort_last() {
        for (names, expected) in [
            ("leases chain-0008-a chain-0007-b", Some("chain-0007")),
            ("chain-0001-a chain-0002-a", None),
            ("chain-2000-a chain-9999-a", None),
            ("leases", None),
        ] {
            let names = Vec::from_iter(names.split(' ').map(str::to_owned));
            assert_eq!(skippable_chains_end(&names).as_deref(), expected);
        }
    }
}
