//! Compares an archive with a server, by the hash of the whole store.

use super::histories::Position;
use super::parent::Parent;
use super::replay::Replay;
use crate::error::CommandError;
use crate::remote::Connection;
use quoin_etcd::member::{HISTORY_ID_FIELD, PARENT_FIELD};
use quoin_etcd::{Method, pb};
use quoin_protocol::api::{AuthError, Error, Header};
use std::time::Duration;

/// Makes a linearizable read at a revision, or at the newest for 0; returns its header.
pub fn read_at(
    server: &Connection,
    revision: i64,
    limit: Duration,
) -> Result<Header, CommandError> {
    count(server, b"\0", revision, limit)
}

fn count(
    server: &Connection,
    key: &[u8],
    revision: i64,
    limit: Duration,
) -> Result<Header, CommandError> {
    let mut count = Vec::new();
    pb::put_bytes(&mut count, 1, key);
    pb::put_i64(&mut count, 4, revision);
    pb::put_bool(&mut count, 9, true);
    let response = server.call(Method::Range, &count, limit)?;
    let [cluster_id, revision] = pb::numbers_of(pb::bytes_of(&response, [1])?[0], [1, 3])?;
    Ok(Header {
        cluster_id: cluster_id as u64,
        revision,
        ..Header::default()
    })
}

/// The result of a comparison.
pub enum Proof {
    /// Both have this hash.
    Same(u32),
    /// The server has another history, or one of the two has a wrong value, as this text shows.
    Different(String),
    /// The server has compacted what would be needed.
    Compacted,
}

/// Asks a server for its history.
pub fn position(server: &Connection) -> Result<Position, CommandError> {
    position_as_reader_of(server, b"\0")
}

/// Like [`position`], for a user who may read only some keys, and perhaps not the status.
pub fn position_as_reader_of(server: &Connection, key: &[u8]) -> Result<Position, CommandError> {
    // After a linearizable read, the server has applied any new id.
    let Header {
        cluster_id,
        revision,
        ..
    } = count(server, key, 0, server.remote.timeout)?;
    let mut request = Vec::new();
    pb::put_bool(&mut request, HISTORY_ID_FIELD, true);
    let status = match server.call(Method::Status, &request, server.remote.timeout) {
        Err(error) if error.auth_error() == Some(AuthError::PermissionDenied) => Default::default(),
        status => status?,
    };
    let [id] = pb::numbers_of(&status, [HISTORY_ID_FIELD])?;
    let [parent] = pb::bytes_of(&status, [PARENT_FIELD])?;
    Ok(Position {
        id: (id != 0).then_some(id as u64),
        parent: Parent::decode(parent),
        cluster_id,
        revision,
    })
}

fn unless_compacted<T>(result: Result<T, CommandError>) -> Result<Option<T>, CommandError> {
    match result {
        Err(error) if error.to_string() == Error::Compacted.message() => Ok(None),
        result => result.map(Some),
    }
}

/// Replays an archive into temporary files, and compares their hash with that of a server which has
/// reached the replay's revision. The server may take as long as `limit`.
pub fn compare(
    server: &Connection,
    replay: &Replay,
    limit: Duration,
) -> Result<Proof, CommandError> {
    let revision = replay.revision;
    let ask = |revision| {
        let mut request = Vec::new();
        pb::put_i64(&mut request, 1, revision);
        Ok(pb::numbers_of(
            &server.call(Method::HashKv, &request, limit)?,
            [2, 3, 4],
        )?)
    };
    // If a request names the compacted revision, it gets the hash of a history that the archive may lack.
    let is_idle = read_at(server, 0, server.remote.timeout)?.revision == revision;
    let newest = is_idle
        .then(|| ask(0))
        .transpose()?
        .filter(|[_, _, at]| *at == revision);
    let Some([theirs, compacted, _]) = unless_compacted(newest.map_or_else(|| ask(revision), Ok))?
    else {
        return Ok(Proof::Compacted);
    };
    let is_certain = newest.is_some()
        || unless_compacted(read_at(server, revision - 1, server.remote.timeout))?.is_some();
    let ours = replay.hash(compacted)?;
    Ok(match i64::from(ours) == theirs {
        true => Proof::Same(ours),
        false if is_certain => Proof::Different(format!(
            "at revision {revision}, the server has the hash {theirs}, and the archive {ours}"
        )),
        false => Proof::Compacted,
    })
}
