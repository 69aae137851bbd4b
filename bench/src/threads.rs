//! The CPU time of a server's threads, from the scheduler's own counters.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The CPU time per request of each thread in microseconds, by the thread's name.
pub type ThreadTimes = BTreeMap<String, f64>;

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

/// Returns the nanoseconds that a thread has run; `task` is its directory below /proc.
pub fn nanoseconds(task: &Path) -> Result<u64, String> {
    let file = task.join("schedstat");
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    let first = text.split(' ').next().and_then(|field| field.parse().ok());
    first.ok_or_else(|| format!("{}: no CPU time", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(after.switches_since(&before), 80);
    }
}
