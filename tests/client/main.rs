//! Tests the client library, with the real server and with servers that misbehave.

mod faults;
mod native;
mod recipes;
mod users;
mod watch;

use quoin_testkit::{app_user, server, skip};
