//! Transactions with typed results.
//!
//! A [`Txn`] has [conditions](Condition), and two branches of [operations](Operation). The server checks the
//! conditions and runs one branch, atomically. This is a compare-and-swap:
//!
//! ```no_run
//! # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
//! # async fn swaps(client: quoin::client::Client) -> Result<(), quoin::client::ClientError> {
//! use quoin::client::txn::{Condition, Get, Put, Txn, TxnOutcome};
//! let swap = Txn::new()
//!     .when(Condition::value_is("price", "12"))
//!     .then(Put::new("price", "15"))
//!     .otherwise(Get::new("price"));
//! match client.commit(&swap).await?.body {
//!     TxnOutcome::Succeeded(_) => println!("swapped"),
//!     TxnOutcome::Failed(current) => println!("the price is {current:?}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Keys and values may be owned or borrowed: anything that is `AsRef<[u8]>`.

mod atomic;
mod builder;
mod condition;
mod kv;
mod operation;

pub use atomic::{Add, Append, Claim};
pub use builder::{Txn, TxnOutcome};
pub use condition::Condition;
pub use kv::{Delete, DeletePrefix, Get, GetPrefix, Put};
pub use operation::Operation;
