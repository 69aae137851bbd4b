//! The containers in which watches are kept. They are compact, because there may be millions.

pub mod ids;
pub mod index;
pub mod lists;
