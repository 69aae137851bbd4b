//! Reads ranges of keys: in one go ([`range`]), or in slices ([`RangeReader`]).

mod page_counts;
mod pairs;
mod reader;
mod sorted;
mod walk;
mod whole;

pub use page_counts::PageCounts;
pub use pairs::{PairSize, key_only, push_pair, with_api_pair};
pub(super) use pairs::{limit, passes};
pub use reader::RangeReader;
pub use walk::{RangeWalk, StopReason};
pub use whole::range;
