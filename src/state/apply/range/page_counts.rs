//! Carries the count of a paginated list from one page to the next.
//!
//! Each page reports how many keys are left, and at an old revision a count has to visit them. But those keys are the
//! ones of the page before, without the few between the starts of the two. So a list counts its keys only twice.

use quoin_storage::tree::Interval;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::sync::{Arc, OnceLock};

/// The memory for pages. A list needs only its last one, so the oldest are dropped.
const BYTES_MAX: usize = 4 << 20;
/// The memory for a page besides its bounds.
const PAGE_BYTES: usize = 256;
/// Counts are read in place, so they may outlast their responses only until the next page.
const KEPT_NS: u64 = 30_000_000_000;

/// The order of the fields keeps the pages of a list together, each after the one before it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Page {
    revision: i64,
    /// The bound that all pages of the list share; `None` for an open end.
    last: Option<Vec<u8>>,
    first: FirstBound,
}

/// The bound at which a page begins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FirstBound {
    Ascending(Vec<u8>),
    /// `None` for an open end.
    Descending(Option<Reverse<Vec<u8>>>),
}

impl Page {
    fn new(interval: Interval<'_>, revision: i64, descending: bool) -> Page {
        let start = interval.start.to_vec();
        let end = interval.end.map(<[u8]>::to_vec);
        let (first, last) = if descending {
            (FirstBound::Descending(end.map(Reverse)), Some(start))
        } else {
            (FirstBound::Ascending(start), end)
        };
        Page {
            revision,
            last,
            first,
        }
    }

    fn first_key(&self) -> Option<&[u8]> {
        match &self.first {
            FirstBound::Ascending(key) | FirstBound::Descending(Some(Reverse(key))) => Some(key),
            FirstBound::Descending(None) => None,
        }
    }

    fn is_of_same_list(&self, other: &Page) -> bool {
        self.revision == other.revision
            && self.last == other.last
            && discriminant(&self.first) == discriminant(&other.first)
    }

    fn bytes(&self) -> usize {
        PAGE_BYTES
            + self.first_key().map_or(0, <[u8]>::len)
            + self.last.as_ref().map_or(0, Vec::len)
    }
}

/// The count of a page, once it is known. Another thread may read the page.
type SharedCount = Arc<OnceLock<u64>>;

/// The count of a page that is being read.
#[derive(Debug, Clone)]
pub(super) struct PageCount {
    /// An earlier page of the same list, and its count.
    earlier: Option<(Arc<Page>, u64)>,
    result: SharedCount,
}

impl PageCount {
    /// Returns which keys have to be counted for the page's interval.
    pub fn interval_to_count<'k>(&'k self, of_page: Interval<'k>) -> Interval<'k> {
        let Some((earlier, _)) = &self.earlier else {
            return of_page;
        };
        match &earlier.first {
            FirstBound::Ascending(start) => Interval::new(start, of_page.start),
            FirstBound::Descending(_) => Interval {
                start: of_page.end.expect("no page precedes an open end"),
                end: earlier.first_key(),
            },
        }
    }

    /// Takes the number of those keys, and returns the page's count.
    pub fn finish(&self, counted: u64) -> u64 {
        let count = match &self.earlier {
            Some((_, of_earlier)) => of_earlier.saturating_sub(counted),
            None => counted,
        };
        self.result.get_or_init(|| count);
        count
    }
}

/// The recent pages of a front.
#[derive(Debug, Default)]
pub struct PageCounts {
    counts: BTreeMap<Arc<Page>, SharedCount>,
    /// The same pages, each with the time of its request, oldest first.
    by_age: VecDeque<(u64, Arc<Page>)>,
    bytes: usize,
}

impl PageCounts {
    /// Registers a page.
    pub(super) fn begin(
        &mut self,
        interval: Interval<'_>,
        revision: i64,
        descending: bool,
        now_ns: u64,
    ) -> PageCount {
        self.expire(now_ns);
        let page = Arc::new(Page::new(interval, revision, descending));
        let before = self.counts.range::<Page, _>(..&*page).rev();
        let earlier = before
            .take_while(|(other, _)| other.is_of_same_list(&page))
            .find_map(|(other, count)| Some((Arc::clone(other), *count.get()?)));
        let result = self.counts.entry(Arc::clone(&page)).or_insert_with(|| {
            self.bytes += page.bytes();
            self.by_age.push_back((now_ns, page));
            SharedCount::default()
        });
        PageCount {
            earlier,
            result: Arc::clone(result),
        }
    }

    /// Drops the pages that are too old, or too many.
    pub fn expire(&mut self, now_ns: u64) {
        while let Some((since_ns, page)) = self.by_age.front()
            && (self.bytes > BYTES_MAX || now_ns >= since_ns + KEPT_NS)
        {
            self.bytes -= page.bytes();
            self.counts.remove(page);
            self.by_age.pop_front();
        }
    }
}
