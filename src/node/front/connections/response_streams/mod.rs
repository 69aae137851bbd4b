//! The state of responses that take more than one turn. A connection owns them, as the `task`s of its calls, and each
//! kind knows how to read its next slice. `services::store::streams` decides when it does.

pub mod collected;
pub mod hash;
pub mod native;
pub mod range;
pub mod slice_job;
pub mod snapshot;
pub mod task;
pub mod txn;
