//! Flags that ask for a missing feature, and matter only together with certain other settings.

/// The settings with which a flag matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The server is a member of a cluster.
    Cluster,
    /// The server finds the other members through a discovery service.
    DiscoveryService,
}

/// A flag that was given, and is refused if its condition holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionalFlag {
    /// The name, without dashes.
    pub name: &'static str,
    /// When the flag is refused.
    pub condition: Condition,
    /// The end of the error message.
    pub why: &'static str,
}
