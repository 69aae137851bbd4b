//! The CPU time of a server's threads, from the scheduler's own counters.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::figure::{Figure, Figures, ThreadTimes};

/// The threads of a process at one moment, by id.
#[derive(Debug, Default)]
pub struct Threads(BTreeMap<u32, Thread>);

/// The name and the counters of a thread.
#[derive(Debug)]
struct Thread {
    name: String,
    /// Its time on a core.
    nanoseconds: u64,
    /// How often it was put on a core.
    switches: u64,
}

impl Thread {
    /// Reads a thread; `task` is its directory below /proc. Returns `None` if it has ended.
    fn read(task: &Path) -> Option<Thread> {
        let name = fs::read_to_string(task.join("comm")).ok()?;
        let counters = fs::read_to_string(task.join("schedstat")).ok()?;
        let counter = |at| counters.split_whitespace().nth(at)?.parse().ok();
        Some(Thread {
            name: name.trim_end().into(),
            nanoseconds: counter(0)?,
            switches: counter(2)?,
        })
    }
}

impl Threads {
    /// Reads the counters of all threads of a process.
    pub fn read(process: u32) -> Result<Threads, String> {
        let directory = format!("/proc/{process}/task");
        let tasks = fs::read_dir(&directory).map_err(|error| format!("{directory}: {error}"))?;
        // A thread may end while the others are read.
        let threads = tasks.flatten().filter_map(|task| {
            let id = task.file_name().to_str()?.parse().ok()?;
            Some((id, Thread::read(&task.path())?))
        });
        let threads: BTreeMap<u32, Thread> = threads.collect();
        if threads.is_empty() {
            Err(format!("{directory}: no thread has a schedstat file"))
        } else {
            Ok(Threads(threads))
        }
    }

    /// Reads the counters of several processes.
    pub fn read_all(processes: &[u32]) -> Result<Vec<Threads>, String> {
        processes.iter().copied().map(Threads::read).collect()
    }

    /// Returns the id and the name of each thread.
    pub fn names(&self) -> impl Iterator<Item = (u32, &str)> {
        self.0.iter().map(|(id, thread)| (*id, &thread.name[..]))
    }

    /// Returns the time per request of each thread that has run since `before`. Threads with the
    /// same name are numbered, starting with the second.
    pub fn per_request_since(&self, before: &Threads, requests: u64) -> ThreadTimes {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let mut times = ThreadTimes::new();
        for (
            id,
            Thread {
                name, nanoseconds, ..
            },
        ) in &self.0
        {
            let count = counts.entry(name).or_default();
            *count += 1;
            let name = match *count {
                1 => name.clone(),
                count => format!("{name} {count}"),
            };
            let ran = nanoseconds.saturating_sub(before.0.get(id).map_or(0, |it| it.nanoseconds));
            if ran > 0 {
                times.insert(name, ran as f64 / 1000.0 / requests.max(1) as f64);
            }
        }
        times
    }

    /// Returns how often its threads were put on a core since `before`.
    pub fn switches_since(&self, before: &Threads) -> u64 {
        let earlier = |id| before.0.get(id).map_or(0, |thread| thread.switches);
        let threads = self.0.iter();
        threads
            .map(|(id, thread)| thread.switches.saturating_sub(earlier(id)))
            .sum()
    }
}

/// Returns the time per request of the threads of a server and its followers. In a cluster, their
/// names begin with "leader/", "follower 1/" and so on.
pub fn of_members(before: &[Threads], after: &[Threads], requests: u64) -> ThreadTimes {
    let mut times = ThreadTimes::new();
    for (member, threads) in after.iter().enumerate() {
        let prefix = match member {
            0 if after.len() == 1 => String::new(),
            0 => "leader/".into(),
            _ => format!("follower {member}/"),
        };
        for (name, time) in threads.per_request_since(&before[member], requests) {
            times.insert(format!("{prefix}{name}"), time);
        }
    }
    times
}

/// Sums the times of the threads whose names differ only in a number at the end.
pub fn by_kind(times: &ThreadTimes) -> ThreadTimes {
    let mut sums = ThreadTimes::new();
    for (name, time) in times {
        let kind = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == ' ' || c == '-');
        *sums.entry(kind.into()).or_default() += time;
    }
    sums
}

/// Returns a line for each member of a side, with the busiest threads first. Leaves out the threads that
/// have less than a thousandth of their member's time.
pub fn describe(side: &str, times: &ThreadTimes) -> Vec<String> {
    let mut members: BTreeMap<String, Vec<(&str, f64)>> = BTreeMap::new();
    for (name, time) in times {
        let (member, name) = match name.split_once('/') {
            Some((member, name)) => (format!("{side}, {member}"), name),
            None => (side.to_owned(), name.as_str()),
        };
        members.entry(member).or_default().push((name, *time));
    }
    let mut lines = Vec::new();
    for (member, mut threads) in members {
        threads.sort_by(|a, b| b.1.total_cmp(&a.1));
        let total: f64 = threads.iter().map(|it| it.1).sum();
        let mut line = format!("{member}: all threads {}", Figure::CpuTime.text(total));
        for (name, time) in threads.iter().filter(|it| it.1 >= total / 1000.0) {
            line += &format!(", {name} {}", Figure::CpuTime.text(*time));
        }
        lines.push(line);
    }
    lines
}

/// Returns the nanoseconds that a thread has run; `task` is its directory below /proc.
pub fn nanoseconds(task: &Path) -> Result<u64, String> {
    let file = task.join("schedstat");
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    let first = text.split(' ').next().and_then(|field| field.parse().ok());
    first.ok_or_else(|| format!("{}: no CPU time", file.display()))
}

/// Returns the time of all threads together, and that of the busiest one.
pub fn figures(times: &ThreadTimes) -> Figures {
    let times = || times.values().copied();
    Figures::from([
        (Figure::CpuTime, times().sum()),
        (Figure::BusiestThread, times().fold(0.0, f64::max)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_of_one_kind_are_summed_for_each_member() {
        let times = [
            ("follower 1/front", 1.0),
            ("leader/front", 1.0),
            ("leader/front 12", 2.0),
            ("leader/iou-wrk-4711 2", 4.0),
            ("leader/scrub", 0.001),
        ];
        let times = ThreadTimes::from(times.map(|(name, time)| (name.into(), time)));
        let expected = [
            "quoin, follower 1: all threads 1.00 us, front 1.00 us",
            "quoin, leader: all threads 7.00 us, iou-wrk 4.00 us, front 3.00 us",
        ];
        assert_eq!(describe("quoin", &by_kind(&times)), expected);
    }

    #[test]
    fn each_thread_that_ran_has_its_own_time() {
        let threads = |list: &[(u32, &str, u64)]| {
            let thread = |name: &str, nanoseconds| Thread {
                name: name.into(),
                nanoseconds,
                switches: nanoseconds / 100,
            };
            Threads(list.iter().map(|it| (it.0, thread(it.1, it.2))).collect())
        };
        let before = threads(&[(1, "main", 500), (2, "front", 1000)]);
        let after = threads(&[(1, "main", 500), (2, "front", 7000), (3, "front", 2000)]);
        let times = after.per_request_since(&before, 2);
        let expected = [("front".into(), 3.0), ("front 2".into(), 1.0)];
        assert_eq!(times, ThreadTimes::from(expected));
        assert_eq!(figures(&times)[&Figure::CpuTime], 4.0);
        assert_eq!(figures(&times)[&Figure::BusiestThread], 3.0);
        assert_eq!(after.switches_since(&before), 80);
    }
}
