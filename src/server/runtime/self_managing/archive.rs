//! Asks and restores the archive of `--founding-archive`. Only `quoinctl` reads archives, so that the server
//! needs no client for buckets.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns whether the archive has data. One that cannot be read is an error, and never empty.
pub fn has_data(archive: &str) -> Result<bool, String> {
    match run(&["probe", archive].map(OsStr::new))?.as_str() {
        "empty" => Ok(false),
        "has data" => Ok(true),
        other => Err(format!("'quoinctl archive probe' has answered '{other}'")),
    }
}

/// Restores the newest state of the archive to a new data directory; returns the report.
pub fn restore(archive: &str, data_dir: &Path) -> Result<String, String> {
    let [command, archive, flag] = ["restore", archive, "--data-dir"].map(OsStr::new);
    run(&[command, archive, flag, data_dir.as_os_str()])
}

/// Runs `quoinctl archive`, and returns what it has printed, in one line.
fn run(arguments: &[&OsStr]) -> Result<String, String> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("quoinctl"));
    let program = beside.ok().filter(|path| path.exists());
    let program = program.unwrap_or_else(|| PathBuf::from("quoinctl"));
    let mut command = Command::new(&program);
    let output = command
        .arg("archive")
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let output = output.map_err(|error| format!("{} cannot be run: {error}", program.display()))?;
    let in_one_line = |text: &[u8]| String::from_utf8_lossy(text).trim().replace('\n', "; ");
    if output.status.success() {
        Ok(in_one_line(&output.stdout))
    } else {
        Err(format!(
            "{} (quoinctl, {})",
            in_one_line(&output.stderr),
            output.status
        ))
    }
}
