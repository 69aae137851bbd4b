//! Archives what one connection delivers. It is never opened again, so all of it is one history.

use super::observer::Observer;
use super::shared::{Flag, POLL, Shared};
use super::snapshots;
use crate::archive::segment::file_error;
use crate::archive::time::Time;
use crate::error::{CommandError, refusal, refused};
use crate::remote::watch::{Notice, create_request, each_event};
use crate::spool::Spool;
use quoin_etcd::Method;
use quoin_protocol::api::{WatchCreate, WatchRefusal};
use quoin_storage::mvcc::Revision;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{iter, thread};

/// A watch is silent while nothing is written. It is the observer that notices a dead server.
const SILENCE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a watch may be silent although the server has newer revisions.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long a stop waits for the last changes.
const STOP_PATIENCE: Duration = Duration::from_secs(3);

/// How a session has ended: with an error, at a signal, or with the reason why its chain cannot go on.
pub type Outcome = Result<Option<String>, CommandError>;

/// Runs until a signal, a gap or an error.
pub fn run(shared: &Shared<'_>, mut observer: Observer, stop: &Flag) -> Outcome {
    let first = OnceLock::new();
    let end = |outcome: Outcome| {
        // The other threads fail because of the first.
        let _ = first.set(outcome);
        shared.ended.set();
        shared.server.close();
    };
    let written = thread::scope(|scope| {
        scope.spawn(|| end(follow(shared)));
        scope.spawn(|| end(observer.run(shared).map(|()| None)));
        scope.spawn(|| snapshots::run(shared));
        let written = write_segments(shared, stop);
        end(Ok(written.as_ref().ok().cloned().flatten()));
        written
    });
    written.and_then(|_| publish(shared))?;
    first.into_inner().expect("the session has ended")
}

fn write_segments(shared: &Shared<'_>, stop: &Flag) -> Outcome {
    let mut stopping = None;
    while !shared.ended.wait(POLL) {
        let recorder = shared.recorder();
        if stop.is_set() {
            // The first mark after the signal may have been read before it.
            let (began, time, marks) = stopping.get_or_insert((Instant::now(), Time::now(), 0));
            if recorder.end.time > *time {
                (*time, *marks) = (recorder.end.time, *marks + 1);
            }
            if *marks >= 2 && recorder.end.snapshot > 0 || began.elapsed() > STOP_PATIENCE {
                break;
            }
        }
        if !recorder.waiting.is_empty() && recorder.advanced.elapsed() > STALL_MAX {
            let next = recorder.end.revision + 1;
            return Ok(Some(format!("the server does not send revision {next}")));
        }
        if recorder.is_due(shared.arguments.interval) {
            drop(recorder);
            publish(shared)?;
        }
    }
    Ok(None)
}

/// Makes the open segment durable. The watch goes on meanwhile.
fn publish(shared: &Shared<'_>) -> Result<(), CommandError> {
    let (part, trailer) = shared.recorder().seal()?;
    part.complete_new()
        .map_err(|error| file_error(&shared.chain.dir, error))?;
    shared.recorder().durable = trailer;
    Ok(())
}

/// Passes all changes to the recorder.
fn follow(shared: &Shared<'_>) -> Outcome {
    let mut reached = shared.recorder().end.revision;
    let request = create_request(&WatchCreate {
        key: b"\0",
        range_end: b"\0",
        start_revision: reached + 1,
        ..WatchCreate::default()
    });
    let unwritable = |error| file_error(&shared.chain.dir, error);
    let mut fragments = Spool::new(&shared.chain.dir).map_err(unwritable)?;
    let (mut last, mut gap, mut is_split) = (Revision::NONE, None, false);
    shared
        .server
        .stream(Method::Watch, &request, None, SILENCE_MAX, |response| {
            let next = reached + 1;
            match Notice::of(response)? {
                Notice::Created | Notice::Progress(_) => {}
                Notice::Compacted(_) => {
                    gap = Some(format!("the server has compacted revision {next}"))
                }
                Notice::Canceled(reason) if reason == WatchRefusal::TooLarge.reason() => {
                    gap = Some(format!("revision {next} is too large for a watch"));
                }
                Notice::Canceled(reason) => return Err(refused(reason)),
                Notice::Events { is_fragment } => {
                    each_event::<CommandError>(response, &mut last, |event| {
                        reached += i64::from(event.revision.sub == 0);
                        if event.revision.main != reached && gap.is_none() {
                            gap = Some(format!("the server has no revision {reached}"));
                        }
                        Ok(())
                    })?;
                    match std::mem::replace(&mut is_split, is_fragment) {
                        _ if gap.is_some() => {}
                        _ if is_fragment => fragments.push(response).map_err(unwritable)?,
                        true => {
                            let earlier = iter::from_fn(|| fragments.pop().transpose());
                            shared
                                .recorder()
                                .add_changes(earlier.chain([Ok(response.to_vec())]), reached);
                        }
                        false => shared.recorder().add_changes([Ok(response)], reached),
                    }
                }
            }
            Ok(gap.is_none())
        })?;
    gap.map(Some)
        .ok_or_else(|| refusal("the server has ended the watch"))
}
