//! Sums up and prints the CPU times of threads.

use std::collections::BTreeMap;

use super::figure::{Figure, Figures};
use quoin_bench::threads::ThreadTimes;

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
    fn the_figures_are_the_sum_and_the_busiest_thread() {
        let times = ThreadTimes::from([("front".into(), 3.0), ("front 2".into(), 1.0)]);
        assert_eq!(figures(&times)[&Figure::CpuTime], 4.0);
        assert_eq!(figures(&times)[&Figure::BusiestThread], 3.0);
    }
}
