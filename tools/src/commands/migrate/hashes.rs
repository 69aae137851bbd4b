//! Compares the copy with etcd. etcd's `HashKV` reads its whole store, so it is called while writes
//! go on. For the later changes, the copy is compared with a second watch.

use super::cluster::Cluster;
use super::console::{Bar, Console, Patience};
use super::copy::StoreCopy;
use super::watch::{self, PATIENCE, Watch};
use crate::error::{CommandError, failed, refusal};
use crate::remote::Remote;
use crate::remote::fields::{header, number};
use quoin::etcd::hash::{Hasher, change};
use quoin_storage::mvcc::{self, Revision, View};
use quoin_storage::tree::{Interval, TreeRead};
use serde_json::json;
use std::thread;

/// The number of changes that are hashed between two looks at the signals.
const STEP_EVENTS: usize = 16_384;

/// Compares the whole history, up to the revision that etcd has at this moment.
pub fn compare_history(
    console: &mut Console<'_, '_>,
    cluster: &Cluster,
    copy: &mut StoreCopy,
) -> Result<(), CommandError> {
    let EtcdHash {
        hash: theirs,
        revision,
        compacted,
    } = newest_hash(console, cluster)?;
    copy.catch_up(console, revision)?;
    let ours = hash_history(console, copy, compacted, revision)?;
    if ours != theirs {
        return Err(refusal(format_args!(
            "at revision {revision}, etcd has the hash {theirs} and the copy {ours}; etcd is unchanged. \
             Compare its members with 'etcdctl endpoint hashkv --cluster', and run this command again"
        )));
    }
    copy.store.compact(compacted).map_err(failed)?;
    console.line(format_args!(
        "    the hashes are equal at revision {revision}: {ours}"
    ))
}

/// A response to `HashKV`.
struct EtcdHash {
    hash: u32,
    revision: i64,
    compacted: i64,
}

/// Returns a hash of all that etcd has at this moment. For the revision of one of its last compactions,
/// etcd answers with a hash that it has kept from then. That includes 0, which should mean the newest.
fn newest_hash(console: &Console<'_, '_>, cluster: &Cluster) -> Result<EtcdHash, CommandError> {
    let newest = ask_hash(console, cluster, 0)?;
    let is_of_nothing = newest.hash == Hasher::default().hash() && newest.compacted < 0;
    if !is_of_nothing || newest.revision <= 1 {
        return Ok(newest);
    }
    let revision = cluster.revision()?;
    let named = ask_hash(console, cluster, revision)?;
    match cluster.is_readable(revision - 1)? {
        true => Ok(EtcdHash { revision, ..named }),
        false => Err(refusal(format_args!(
            "etcd was compacted at revision 0 and at {revision}, its newest, so it computes no hash of \
             its data; etcd is unchanged. Write any key, and run this command again"
        ))),
    }
}

fn ask_hash(
    console: &Console<'_, '_>,
    cluster: &Cluster,
    revision: i64,
) -> Result<EtcdHash, CommandError> {
    let source = Remote {
        timeout: cluster.long_timeout,
        ..cluster.source.clone()
    };
    let request = json!({"revision": revision.to_string()});
    let call = thread::spawn(move || source.call("/maintenance/hashkv", &request));
    console.wait(Patience::ENDLESS, || Ok(call.is_finished().then_some(())))?;
    let response = call.join().expect("the call does not panic")?;
    Ok(EtcdHash {
        hash: number(&response["hash"]),
        revision: header(&response).revision,
        compacted: number(&response["compact_revision"]),
    })
}

/// Returns the hash that etcd reports at `revision` if it is compacted at `compacted`.
fn hash_history(
    console: &Console<'_, '_>,
    copy: &mut StoreCopy,
    compacted: i64,
    revision: i64,
) -> Result<u32, CommandError> {
    // `etcdutl --bump-revision` has left these records, which the copy lacks. They are versions of the
    // empty key, so of the compacted ones only the newest counts.
    let mut bumps = copy.store.bump_records().to_vec();
    let newest = bumps.last().copied();
    bumps.retain(|bump| bump.main > compacted || Some(*bump) == newest);
    // Of the compacted changes, etcd hashes those that are still current. If no key exists, it
    // hashes all that the compaction has left.
    let has_keys = copy.store.read(|view| has_keys(view, revision));
    let current_at = match has_keys.map_err(failed)? || newest.is_some() {
        true => revision,
        false => compacted,
    };
    let mut bumps = bumps.into_iter().peekable();
    let (mut hasher, mut bar) = (Hasher::default(), Bar::new("hash"));
    let mut next = Some(Revision::NONE);
    while let Some(from) = next {
        console.check()?;
        bar.show(from.main.unsigned_abs(), revision.unsigned_abs());
        let rest = copy.store.read(|view| {
            view.history_part(from, revision, STEP_EVENTS, &mut |event| {
                while let Some(bump) = bumps.next_if(|bump| *bump < event.revision) {
                    add_bump(&mut hasher, bump);
                }
                if event.revision.main > compacted || view.is_live_at(event, current_at)? {
                    hasher.add(&change(event));
                }
                Ok(true)
            })
        });
        next = rest.map_err(failed)?;
    }
    bumps.for_each(|bump| add_bump(&mut hasher, bump));
    Ok(hasher.hash())
}

