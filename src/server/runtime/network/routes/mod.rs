//! What is served over HTTP besides gRPC: the JSON gateway, the dashboard, health, version and
//! metrics. Both versions of HTTP pass their requests to the `router`.
//!
//! The code here never touches a socket. It reaches the front through an `exchange`, which the task
//! of the connection supplies with responses, and from which it learns what a request waits for.

mod body;
mod dashboard;
mod exchange;
mod gateway;
mod health;
mod json_chunks;
mod json_lines;
mod json_text;
mod keep_history;
mod metadata;
mod origin;
mod overview;
mod prefixes;
mod profiles;
mod request_body;
mod router;
mod token;
mod user;

pub use body::Body;
pub use exchange::Exchange;
pub use json_chunks::BrokenResponse;
pub use json_text::UnsentText;
pub use request_body::{RequestBody, incomplete_body};
pub use router::respond_if_allowed;
