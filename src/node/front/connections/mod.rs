//! The connections of a front: the state of each, the budgets that they share, and their output.

mod audit;
pub mod budget;
pub mod call_response;
pub mod client_table;
pub mod clients;
pub mod connection;
pub mod flow;
pub mod http_calls;
pub mod in_flight;
pub mod input;
pub mod native_state;
pub mod open_revisions;
pub mod output;
pub mod protocol;
pub mod read_call;
pub mod respond;
mod response_memory;
pub mod response_streams;
pub mod waiting;
pub mod watch_streams;
