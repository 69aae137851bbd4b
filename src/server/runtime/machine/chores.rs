//! One thread for all periodic work that is short. A chore delays the others, so none may wait without a limit, as a
//! call for a disk or for the network can.

use super::cores::ThreadRole;
use super::spawn::start_thread;
use quoin_data::start_error::StartError;
use quoin_transport::sync::lock;
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// The role of the thread.
pub const ROLE: ThreadRole = ThreadRole::Helper;

/// Takes new chores, once the first one has started the thread. Only the start of a server adds any.
static NEW_CHORES: Mutex<Option<Sender<Chore>>> = Mutex::new(None);

struct Chore {
    interval: Duration,
    due: Instant,
    run: Box<dyn FnMut() -> ControlFlow<()> + Send>,
}

/// Calls `run` after each pause of `interval`, until it returns `Break`.
pub fn repeat(
    interval: Duration,
    run: impl FnMut() -> ControlFlow<()> + Send + 'static,
) -> Result<(), StartError> {
    let mut new_chores = lock(&NEW_CHORES);
    let sender = match &mut *new_chores {
        Some(sender) => sender,
        missing => {
            let (sender, receiver) = channel();
            start_thread("quoin-chores", ROLE, move || serve(&receiver))?;
            missing.insert(sender)
        }
    };
    let chore = Chore {
        interval,
        due: Instant::now() + interval,
        run: Box::new(run),
    };
    sender.send(chore).expect("the thread never ends");
    Ok(())
}

fn serve(new_chores: &Receiver<Chore>) {
    let mut chores: Vec<Chore> = Vec::new();
    loop {
        let due = chores.iter().map(|chore| chore.due).min();
        let pause = due.map_or(Duration::MAX, |due| {
            due.saturating_duration_since(Instant::now())
        });
        chores.extend(new_chores.recv_timeout(pause));
        chores.retain_mut(|chore| {
            if Instant::now() < chore.due {
                return true;
            }
            let goes_on = (chore.run)().is_continue();
            chore.due = Instant::now() + chore.interval;
            goes_on
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_chore_does_not_wait_for_a_rare_one_and_ends_when_it_says_so() {
        let (calls, seen) = channel();
        let rare_calls = calls.clone();
        let rare = move || {
            rare_calls.send(0).unwrap();
            ControlFlow::Break(())
        };
        repeat(Duration::from_secs(3_600), rare).unwrap();
        let (alive, has_ended) = channel::<()>();
        let mut count = 0;
        let frequent = move || {
            let _dropped_with_the_chore = &alive;
            count += 1;
            calls.send(count).unwrap();
            if count < 3 {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        repeat(Duration::from_millis(1), frequent).unwrap();
        has_ended.recv().unwrap_err();
        assert_eq!(Vec::from_iter(seen.try_iter()), [1, 2, 3]);
    }
}
