//! Changes of the members: the requests that wait, and the steps that the replica takes for them.

mod calls;
pub mod changes;
