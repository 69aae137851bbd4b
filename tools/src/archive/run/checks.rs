//! Does regularly what `archive check` does, and marks the damaged files. If the newest state needs one of
//! them, a new snapshot follows.

use super::shared::{Shared, mark_damage, say};
use crate::archive::catalog::{CHECKED, Catalog, last_check};
use crate::archive::check::find_damage;
use crate::archive::listing::Marker;
use crate::archive::place::Place;
use crate::archive::proof::{self, Proof};
use crate::archive::replay::Replay;
use crate::archive::time::Time;
use crate::error::CommandError;
use std::time::{Duration, Instant};

/// How often the time of the last check is read. A new archiver waits that long, and catches up first.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How long the server may take for its hash.
const HASH_PATIENCE: Duration = Duration::from_secs(3600);

/// Checks until the session ends.
pub fn run(shared: &Shared<'_>) {
    let (dir, interval) = (shared.dir(), shared.archiver.arguments.check_interval);
    let mut pause = PAUSE_MAX
        .min(interval)
        .saturating_sub(shared.archiver.started.elapsed());
    while !shared.ended.wait(pause) {
        let began = Instant::now();
        let checked = dir.names().and_then(|names| {
            match Time::now().distance(last_check(&names)) < interval {
                true => Ok(()),
                false => check(shared, &dir, names),
            }
        });
        // A check that fails late must not take all the time.
        pause = (PAUSE_MAX + began.elapsed() * 10).min(interval);
        if !shared.ended.is_set() {
            shared
                .archiver
                .attempt("the archive was not checked", checked);
        }
    }
}

fn check(shared: &Shared<'_>, dir: &Place, mut names: Vec<String>) -> Result<(), CommandError> {
    let damaged = find_damage(dir)?;
    let catalog = Catalog::without(dir, &damaged)?;
    for (id, text) in catalog
        .problems
        .0
        .iter()
        .filter(|(id, _)| damaged.0.contains_key(id))
    {
        mark_damage(dir, id, text)?;
    }
    let own = catalog
        .spans()
        .rfind(|span| span.chain.name == shared.chain.name);
    let mut result = format!(
        "{} files are damaged or missing",
        catalog.problems.texts().len()
    );
    if let Some(replay) = own.map(|span| Replay::to_end(span, span.newest_base())) {
        match proof::compare(&shared.server, &replay, HASH_PATIENCE)? {
            Proof::Same(_) => {
                result += &format!(
                    "; the server has the same hash at revision {}",
                    replay.revision
                )
            }
            Proof::Compacted => {}
            Proof::Different(how) => {
                result += &format!("; {how}");
                replay.chain.mark(Marker::Wrong(replay.base.number))?;
            }
        }
    }
    dir.join(&format!("{CHECKED}{}", Time::now().0)).mark()?;
    say(format_args!("checked the archive: {result}"));
    names.retain(|name| last_check(std::slice::from_ref(name)).0 != 0);
    dir.remove(&names)
}
