//! Tests the client library, with the real server and with servers that misbehave.

#[allow(
    dead_code,
    reason = "shared with the crash tests, which use more of it"
)]
#[path = "../support/server.rs"]
mod server;

#[path = "../support/app_user.rs"]
mod app_user;

#[path = "../support/skip.rs"]
mod skip;

mod faults;
mod native;
mod recipes;
mod users;
mod watch;
