//! The commands that read all keys from a server.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::fixture::Fixture;
use super::source::{PREFIX, Source, TIMEOUT, describe, expect_output, timed};
use crate::figure::Sample;
use crate::load::{DataSet, Side};

/// How an output marks its pairs: each has one `start`, at the beginning of the output or after a `delimiter`.
#[derive(Clone, Copy)]
struct Format {
    delimiter: u8,
    start: &'static str,
}

const SIMPLE: Format = Format {
    delimiter: b'\n',
    start: PREFIX,
};
const JSON: Format = Format {
    delimiter: b'{',
    start: "\"key\":",
};
const JSON_LINES: Format = Format {
    delimiter: b'\n',
    start: "{\"key\":",
};

pub fn get_simple(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let seconds = get(fixture.source(side)?, "simple", SIMPLE)?;
    Ok(timed("'get --prefix' into a file", seconds))
}

pub fn get_json(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let seconds = get(fixture.source(side)?, "json", JSON)?;
    Ok(timed("'get --prefix -w json' into a file", seconds))
}

fn get(source: &Source, write_out: &str, format: Format) -> Result<f64, String> {
    let mut command = source.client()?;
    command.args(["get", PREFIX, "--prefix", "-w", write_out, TIMEOUT]);
    let (_, seconds) = print_pairs(source, &mut command, format)?;
    Ok(seconds)
}

pub fn export(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let (_, seconds) = export_to_file(fixture.source(side)?)?;
    Ok(timed("'export' into a file", seconds))
}

/// Exports the store; returns the file, and the seconds.
pub fn export_to_file(source: &Source) -> Result<(PathBuf, f64), String> {
    print_pairs(source, source.client()?.arg("export"), JSON_LINES)
}

/// Runs a command that prints all pairs; returns the file with its output, and the seconds.
fn print_pairs(
    source: &Source,
    command: &mut Command,
    format: Format,
) -> Result<(PathBuf, f64), String> {
    let path = source.scratch.join("pairs");
    let file = File::create(&path).map_err(|error| describe(&path, error))?;
    let finished = source.finish(source.spawn(command.stdout(file))?)?;
    expect_pairs(&path, format, source.store.data)?;
    Ok((path, finished.seconds))
}

/// Fails unless a file has a pair for each key, and is long enough for the values.
fn expect_pairs(path: &Path, format: Format, data: DataSet) -> Result<(), String> {
    let count = || {
        let (mut pairs, mut bytes) = (0, 0);
        for part in BufReader::new(File::open(path)?).split(format.delimiter) {
            let part = part?;
            pairs += u64::from(part.starts_with(format.start.as_bytes()));
            bytes += part.len() as u64 + 1;
        }
        io::Result::Ok((pairs, bytes))
    };
    let (pairs, bytes) = count().map_err(|error| describe(path, error))?;
    let (keys, value_size) = (data.keys, data.value_size as u64);
    if pairs != keys || bytes < keys * value_size {
        return Err(format!(
            "the output has {pairs} pairs in {bytes} bytes, not {keys} with values of {value_size} bytes"
        ));
    }
    Ok(())
}

pub fn du(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    // The keys have no slashes, so at any other depth each would be a group of its own.
    let finished = source.run(source.client()?.args(["du", "--depth=0", "-w", "json"]))?;
    let groups: Value = serde_json::from_str(&finished.stdout).unwrap_or_default();
    let data = source.store.data;
    let value_bytes = data.keys * data.value_size as u64;
    if groups[0]["keys"] != data.keys || groups[0]["bytes"].as_u64() < Some(value_bytes) {
        return Err(format!("'du' has not counted the whole store: {groups}"));
    }
    Ok(timed("'du'", finished.seconds))
}

pub fn hashkv(fixture: &Fixture, side: Side) -> Result<Sample, String> {
    let source = fixture.source(side)?;
    let finished = source.run(source.client()?.args(["endpoint", "hashkv", TIMEOUT]))?;
    let response = source.server.call("maintenance/hashkv", &json!({}))?;
    let revision = source.server.revision()?;
    expect_output(&finished, &format!(", {}, {revision}\n", response["hash"]))?;
    Ok(timed("'endpoint hashkv'", finished.seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_without_all_keys_or_values_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (format, text) in [
            (SIMPLE, format!("{PREFIX}1\n0a\n{PREFIX}2\nb\n\n")),
            (
                JSON,
                r#"{"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg=="}],"count":2}"#.into(),
            ),
            (
                JSON_LINES,
                "{\"key\":\"a\"}\n{\"key\":\"b\"}\n{\"keys\":2}\n".into(),
            ),
        ] {
            std::fs::write(file.path(), &text).unwrap();
            let check = |keys, size| expect_pairs(file.path(), format, DataSet::new(keys, size));
            assert_eq!(check(2, 2), Ok(()), "{text}");
            assert!(check(3, 2).is_err() && check(2, 100).is_err(), "{text}");
        }
    }
}
