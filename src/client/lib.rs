//! The client library over [`quoin_protocol::wire`]: [`Client`] for tokio applications, [`BlockingClient`] for
//! threads, and [`raw`] for applications with an event loop of their own. [`txn`] builds transactions.
//!
//! A [`WatchStream`] delivers every change exactly once, also across reconnects:
//!
//! ```no_run
//! # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
//! # async fn watches() -> Result<(), quoin::client::ClientError> {
//! use quoin::client::{Client, ClientOptions, WatchMessage};
//! let client = Client::new(["localhost:2379"], ClientOptions::default());
//! let mut stream = client.watch_stream();
//! stream.watch_prefix("/app/");
//! loop {
//!     match stream.next().await? {
//!         WatchMessage::Events { events, .. } => println!("{events:?}"),
//!         WatchMessage::Ended { reason, .. } => println!("ended: {reason:?}"),
//!         _ => {}
//!     }
//! }
//! # }
//! ```
//!
//! With the feature `tls`, [`Client::with_security`] encrypts the connections; `TlsOptions` has an
//! example. If the servers have authentication enabled, give the client a user with
//! [`Security::with_user`].
//!
//! A call waits for a connection until its deadline, so it survives a restart of the server. The
//! first failed attempt is logged at once, as a warning through the `log` crate. The final error
//! names the servers and says how each attempt failed ([`ClientError::Unreachable`]). The client connects, logs in
//! and attaches its session in the background: these go on when a call gives up, and end with the client.
//!
//! A server that is stopped gracefully causes no errors: it answers the requests that it has begun
//! to execute, and the client sends all others to the next server, or to the same one after its
//! restart.
//!
//! A server that is cut off from the leader refuses requests. The client sends a refused request
//! again, to the next server, unless it is a write that may have had an effect. Until the next
//! server answers, other calls still use the first one, which may be able to serve them.
//!
//! In a cluster, followers forward writes to the leader, which takes longer. So after one or two
//! seconds the client changes to the leader, if it has the leader's address. It does the same after
//! each election. Watches stay with their server.
//!
//! When the client changes to the leader, each write still takes effect after those that were sent
//! before it: new writes wait until those in flight have their replies. This usually takes
//! milliseconds. After half a second the client gives up, sends the writes to its old server, and
//! tries again a minute later. Reads do not wait. Those in flight are answered on the old connection,
//! which is closed afterwards.
//!
//! If a server fails, the client completes its writes on another one: each takes effect once, and its call
//! gets the result. [`ClientError::OutcomeUnknown`] lists the exceptions.
//!
//! While calls are in flight, the client fails over if its server has not responded for 0.75 s, or has had no
//! leader for an election timeout; a large request gets more time. If the only calling thread is blocked on a
//! full socket, it notices the failure only after [`ClientOptions::connect_timeout`]. Watches and lease
//! renewals fail over after the same times. With [`Client::with_required_leader`], even serializable reads leave
//! a server without a leader.
//!
//! Lease renewals and range reads use separate connections, so that neither waits for a pipeline, and a large
//! response blocks no other call. Waits for a claim have a connection of their own, too. A serializable range
//! goes to the same server as the client's writes, so that it sees them.
//!
//! Beyond [`ClientOptions::in_flight_max`] requests on a connection, calls wait, and that
//! time counts towards their deadline.

#![forbid(unsafe_code)]

mod asynchronous;
mod blocking;
mod error;
mod options;
mod prefix;
pub mod raw;
pub mod recipes;
mod security;
mod shared;
#[cfg(feature = "tls")]
mod tls;
pub mod txn;

pub use asynchronous::{Client, LeaseKeeper, WatchStream};
pub use blocking::{BlockingClient, BlockingLeaseKeeper, BlockingWatchStream, PendingRequest};
pub use error::{ClientError, Unreachable};
pub use options::ClientOptions;
pub use prefix::Prefix;
pub use security::Security;
// For quoin-bench, which has an event loop of its own.
#[doc(hidden)]
pub use shared::{Account, ConnectionLogin};
pub use shared::{ClientResponse, LeaseLost, RangePages, WatchEnd, WatchId, WatchMessage};
#[cfg(feature = "tls")]
pub use tls::TlsOptions;
