//! Reads the counters of the load, the server and its disk at the end of each period.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use hdrhistogram::Histogram;
use serde_json::json;

use super::options::SustainedPlan;
use super::period::Period;
use crate::disk_counters::Disk;
use crate::gateway;
use crate::memory::anonymous_bytes;
use crate::options::Workload;
use crate::threads::{self, Threads};

/// The bytes that quoin's quota counts for a revision besides its key and value.
const REVISION_BYTES: u64 = 128;

/// The counters at the end of the last period.
pub struct Observer<'a> {
    plan: &'a SustainedPlan,
    file: Option<PathBuf>,
    disk: Option<Disk>,
    device_bytes: Option<u64>,
    threads: Vec<Threads>,
    latencies: Histogram<u64>,
}

impl Observer<'_> {
    /// Reads the counters before the load.
    pub fn new(plan: &SustainedPlan) -> Result<Observer<'_>, String> {
        let directory = plan.data_dir.as_deref();
        let disk = directory.map(Disk::under).transpose()?;
        Ok(Observer {
            plan,
            file: directory.map(store_file).transpose()?,
            device_bytes: device_bytes(disk.as_ref())?,
            disk,
            threads: Threads::read_all(&plan.processes)?,
            latencies: crate::record::histogram(),
        })
    }

    /// Returns the period that ends at `until` seconds. `latencies` are those of the whole run, and
    /// `history` is the largest number of revisions after the last compaction.
    pub fn end_period(
        &mut self,
        until: f64,
        latencies: Histogram<u64>,
        history: u64,
    ) -> Result<Period, String> {
        let (plan, writes) = (self.plan, &self.plan.writes);
        let written = device_bytes(self.disk.as_ref())?;
        let threads = Threads::read_all(&plan.processes)?;
        let file = self.file.as_ref().and_then(|file| file.metadata().ok());
        // The native protocol does not report sizes.
        let status = || {
            gateway::call(
                writes.endpoints[0],
                "maintenance/status",
                &json!({}),
                plan.period / 2,
            )
        };
        let status = writes.dialer.is_plain().then(status).and_then(Result::ok);
        let puts = if writes.workload == Workload::Churn {
            history / 2
        } else {
            history
        };
        let period = Period {
            until,
            seconds: plan.period.as_secs_f64(),
            latencies: latencies.clone() - &self.latencies,
            device_bytes: written
                .zip(self.device_bytes)
                .map(|(now, before)| now.saturating_sub(before)),
            file: file.map(|file| file.blocks() * 512),
            in_use: status.and_then(|status| gateway::integer(&status["dbSizeInUse"])),
            retained: (writes.keys + history) * (writes.key_size as u64 + REVISION_BYTES)
                + (writes.keys + puts) * writes.value_size as u64,
            memory: plan
                .processes
                .iter()
                .filter_map(|it| anonymous_bytes(*it).ok())
                .max(),
            threads: threads::of_members(&self.threads, &threads, 1),
        };
        (self.device_bytes, self.threads, self.latencies) = (written, threads, latencies);
        Ok(period)
    }
}

fn device_bytes(disk: Option<&Disk>) -> Result<Option<u64>, String> {
    disk.map(|disk| Ok(disk.read()?.bytes)).transpose()
}

/// Returns quoin's tree file or etcd's database in a data directory.
pub fn store_file(directory: &Path) -> Result<PathBuf, String> {
    let files = ["member/tree", "tree", "member/snap/db"].map(|name| directory.join(name));
    let file = files.into_iter().find(|file| file.is_file());
    file.ok_or_else(|| {
        format!(
            "{} is not a quoin or etcd data directory",
            directory.display()
        )
    })
}
