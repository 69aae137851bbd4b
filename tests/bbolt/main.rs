//! Tests the conversion of etcd's files: against real etcd servers, and on damaged files.

mod caller;
mod histories;
mod sample;

use quoin_testkit::{raw, server};
