//! The rule by which the connections of a front share a budget.

/// A budget that all connections of a front share. One rule applies to every such budget:
///
/// - As long as more than `kept` is free, a connection may take as much as it asks for.
/// - When less is free, a connection may hold one [`SHARE_DIVISOR`]th of the free part that is not
///   reserved: the more connections compete, the less each gets.
/// - A connection may always hold `reserved`, whatever the others hold: this much is reserved for
///   each.
#[derive(Debug, Clone, Copy)]
pub struct SharedBudget {
    /// The whole budget.
    pub total: usize,
    /// The last part of `total`, which connections that already hold much cannot use.
    pub kept: usize,
    /// The part reserved for each connection.
    pub reserved: usize,
    /// The number of connections for which a part is reserved.
    pub connections: usize,
}

/// The divisor of the free budget in the rule of [`SharedBudget`].
pub const SHARE_DIVISOR: usize = 16;

impl SharedBudget {
    pub(super) const fn checked(self) -> SharedBudget {
        assert!(self.reserved * self.connections < self.kept && self.kept < self.total);
        self
    }

    /// Returns how much more a connection may take if it holds `held` and all connections together
    /// hold `used`.
    pub fn budget(&self, used: usize, held: usize) -> usize {
        let free = self.total.saturating_sub(used);
        let set_aside = self.reserved * self.connections;
        let part = free.saturating_sub(set_aside) / SHARE_DIVISOR;
        let more = part.max(self.reserved).saturating_sub(held);
        more.max(free.saturating_sub(self.kept))
    }
}
