//! Carries out what `quoin_replica::cluster::self_managing` decides, on the thread `quoin-reconcile`.
//!
//! At its start, such a server makes a `plan`. Without a store it runs on a placeholder, so that probes and other
//! servers get answers, and `bootstrap` asks the others until it can begin or join a cluster. A store is opened
//! `detached`, until the answers let it run; from then on the `member_monitor` looks after it, and deletes
//! `old_stores`. Both ask through `store_review`. Whatever changes the data directory ends with a restart of the
//! process. `context` and `rounds` have what all of them need, `archive` runs `quoinctl`, and `volume_fault`
//! waits for a volume that can be written.
//!
//! A member that does not manage itself runs only the `static_monitor`.

mod archive;
mod bootstrap;
mod context;
mod detached;
mod member_monitor;
mod old_stores;
mod plan;
mod rounds;
mod static_monitor;
mod store_review;
mod volume_fault;

pub use context::Context;
pub use detached::StoreAtStart;
pub use plan::{Plan, has_usable_store};
pub use volume_fault::VolumeFault;
