//! The comparison of this member's data with that of the others.

pub mod check;
pub mod data_range;
