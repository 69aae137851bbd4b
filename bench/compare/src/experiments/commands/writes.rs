//! The commands that write all keys to a server.

use std::process::Stdio;
use std::time::Instant;

use serde_json::{Value, json};

use super::fixture::Fixture;
use super::reads::export_to_file;
use super::source::{PAUSE, PREFIX, WAIT_LIMIT, all_keys, expect_keys, timed};
use crate::figure::Sample;
use crate::load::Side;
use crate::quoinctl;
use crate::servers::Server;

/// The floor of these commands.
pub fn fill(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let server = source.empty_server()?;
    source.sync()?;
    let began = Instant::now();
    source.store.fill(&server)?;
    let seconds = began.elapsed().as_secs_f64();
    expect_keys(&server, source.store.data.keys)?;
    Ok(timed("the load tool's transactions", seconds))
}

pub fn import(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let (file, _) = export_to_file(source)?;
    let server = source.empty_server()?;
    let mut command = quoinctl::command(&source.setup, &server)?;
    let finished = source.run(command.arg("import").arg(file))?;
    source.expect_copy(&server)?;
    Ok(timed("'import' into an empty store", finished.seconds))
}

pub fn undo(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let server = source.restored_server()?;
    // A delete that outlasts the time limit of its request continues, and later writes wait for it.
    let delete = || server.call("kv/deleterange", &all_keys());
    (0..20).fold(delete(), |result, _| result.or_else(|_| delete()))?;
    expect_keys(&server, 0)?;
    let revision = server.revision()?.to_string();
    server.settle()?;
    let mut command = quoinctl::command(&source.setup, &server)?;
    command.args(["undo", PREFIX, "--prefix", "--revision", &revision, "--yes"]);
    let finished = source.run(&mut command)?;
    source.expect_copy(&server)?;
    Ok(timed("'undo' of one delete of all keys", finished.seconds))
}

/// Runs a mirror until an empty server has all keys.
pub fn make_mirror(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let get_last = json!({"key": last_key(&source.server)?, "count_only": true});
    let mut server = source.empty_server()?;
    let mut command = source.client()?;
    command.arg("make-mirror").arg(server.address().to_string());
    let mirror = source.spawn(command.stdout(Stdio::null()))?;
    let keys = source.store.data.keys;
    server.retry(PAUSE, Instant::now() + WAIT_LIMIT, |server| {
        // If the mirror has failed, the comparison below reports the missing keys.
        if !mirror.has_ended() {
            // Counting all keys at each attempt would slow the destination.
            if server.call("kv/range", &get_last)?["count"] != "1" {
                return Err("the last key was not copied".into());
            }
            expect_keys(server, keys)?;
        }
        Ok(Value::Null)
    })?;
    let seconds = mirror.seconds();
    source.record_memory(mirror.peak_memory());
    source.expect_copy(&server)?;
    Ok(timed("'make-mirror' into an empty store", seconds))
}

/// Returns the last key in base64.
fn last_key(server: &Server) -> Result<Value, String> {
    let mut request = all_keys();
    request["sort_order"] = "DESCEND".into();
    request["limit"] = "1".into();
    request["keys_only"] = true.into();
    Ok(server.call("kv/range", &request)?["kvs"][0]["key"].clone())
}
