//! The leader's record of lease deadlines: which leases have expired, whose remaining time must be
//! logged, and which have been renewed.
//!
//! Only a leader has this record, a [`Lessor`]. It is built from the leases in the state tree, and
//! follows the changes of applied commands. The log alone decides whether a lease exists. The
//! [`Lessor`] decides when it has expired, and the leader then proposes its end. Renewals are not
//! logged; they only move a deadline.
//!
//! A change of leader (or a restart) must neither expire a lease early nor keep it alive for ever.
//! So the remaining seconds of a lease are logged from time to time:
//!
//! - The remaining time of leases of up to one minute is not logged; a new leader gives them their
//!   full TTL.
//! - The remaining time of longer leases is logged whenever one step ([`checkpoint_step_s`]) has
//!   passed since the grant, the last renewal, or the last such log entry. A new leader, which has
//!   only the log, then gives a lease less than one step too much.
//! - If the remaining time of a lease is in the log, it is cleared before the next renewal is
//!   acknowledged. This never affects leases of up to ten minutes whose holders renew before half
//!   of the TTL has passed.
//!
//! The caller provides the time, in nanoseconds of a monotonic clock. There are no random numbers.

mod deadline;
mod stalls;
mod table;

#[cfg(test)]
mod tests;

pub use deadline::checkpoint_step_s;
pub use table::{LeaseProposals, Lessor};
