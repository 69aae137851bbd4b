//! The numbers of published states.

/// The number of a published state: 1 when the file is opened, and higher after each publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Version(pub u64);

impl Version {
    /// Stands for no state; it is higher than the number of every published one.
    pub const NONE: Version = Version(u64::MAX);
}
