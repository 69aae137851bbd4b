//! The keys of etcd's API version 2, which a migration cannot copy.

use super::cluster::Cluster;
use crate::error::{CommandError, refusal};
use crate::remote::{Remote, json_page};
use hyper::StatusCode;
use serde_json::Value;
use std::io::ErrorKind;

/// The longest list of keys that is read.
const LIST_BYTES_MAX: u64 = 64 << 20;

/// Fails if etcd serves such keys, unless they `may_stay` behind. Without `--enable-v2` it does not show them.
pub fn check(cluster: &Cluster, may_stay: bool) -> Result<(), CommandError> {
    if may_stay {
        return Ok(());
    }
    let mut lists = cluster.members.iter().filter_map(|it| list(&it.remote));
    let keys = match lists.next().map(|list| list.get("node").map(count)) {
        None | Some(Some(0)) => return Ok(()),
        Some(Some(1)) => "1 key".to_owned(),
        Some(Some(keys)) => format!("{keys} keys"),
        Some(None) => "an unknown number of keys".to_owned(),
    };
    Err(refusal(format_args!(
        "etcd has {keys} of API version 2, which quoin does not serve; etcd is unchanged\n\
         move such keys to version 3 and delete them, or add --without-v2-keys to leave them behind \
         in etcd's data directory"
    )))
}

/// Returns a member's list of keys, which lacks `node` if it could not be read; `None` if the member does not serve
/// that API.
fn list(remote: &Remote) -> Option<Value> {
    match json_page(remote, "/v2/keys/?recursive=true", LIST_BYTES_MAX) {
        Ok((StatusCode::OK | StatusCode::UNAUTHORIZED, list)) => Some(list),
        // A long list may take too long.
        Err(error) if error.kind() == ErrorKind::TimedOut => Some(Value::Null),
        _ => None,
    }
}

/// Counts the keys in a tree, whose depth the parser has limited.
fn count(node: &Value) -> usize {
    let children = node["nodes"].as_array().into_iter().flatten();
    usize::from(node["dir"] != true) + children.map(count).sum::<usize>()
}
