//! The rows of clients that share a counter or a queue.

use super::row::{Measurement, Peer, Row, row};
use crate::experiments::shared::counter::{self, ONE_EACH, PIPELINED};
use crate::experiments::shared::queue::{
    self, BATCHES, CLAIM_P50, CLIENT_BATCHES, CLIENT_SINGLE, MILLION, OPEN_CLAIMS, SINGLE,
};
use crate::figure::Figure;
use crate::load::Side;

/// The rows of the group `shared`.
#[rustfmt::skip]
pub const SHARED_ROWS: &[Row] = {
    use Figure::P50;
    use Measurement::Experiment as run;
    const ETCD: Peer = Peer::Side(Side::Etcd);
    const REDIS: Peer = Peer::Side(Side::Redis);
    const RUST: Peer = Peer::Undisturbed("Rust client");
    const OLD: Peer = Peer::Side(Side::OldRecipes);
    const PUTS: Peer = Peer::Undisturbed("puts");
    const WITHOUT: Peer = Peer::Undisturbed("without them");
    const OWN_PUT: Peer = Peer::Undisturbed("its put");
    const PLAIN_PUT: Peer = Peer::Undisturbed("puts alone");
    &[
        row("shared-add-50x1",          run(counter::SINGLE),  ONE_EACH,    PUTS,      Some(0.9)),
        row("shared-add-50x1",          run(counter::SINGLE),  ONE_EACH,    REDIS,     Some(1.0)),
        row("shared-add-50x1",          run(counter::SINGLE),  ONE_EACH,    ETCD,      None),
        row("shared-add-50x32",         run(counter::SINGLE),  PIPELINED,   PUTS,      Some(0.9)),
        row("shared-add-50x32",         run(counter::SINGLE),  PIPELINED,   REDIS,     Some(1.0)),
        row("shared-cluster-add-50x1",  run(counter::CLUSTER), ONE_EACH,    PUTS,      Some(0.9)),
        row("shared-cluster-add-50x1",  run(counter::CLUSTER), ONE_EACH,    ETCD,      None),
        row("shared-cluster-add-50x32", run(counter::CLUSTER), PIPELINED,   PUTS,      Some(0.9)),

        // The recipes of etcd and of 0.10.0 have no batches, so they claim single items in both rows.
        row("shared-queue-single",      run(queue::FULL),      SINGLE,      REDIS,     Some(1.0)),
        row("shared-queue-single",      run(queue::FULL),      SINGLE,      ETCD,      None),
        row("shared-queue-single",      run(queue::FULL),      SINGLE,      RUST,      None),
        row("shared-queue-batch",       run(queue::FULL),      BATCHES,     REDIS,     None),
        row("shared-queue-batch",       run(queue::FULL),      BATCHES,     ETCD,      None),
        row("shared-queue-batch",       run(queue::FULL),      BATCHES,     RUST,      None),
        row("shared-backlog-million",   run(queue::BACKLOG),   MILLION,     WITHOUT,   Some(0.8)),
        row("shared-backlog-claims",    run(queue::BACKLOG),   OPEN_CLAIMS, WITHOUT,   Some(0.33)),

        // Both sides use the Rust client, and so pay for its sessions.
        row("shared-queue-client-single", run(queue::FULL), CLIENT_SINGLE,  OLD, Some(30.0)),
        row("shared-queue-client-batch",  run(queue::FULL), CLIENT_BATCHES, OLD, Some(100.0)),

        // From the start of a put to its claim. etcd's recipe falls behind at this rate.
        row("shared-waiting-p50",       run(queue::WAITING),   CLAIM_P50,   OWN_PUT,   None),
        row("shared-waiting-p50",       run(queue::WAITING),   P50,         PLAIN_PUT, Some(1.0 / 3.0)),
        row("shared-waiting-p50",       run(queue::WAITING),   P50,         REDIS,     None),
    ]
};
