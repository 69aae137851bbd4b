//! Repeats the rounds of a server that cannot serve yet, and says why it waits.

use crate::runtime::channels::messages::LifecycleEvent;
use crate::runtime::observability::membership::Waiting;
use crate::runtime::peers::Process;
use quoin_data::start_error::StartError;
use quoin_replica::cluster::self_managing::wait::Wait;
use std::ops::ControlFlow;
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(200);

/// The pause after a round that has asked the archive in vain, and once a wait has been logged twice.
const LONG_PAUSE: Duration = Duration::from_secs(1);

/// A wait that lasts is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Why a round has made no progress.
pub struct Stalled(pub Wait);

impl From<StartError> for Stalled {
    fn from(error: StartError) -> Stalled {
        Stalled(Wait::Fault(error.to_string()))
    }
}

/// Passes a wait on to `/readyz` and the metrics.
pub fn show(process: &Process, wait: &Wait) {
    let metrics = &process.metrics.membership;
    metrics.set_waiting(Some(Waiting::from(wait)));
}

/// Runs rounds until one has a result.
pub fn repeat<T>(
    process: &Process,
    mut round: impl FnMut() -> Result<ControlFlow<T>, Stalled>,
) -> T {
    let started = Instant::now();
    let mut logged = Wait::Starting;
    let mut logged_at = started;
    loop {
        let wait = match round() {
            Ok(ControlFlow::Break(result)) => return result,
            Ok(ControlFlow::Continue(())) => Wait::Starting,
            Err(Stalled(wait)) => wait,
        };
        show(process, &wait);
        let is_slow = matches!(wait, Wait::Archive(_)) || started.elapsed() > 2 * LOG_INTERVAL;
        if wait != Wait::Starting && (wait != logged || logged_at.elapsed() >= LOG_INTERVAL) {
            if logged == Wait::Starting {
                process.events.send(LifecycleEvent::Waiting);
            }
            crate::log_warn!("{wait} (quoin explain 'A member waits')");
            (logged, logged_at) = (wait, Instant::now());
        }
        thread::sleep(if is_slow { LONG_PAUSE } else { PAUSE });
    }
}
