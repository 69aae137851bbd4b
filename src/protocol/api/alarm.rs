//! Requests and responses about alarms.
//!
//! An alarm states a problem of one member, and the whole cluster acts on it until an operator
//! clears it.

/// The kind of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// The member has reached its quota, or its disk is full: writes that add data are refused.
    NoSpace,
    /// The member's data differs from that of others: writes are refused.
    Corrupt,
}

/// The action of an alarm request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AlarmAction {
    /// List the raised alarms.
    #[default]
    Get,
    /// Raise an alarm.
    Activate,
    /// Clear an alarm.
    Deactivate,
}

/// Lists alarms, raises one, or clears one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmRequest {
    /// The action.
    pub action: AlarmAction,
    /// The member concerned; ignored by [`AlarmAction::Get`].
    pub member_id: u64,
    /// The kind of alarm. With `None`, [`AlarmAction::Get`] lists all kinds, and the other actions
    /// do nothing.
    pub alarm: Option<AlarmKind>,
}

/// An alarm of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The kind of problem.
    pub kind: AlarmKind,
    /// The member with the problem; 0 if the members' data differs and it is unknown whose data is
    /// wrong.
    pub member_id: u64,
}

/// The alarms requested, the one that was raised, or the one that was cleared.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AlarmResponse {
    /// Sorted by kind, then by member.
    pub alarms: Vec<Alarm>,
}
