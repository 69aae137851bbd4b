//! Metrics that the kernel provides about this process.

use crate::runtime::machine::os;
use quoin_etcd::http::put_metric;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

/// The unit of times in `/proc`, on every machine that runs Linux today.
const TICKS_PER_SECOND: f64 = 100.0;

/// The texts of the kernel from which the metrics are read.
struct ProcFiles {
    stat: String,
    status: String,
    limits: String,
    /// The counters of the IP protocol. They cover the whole network namespace, as in Prometheus'
    /// own libraries.
    network: String,
    system: String,
    open_files: Option<f64>,
}

/// A metric: its name, its type, its value if it can be read, and its description.
type Metric = (
    &'static str,
    &'static str,
    fn(&ProcFiles) -> Option<f64>,
    &'static str,
);

#[rustfmt::skip]
const METRICS: &[Metric] = &[
    ("process_cpu_seconds_total", "counter", |f| Some((stat_field(&f.stat, 14)? + stat_field(&f.stat, 15)?) / TICKS_PER_SECOND),
        "Total user and system CPU time spent in seconds."),
    ("process_resident_memory_bytes", "gauge", |f| kib(&f.status, "VmRSS:"),
        "Resident memory size in bytes."),
    ("process_virtual_memory_bytes", "gauge", |f| kib(&f.status, "VmSize:"),
        "Virtual memory size in bytes."),
    ("process_virtual_memory_max_bytes", "gauge", |f| address_space(&f.limits),
        "Maximum amount of virtual memory available in bytes."),
    ("process_network_receive_bytes_total", "counter", |f| network_field(&f.network, "InOctets"),
        "Number of bytes received by the process over the network."),
    ("process_network_transmit_bytes_total", "counter", |f| network_field(&f.network, "OutOctets"),
        "Number of bytes sent by the process over the network."),
    ("process_open_fds", "gauge", |f| f.open_files,
        "Number of open file descriptors."),
    ("process_max_fds", "gauge", |f| field(&f.limits, "Max open files", 0),
        "Maximum number of open file descriptors."),
    ("os_fd_used", "gauge", |f| f.open_files,
        "The number of used file descriptors."),
    ("os_fd_limit", "gauge", |f| field(&f.limits, "Max open files", 0),
        "The file descriptor limit."),
    ("quoin_major_faults_total", "counter", |f| stat_field(&f.stat, 12),
        "Pages that had to be read from the disk before they could be used."),
    ("process_start_time_seconds", "gauge", |f| Some(boot_seconds(&f.system)? + stat_field(&f.stat, 22)? / TICKS_PER_SECOND),
        "Start time of the process since unix epoch in seconds."),
];

/// Appends CPU time, memory, files and start time of the process, under the names that
/// Prometheus' own libraries use. Values that cannot be read are omitted.
pub fn put_metrics(text: &mut String) {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let files = ProcFiles {
        stat: read("/proc/self/stat"),
        status: read("/proc/self/status"),
        limits: read("/proc/self/limits"),
        network: read("/proc/self/net/netstat"),
        system: read("/proc/stat"),
        open_files: os::open_files().ok().map(|files| files as f64),
    };
    for (name, kind, value, what) in METRICS {
        if let Some(value) = value(&files) {
            put_metric(text, name, kind, what, "", value);
        }
    }
    put_threads(text);
}

