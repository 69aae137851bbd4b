//! Tests the recipes against the real server: while connections are disrupted, while the server is
//! killed and restarted, and when leases are lost.

mod testbed;

mod at_least_once;

mod caches;

mod counting;

mod deleted_keys;

mod examples;

mod exactly_once;

mod failover;

mod freshness;

mod holding;

mod meeting;

mod permissions;

mod queues;
