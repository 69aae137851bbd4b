//! Uses what this release has added to `quoin::client`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("client::BlockingClient::with_required_leader", fn f<'this>(a0: &'this quoin::client::BlockingClient) -> Exactly<quoin::client::BlockingClient> { call((a0,), <quoin::client::BlockingClient>::with_required_leader) });
check!("client::Client::with_required_leader", fn f<'this>(a0: &'this quoin::client::Client) -> Exactly<quoin::client::Client> { call((a0,), <quoin::client::Client>::with_required_leader) });
