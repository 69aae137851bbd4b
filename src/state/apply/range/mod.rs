//! Reads ranges of keys: in one go ([`range`]), or in slices ([`RangeReader`]).

mod pairs;
mod reader;
mod sorted;
mod walk;
mod whole;

pub use pairs::{PairSize, key_only};
pub(super) use pairs::{api_pair, limit, passes};
pub use reader::RangeReader;
pub use walk::{RangeWalk, StopReason};
pub use whole::range;
