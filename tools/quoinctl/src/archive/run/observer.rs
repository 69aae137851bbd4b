//! Asks a server again and again for its revision, leases and users, and makes marks of them.

use super::shared::{Shared, while_alive};
use super::snapshots::{download, each_piece};
use crate::archive::mark::{Mark, Users};
use crate::archive::proof::read_at;
use crate::archive::storage::Location;
use crate::archive::time::Time;
use crate::compression_flags::FileCompression;
use crate::data::backup_file::{self, Backup, snapshot_error};
use crate::data::scratch::private_directory;
use crate::data::snapshots::auth_state;
use crate::error::{CommandError, bad_arguments};
use crate::remote::Connection;
use quoin_data::etcd_file::layout::is_bolt;
use quoin_etcd::{Method, pb};
use quoin_storage::snapshot::{SnapshotReader, SnapshotRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The longest pause between two marks, which is how precisely a time can be restored.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The pause before the leases are listed again, for each of them, so that many cost the server little.
const PAUSE_PER_LEASE: Duration = Duration::from_micros(20);
/// Each new lease takes a call. More than these are read from the beginning of a snapshot.
const NEW_LEASES_MAX: usize = 4_096;
/// The most marks that wait for a watch that is behind.
const WAITING_MAX: usize = 4_096;
/// The leases and users are expected within this many bytes of a snapshot: 16 million leases.
const BEGINNING_BYTES_MAX: usize = 512 << 20;

/// What the marks so far have said.
pub struct Observer {
    /// The revision of the users, and whether they are enabled.
    auth: (u64, bool),
    leases: BTreeSet<i64>,
    listed: Instant,
}

impl Observer {
    /// Returns the first mark, which is whole.
    pub fn begin(server: &Connection) -> Result<(Observer, Mark), CommandError> {
        let mark = stamp(
            server,
            while_alive(server, || read_whole(server))?,
            server.remote.timeout,
        )?;
        let summary = mark
            .users
            .as_ref()
            .map(|users| users.summary)
            .unwrap_or_default();
        let leases = mark.leases.keys().copied().collect();
        Ok((
            Observer {
                auth: (summary.revision, summary.is_enabled),
                leases,
                listed: Instant::now(),
            },
            mark,
        ))
    }

    /// Makes marks until the session ends.
    pub fn run(&mut self, shared: &Shared<'_>) -> Result<(), CommandError> {
        while !shared
            .ended
            .wait(PAUSE_MAX.min(shared.archiver.arguments.interval / 2))
        {
            let limit = if shared.is_downloading.load(Ordering::Relaxed) {
                shared.server.remote.timeout * 6
            } else {
                shared.timeout
            };
            if shared.recorder().waiting.len() < WAITING_MAX {
                let mark = self.next(&shared.server, limit)?;
                shared.recorder().add_mark(mark);
            }
        }
        Ok(())
    }

    fn next(&mut self, server: &Connection, limit: Duration) -> Result<Mark, CommandError> {
        let [is_enabled, revision] =
            pb::numbers_of(&server.call(Method::AuthStatus, &[], limit)?, [2, 3])?;
        if self.auth == (revision as u64, is_enabled != 0)
            && let Some(leases) = self.changed_leases(server)?
        {
            return stamp(
                server,
                Mark {
                    leases,
                    ..Mark::default()
                },
                limit,
            );
        }
        let (observer, mark) = Observer::begin(server)?;
        *self = observer;
        Ok(mark)
    }

    /// Returns the leases that were granted or have ended; `None` if too many are new.
    fn changed_leases(
        &mut self,
        server: &Connection,
    ) -> Result<Option<BTreeMap<i64, i64>>, CommandError> {
        let mut changed = BTreeMap::new();
        let limit = server.remote.timeout;
        if self.listed.elapsed() < PAUSE_PER_LEASE * self.leases.len() as u32 {
            return Ok(Some(changed));
        }
        let list = server.call(Method::LeaseLeases, &[], limit)?;
        let ids = pb::elements_of(&list, 2)?
            .into_iter()
            .map(|lease| pb::numbers_of(lease, [1]).map(|[id]| id));
        let mut ids = ids.collect::<Result<BTreeSet<i64>, _>>()?;
        let new: Vec<i64> = ids.difference(&self.leases).copied().collect();
        if new.len() > NEW_LEASES_MAX {
            return Ok(None);
        }
        for id in new {
            let mut request = Vec::new();
            pb::put_i64(&mut request, 1, id);
            match pb::numbers_of(&server.call(Method::LeaseTimeToLive, &request, limit)?, [4])? {
                // It has ended since the list.
                [0] => drop(ids.remove(&id)),
                [granted] => drop(changed.insert(id, granted)),
            }
        }
        changed.extend(self.leases.difference(&ids).map(|id| (*id, 0)));
        (self.leases, self.listed) = (ids, Instant::now());
        Ok(Some(changed))
    }
}

/// Adds the revision and then the time, so that all else in the mark precedes them.
fn stamp(server: &Connection, mark: Mark, limit: Duration) -> Result<Mark, CommandError> {
    let revision = read_at(server, 0, limit)?.revision;
    Ok(Mark {
        revision,
        time: Time::now(),
        ..mark
    })
}

/// Reads all leases and users. Only a snapshot has the hashes of the passwords; in quoin's format they
/// precede the keys, which need not be received.
fn read_whole(server: &Connection) -> Result<Mark, CommandError> {
    let parse = |bytes: &[u8]| parse_whole(SnapshotReader::open(bytes).map_err(snapshot_error)?);
    let mut bytes = Vec::new();
    let mut tried = 0;
    each_piece(server, &[], |piece, _| {
        bytes.extend_from_slice(piece);
        if bytes.len() < 2 * tried {
            return Ok(true);
        }
        tried = bytes.len();
        Ok(!is_bolt(&bytes) && parse(&bytes).is_err() && tried < BEGINNING_BYTES_MAX)
    })?;
    if !is_bolt(&bytes) {
        return parse(&bytes);
    }
    let scratch = private_directory()?;
    let part = download(
        server,
        &Location::open(&scratch.path().join("snapshot"))?,
        FileCompression::OFF,
    )?;
    match backup_file::open(part.path())? {
        Backup::Own(input) => parse_whole(input.reader(part.path())?),
        Backup::Etcd(_) => Err(bad_arguments(
            "the server is etcd, and only quoin can be archived; see 'quoinctl migrate'",
        )),
    }
}

fn parse_whole(mut reader: SnapshotReader<impl Read>) -> Result<Mark, CommandError> {
    let header = *reader.header();
    let mut leases = BTreeMap::new();
    let mut records = Vec::new();
    while (leases.len() as u64) < header.leases || (records.len() as u64) < header.auth_records {
        match reader.next_record().map_err(snapshot_error)? {
            Some(SnapshotRecord::Lease { id, record }) => drop(leases.insert(id, record.ttl)),
            Some(SnapshotRecord::Auth { name, value }) => {
                records.push((name.to_vec(), value.to_vec()))
            }
            Some(SnapshotRecord::Alarm(_)) => {}
            Some(SnapshotRecord::Event(_)) | None => break,
        }
    }
    let users = Some(Users {
        summary: auth_state(&header)?,
        records,
    });
    Ok(Mark {
        is_whole: true,
        leases,
        users,
        ..Mark::default()
    })
}
