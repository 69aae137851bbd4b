//! The archive of `--bootstrap-archive`, which is checked before bootstrapping an empty cluster. Only
//! `quoinctl` reads archives, so that the server needs no client for buckets.

use crate::config::{Config, SelfManaging};
use crate::runtime::machine::os;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The shortest pause after a restore that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// What the archive means for a bootstrap.
pub enum ProbeResult {
    /// There is none, or it has no data.
    Empty,
    /// It has data, which the first initial member restores.
    Restore,
}

/// The text of each error completes the sentence "an empty cluster is not
/// bootstrapped, because ...".
pub struct BootstrapArchive {
    settings: SelfManaging,
    /// A restore that has failed is not repeated before this time, and this is why it has failed.
    failed_restore: Option<(Instant, String)>,
}

impl BootstrapArchive {
    pub fn new(settings: &SelfManaging) -> BootstrapArchive {
        BootstrapArchive {
            settings: settings.clone(),
            failed_restore: None,
        }
    }

    /// Finds out whether the archive has data. An archive that cannot be read is an error. If it
    /// counted as empty, an empty cluster would be bootstrapped although there is data to restore.
    pub fn probe(&self) -> Result<ProbeResult, String> {
        let archive = &self.settings.archive;
        if archive.is_empty() {
            return Ok(ProbeResult::Empty);
        }
        match run(&["probe", archive].map(OsStr::new)).as_deref() {
            Ok("empty") => Ok(ProbeResult::Empty),
            Ok("has data") if self.settings.restores => Ok(ProbeResult::Restore),
            Ok("has data") => Err(format!(
                "the archive {archive} has data; restore it with --bootstrap-restore, or start empty \
                 with another --bootstrap-archive"
            )),
            Ok(other) => Err(format!("'quoinctl archive probe' printed '{other}'")),
            Err(why) => Err(format!("the archive {archive} cannot be read: {why}")),
        }
    }

    /// Restores the newest state to a new data directory.
    pub fn restore(&mut self, data_dir: &Path, config: &Config) -> Result<(), String> {
        let began = Instant::now();
        if let Some((_, why)) = self
            .failed_restore
            .as_ref()
            .filter(|(until, _)| began < *until)
        {
            return Err(why.clone());
        }
        let archive = &self.settings.archive;
        crate::log_warn!("no listed server has data, so this one restores the archive {archive}");
        let [command, source, flag] = ["restore", archive, "--data-dir"].map(OsStr::new);
        let compression = format!("--compress-values={}", config.compress_values);
        let history = format!("--keep-history={}", config.keeps_history);
        match run(&[
            command,
            source,
            flag,
            data_dir.as_os_str(),
            compression.as_ref(),
            history.as_ref(),
        ]) {
            Ok(report) => {
                crate::log_warn!("{report}");
                Ok(())
            }
            Err(why) => {
                let why = format!("the archive {archive} cannot be restored: {why}");
                // Each attempt may download the whole archive, so the pause grows with the time
                // that the failed attempt took.
                let pause = (10 * began.elapsed()).max(RETRY_AFTER);
                self.failed_restore = Some((Instant::now() + pause, why.clone()));
                Err(why)
            }
        }
    }
}

/// Runs `quoinctl archive`, and returns what it has printed, in one line.
fn run(arguments: &[&OsStr]) -> Result<String, String> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("quoinctl"));
    let program = beside.ok().filter(|path| path.exists());
    let program = program.unwrap_or_else(|| PathBuf::from("quoinctl"));
    // A restore that outlived the server would write into the directory of the next start.
    let output = os::end_with_this_thread(&mut Command::new(&program))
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