/// Appends the CPU time and the major page faults of each thread, by thread name; threads
/// with the same name are added up.
fn put_threads(text: &mut String) {
    let mut threads = BTreeMap::<String, [f64; 2]>::new();
    for task in fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten()
    {
        let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
        let name = stat
            .split_once('(')
            .and_then(|(_, rest)| rest.rsplit_once(')'));
        let [faults, user, system] = [12, 14, 15].map(|number| stat_field(&stat, number));
        if let (Some((name, _)), Some(faults), Some(user), Some(system)) =
            (name, faults, user, system)
        {
            let counted = threads.entry(name.to_owned()).or_default();
            counted[0] += (user + system) / TICKS_PER_SECOND;
            counted[1] += faults;
        }
    }
    for (at, (name, what)) in [
        (
            "quoin_thread_cpu_seconds_total",
            "CPU time of the threads with this name, in seconds.",
        ),
        (
            "quoin_thread_major_faults_total",
            "How often the threads with this name waited for a page to be read from the disk.",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(text, "# HELP {name} {what}\n# TYPE {name} counter");
        for (thread, counted) in &threads {
            let thread = thread.replace(['"', '\\', '\n'], "_");
            let _ = writeln!(text, "{name}{{thread=\"{thread}\"}} {}", counted[at]);
        }
    }
}

/// Returns the bytes of memory that are available without reclaiming memory in use.
pub fn available_bytes() -> Option<u64> {
    let memory = fs::read_to_string("/proc/meminfo").ok()?;
    Some(kib(&memory, "MemAvailable:")? as u64)
}

/// Finds the line that begins with `word`, and returns the number at position `at` after it.
fn field(text: &str, word: &str, at: usize) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(word))?;
    line.split_whitespace().nth(at)?.parse().ok()
}

/// Returns the limit of the address space; the largest number if there is none, as Go's library
/// reports it.
fn address_space(limits: &str) -> Option<f64> {
    let word = "Max address space";
    let line = limits.lines().find_map(|line| line.strip_prefix(word))?;
    match line.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX as f64),
        bytes => bytes.parse().ok(),
    }
}

/// Returns a value of the IP protocol: the names are on one line, the values on the next.
fn network_field(netstat: &str, name: &str) -> Option<f64> {
    let mut lines = netstat
        .lines()
        .filter_map(|line| line.strip_prefix("IpExt:"));
    let names = lines.next()?;
    let numbers = lines.next()?;
    let at = names.split_whitespace().position(|found| found == name)?;
    numbers.split_whitespace().nth(at)?.parse().ok()
}

fn kib(status: &str, word: &str) -> Option<f64> {
    Some(field(status, word, 0)? * 1024.0)
}

fn boot_seconds(stat: &str) -> Option<f64> {
    field(stat, "btime", 0)
}

/// Returns a field of `/proc/self/stat` by its number in the manual. The fields from the third on
/// follow the process name, which may contain spaces and brackets.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(number - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_numbers() {
        let stat = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 114 115 16 17 18 19 20 21 1022 23";
        assert_eq!(stat_field(stat, 14), Some(114.0));
        assert_eq!(stat_field(stat, 4), Some(1.0));
        assert_eq!(stat_field("", 4), None);
        assert_eq!(kib("VmRSS:\t  8 kB\n", "VmRSS:"), Some(8192.0));
        assert_eq!(boot_seconds("cpu 1\nbtime 77\n"), Some(77.0));
        let netstat = "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: B InOctets\nIpExt: 3 4\n";
        assert_eq!(network_field(netstat, "InOctets"), Some(4.0));
        assert_eq!(network_field(netstat, "OutOctets"), None);
        let limits =
            |soft| format!("Limit  Soft  Hard\nMax address space  {soft}  unlimited  bytes\n");
        assert_eq!(address_space(&limits("4096")), Some(4096.0));
        let most = u64::MAX as f64;
        assert_eq!(address_space(&limits("unlimited")), Some(most));
    }

    #[test]
    fn this_process_has_all_figures() {
        let mut text = String::new();
        put_metrics(&mut text);
        for name in [
            "process_cpu_seconds_total",
            "process_resident_memory_bytes",
            "process_virtual_memory_bytes",
            "process_virtual_memory_max_bytes",
            "process_network_receive_bytes_total",
            "process_network_transmit_bytes_total",
            "process_open_fds",
            "process_max_fds",
            "os_fd_used",
            "os_fd_limit",
            "process_start_time_seconds",
            "quoin_major_faults_total",
            "quoin_thread_cpu_seconds_total",
            "quoin_thread_major_faults_total",
        ] {
            assert!(text.contains(&format!("# TYPE {name} ")), "{name}: {text}");
        }
    }
}
