//! The part that the asynchronous and the blocking client share: which server to try and when, how
//! replies are matched to requests, what may be sent again, and how errors are reported.
//!
//! The code here opens no sockets, never waits, and receives the time as an argument.

mod calls;
mod claim_wait;
mod dialer;
mod heartbeat;
mod late_reply;
mod leader_check;
mod lease;
mod login;
mod methods;
mod pending;
mod pool;
mod probe;
mod range_pages;
mod requests;
mod session;
mod time_after;
mod upload;
mod watch_session;
mod watches;
mod write;

pub use calls::{Call, ClientResponse, ReceivedReply, ResponseBody, Waiter};
pub use dialer::{Dial, Dialer, Opened};
pub use lease::{LeaseLost, Schedule, unconfirmed};
pub use login::{Account, ConnectionLogin, Credentials};
pub(crate) use methods::{client_methods, content};
pub use pool::{Pool, PooledConnection, Slot, Step};
pub use probe::{PROBE_INTERVAL, TICK};
pub use range_pages::RangePages;
pub use requests::{Requests, Unanswered};
pub use time_after::time_after;
pub use watch_session::{WatchConnection, WatchSession};
pub use watches::{WatchEnd, WatchId, WatchMessage, Watches};