fn has_keys<T: TreeRead>(view: &View<'_, T>, revision: i64) -> Result<bool, mvcc::Error> {
    let mut found = false;
    view.scan_at(Interval::ALL, revision, &mut |_| {
        found = true;
        Ok(false)
    })?;
    Ok(found)
}

/// Adds a record that consists of its revision alone.
fn add_bump(hasher: &mut Hasher, revision: Revision) {
    hasher.add_bytes(&revision.main.to_be_bytes());
    hasher.add_bytes(b"_");
    hasher.add_bytes(&i64::from(revision.sub).to_be_bytes());
}

/// A hash of the changes from some revision up to `through`.
#[derive(Clone)]
struct RunningHash {
    hasher: Hasher,
    through: i64,
}

impl RunningHash {
    fn add_response(&mut self, response: &[u8]) -> Result<(), CommandError> {
        for event in watch::events(response).map_err(watch::broken)? {
            self.hasher.add(&change(&event));
            self.through = event.revision.main;
        }
        Ok(())
    }
}

/// Two hashes of the newest changes: as they are read back from the copy, and as another member
/// sends them. Both are kept up to date, so that little is left when writes stop.
pub struct Remainder {
    ours: RunningHash,
    theirs: Watch<RunningHash>,
}

impl Remainder {
    /// Begins after the newest revision of the copy.
    pub fn begin(
        console: &Console<'_, '_>,
        cluster: &Cluster,
        copy: &StoreCopy,
    ) -> Result<Remainder, CommandError> {
        let ours = RunningHash {
            hasher: Hasher::default(),
            through: copy.revision(),
        };
        let theirs = Watch::open(
            console,
            cluster.second_source(),
            watch::all_keys(ours.through + 1),
            ours.clone(),
            RunningHash::add_response,
        )?;
        Ok(Remainder { ours, theirs })
    }

    /// Hashes what the copy has received since the last call, and waits until the second watch has
    /// received that, too. Returns the hash of the second watch.
    fn advance_both(
        &mut self,
        console: &Console<'_, '_>,
        copy: &mut StoreCopy,
    ) -> Result<RunningHash, CommandError> {
        let (from, through) = (Revision::first(self.ours.through + 1), copy.revision());
        let hasher = &mut self.ours.hasher;
        let hashed = copy.store.read(|view| {
            view.history_part(from, through, usize::MAX, &mut |event| {
                hasher.add(&change(event));
                Ok(true)
            })
        });
        hashed.map_err(failed)?;
        self.ours.through = through;
        console.wait(PATIENCE, || {
            let theirs = self.theirs.state()?;
            Ok((theirs.through >= through).then(|| theirs.clone()))
        })
    }

    /// Brings both hashes up to the revision of the copy.
    pub fn advance(
        &mut self,
        console: &Console<'_, '_>,
        copy: &mut StoreCopy,
    ) -> Result<(), CommandError> {
        self.advance_both(console, copy).map(drop)
    }

    /// Compares the hashes, when the copy has etcd's last revision.
    pub fn compare(
        &mut self,
        console: &Console<'_, '_>,
        copy: &mut StoreCopy,
    ) -> Result<(), CommandError> {
        let theirs = self.advance_both(console, copy)?;
        let summary = |it: &RunningHash| (it.through, it.hasher.hash());
        match summary(&self.ours) == summary(&theirs) {
            true => Ok(()),
            false => Err(refusal(
                "the newest changes in the copy differ from etcd's. Compare etcd's members with \
                 'etcdctl endpoint hashkv --cluster', and run this command again",
            )),
        }
    }
}
