//! Compares the samples, and prints the result.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use super::experiments::latency;
use super::figure::{Figure, Sample};
use super::load::{Call, Side, Tool};
use super::noise;
use super::rows::{Measurement, Peer, Row};
use super::samples::Samples;
use super::scaling_curve::{self, ScalingPoint};
use super::side_summary::{SideSummary, median_times};
use crate::thread_figures;
use quoin_bench::report::ratio_text;
use quoin_bench::spread::{Spread, spread};
use quoin_bench::sweep::step::{COLUMNS, table_line};
use quoin_bench::threads::ThreadTimes;

/// A measured row.
#[derive(Debug, Clone)]
pub struct ResultRow {
    /// The name of the row.
    pub name: &'static str,
    /// The name of the side or limit with which quoin is compared.
    pub peer: &'static str,
    /// The compared figure.
    pub figure: Figure,
    /// The ratio that must be reached, if there is one.
    pub bar: Option<f64>,
    /// Whether the ratio may fall short of the bar by the noise of its rounds.
    pub allows_for_noise: bool,
    /// The figures of quoin and of its peer, by round.
    pub rounds: Vec<(f64, f64)>,
    /// The reason if the row fails regardless of the ratio: the other side is missing, there were
    /// too few flushes, or the server needed too much memory.
    pub invalid: Option<String>,
    /// The names of the load tools, or a description of the experiment.
    pub note: String,
    /// The CPU time per request of quoin's threads: the medians of the rounds.
    pub threads: ThreadTimes,
    /// The lines below the note, with the CPU time of each kind of thread on each side.
    pub thread_lines: Vec<String>,
    /// The largest anonymous memory of a quoin server in bytes; 0 if none ran.
    pub memory: u64,
    /// The figure up to which quoin reaches the bar whatever the ratio is.
    pub sufficient: Option<f64>,
    /// The periods of a sustained load, by the name of the side.
    pub periods: BTreeMap<&'static str, Vec<Value>>,
    /// quoin's figures by its number of cores: the medians of the rounds.
    pub scaling: Vec<ScalingPoint>,
    /// All figures of the measurement, by the name of the side.
    pub sides: BTreeMap<&'static str, SideSummary>,
}

impl ResultRow {
    /// Compares the samples for a row.
    pub fn new(row: &Row, samples: &Samples) -> ResultRow {
        let measurement = row.measurement.name();
        let of = |side| samples.of(side, &measurement);
        let figure = |sample: &Sample| sample.figures.get(&row.figure).copied();
        let ours = of(Side::Quoin).iter();
        let rounds = match row.peer {
            Peer::Side(side) | Peer::SideOrLimit(_, side, _) => std::iter::zip(ours, of(side))
                .filter_map(|(ours, theirs)| figure(ours).zip(figure(theirs)))
                .collect(),
            Peer::Undisturbed(_) => ours
                .filter_map(|ours| figure(ours).zip(ours.undisturbed.get(&row.figure).copied()))
                .collect(),
            Peer::Limit(_, limit) => ours
                .filter_map(|ours| Some((figure(ours)?, limit)))
                .collect(),
        };
        let failure = |side| samples.failure(side, &measurement).cloned();
        let doubt = |side| {
            of(side)
                .iter()
                .find_map(|sample| sample.doubt)
                .map(str::to_string)
        };
        let invalid = |reason: &dyn Fn(Side) -> Option<String>| {
            row.sides()
                .find_map(|side| Some(format!("{}: {}", side.name(), reason(side)?)))
        };
        let memory = samples.memory(&measurement);
        let points = of(Side::Quoin).iter().flat_map(|it| &it.scaling);
        ResultRow {
            name: row.name,
            peer: row.peer.name(),
            figure: row.figure,
            bar: row.bar,
            allows_for_noise: row.finds_regressions(),
            rounds,
            invalid: invalid(&failure)
                .or_else(|| invalid(&doubt))
                .or_else(|| memory_excess(memory, row.memory_limit())),
            note: note(row, samples),
            threads: median_times(of(Side::Quoin).iter().map(|it| &it.threads)),
            sides: row
                .sides()
                .map(|side| (side.name(), SideSummary::new(of(side))))
                .collect(),
            thread_lines: thread_lines(row, samples),
            memory,
            sufficient: match row.peer {
                Peer::SideOrLimit(.., limit) => Some(limit),
                _ => None,
            },
            scaling: scaling_curve::medians(points.copied().collect()),
            periods: row
                .sides()
                .filter_map(|side| Some((side.name(), of(side).first()?.periods.clone())))
                .filter(|(_, periods)| !periods.is_empty())
                .collect(),
        }
    }

    /// Returns how many times better quoin is than the other side: the spread of the rounds'
    /// ratios.
    ///
    /// Where less is better, the ratio is inverted, so that a larger ratio is always better.
    pub fn ratio(&self) -> Option<Spread> {
        spread(self.ratios()).filter(|ratio| ratio.median.is_finite())
    }

    fn ratios(&self) -> impl Iterator<Item = f64> {
        self.rounds.iter().map(|(ours, theirs)| {
            if *ours == 0.0 && *theirs == 0.0 && self.figure == Figure::Failures {
                1.0
            } else if self.figure.less_is_better() {
                theirs / ours
            } else {
                ours / theirs
            }
        })
    }

    /// Returns the factor by which the ratio may fall short of the bar, if it may.
    fn noise(&self) -> Option<f64> {
        noise::of(self.ratios()).filter(|_| self.allows_for_noise)
    }

    /// Whether the ratio is below the bar, if only by chance.
    pub fn looks_worse(&self) -> bool {
        self.ratio()
            .zip(self.bar)
            .is_some_and(|(ratio, bar)| ratio.median < bar)
    }

    /// Whether the row is valid and reaches its bar, if it has one.
    pub fn meets_bar(&self) -> bool {
        let ours = spread(self.rounds.iter().map(|round| round.0));
        let suffices = ours
            .zip(self.sufficient)
            .is_some_and(|(ours, limit)| ours.median <= limit);
        match (self.bar, self.ratio()) {
            _ if self.invalid.is_some() => false,
            (None, _) => true,
            // The median would hide an election in a few of the rounds.
            _ if self.figure == Figure::LeaderChanges => {
                ours.is_some() && self.rounds.iter().all(|(ours, theirs)| ours <= theirs)
            }
            (Some(bar), Some(ratio)) => {
                ratio.median * self.noise().unwrap_or(1.0) >= bar || suffices
            }
            (Some(_), None) => suffices,
        }
    }

    /// Returns the row as a JSON object.
    pub fn to_json(&self) -> Value {
        let ours = spread(self.rounds.iter().map(|round| round.0));
        let theirs = spread(self.rounds.iter().map(|round| round.1));
        let ratio = self.ratio();
        let sides = self.sides.iter().map(|(name, it)| (*name, it.to_json()));
        json!({
            "row": self.name,
            "peer": self.peer,
            "unit": self.figure.unit(),
            "ours": ours.map(|ours| ours.median),
            "theirs": theirs.map(|theirs| theirs.median),
            "ratio": ratio.map(|ratio| ratio.median),
            "ratio_min": ratio.map(|ratio| ratio.min),
            "ratio_max": ratio.map(|ratio| ratio.max),
            "bar": self.bar,
            "noise": self.noise(),
            "reached": self.meets_bar(),
            "rounds": self.rounds.len(),
            "invalid": self.invalid,
            "note": self.note,
            "thread_us_per_request": self.threads,
            "rss_anon_bytes": self.memory,
            "sides": Value::from_iter(sides),
            "periods": self.periods,
            "scaling": self.scaling.iter().map(|point| point.to_json()).collect::<Value>(),
        })
    }
}

/// Returns the line below a row in the table.
fn note(row: &Row, samples: &Samples) -> String {
    let measurement = row.measurement.name();
    let of = |side| samples.of(side, &measurement);
    // The note names the tool that was best for the peer, or what happened to quoin.
    let noted = match row.measurement {
        Measurement::Load(_) => row.sides().last().unwrap_or(Side::Quoin),
        Measurement::Experiment(_) => Side::Quoin,
    };
    let mut loads: Vec<&str> = of(noted).iter().map(|it| it.load.as_str()).collect();
    loads.sort_unstable();
    loads.dedup();
    let whose = match (row.measurement, row.peer) {
        (Measurement::Load(_), Peer::Side(Side::Release)) if !loads.is_empty() => "both: ",
        (Measurement::Load(load), Peer::Side(_)) if !loads.is_empty() => match load.tool {
            Tool::Any => "peer: ",
            _ => "both: ",
        },
        _ => "",
    };
    if let Measurement::Load(load) = row.measurement
        && (load.call, load.tool) == (Call::FanOut, Tool::Any)
    {
        loads.push("quoin sends an event once for all watches of a connection");
    }
    let memory = samples.memory(&measurement);
    let memory_note = format!("RssAnon of quoin at most {} MB", memory / 1_000_000);
    if memory > 0 {
        loads.push(&memory_note);
    }
    format!("{whose}{}", loads.join("; "))
}

/// Describes the threads of each side, if the row prints them.
fn thread_lines(row: &Row, samples: &Samples) -> Vec<String> {
    if !row.prints_threads() {
        return Vec::new();
    }
    let times = |side| SideSummary::new(samples.of(side, &row.measurement.name())).threads;
    row.sides()
        .flat_map(|side| thread_figures::describe(side.name(), &times(side)))
        .collect()
}

/// Returns a message if a server needed more memory than it may.
fn memory_excess(bytes: u64, bytes_max: u64) -> Option<String> {
    let largest = bytes / 1_000_000;
    let limit = bytes_max / 1_000_000;
    (bytes > bytes_max)
        .then(|| format!("quoin: RssAnon reached {largest} MB; the limit is {limit} MB"))
}

fn verdict(row: &ResultRow) -> String {
    let verdict = match (&row.invalid, row.bar) {
        (Some(why), _) => return format!("FAILED: {why}"),
        (None, None) => "",
        (None, Some(_)) if row.meets_bar() => "reached",
        (None, Some(_)) => "MISSED",
    };
    match row.noise() {
        Some(noise) => format!("{verdict} (noise {:.0} %)", 100.0 * (noise - 1.0)),
        None => verdict.into(),
    }
}

/// Formats the rows as a table.
pub fn table(rows: &[ResultRow]) -> String {
    let width = rows.iter().map(|row| row.name.len()).fold(26, usize::max);
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{:<width$} {:<16} {:>12} {:>12} {:>8} {:>17} {:>6}",
        "row", "peer", "ours", "theirs", "ratio", "spread", "bar"
    );
    for (at, row) in rows.iter().enumerate() {
        let middle = |side: fn(&(f64, f64)) -> f64| {
            let value = spread(row.rounds.iter().map(side));
            value.map_or("-".to_string(), |value| row.figure.text(value.median))
        };
        let (ratio, range) = match row.ratio() {
            Some(ratio) => (
                format!("{}x", ratio_text(ratio.median)),
                match row.rounds.len() {
                    1 => "one round".into(),
                    _ => format!("{} to {}", ratio_text(ratio.min), ratio_text(ratio.max)),
                },
            ),
            None => ("-".into(), "-".into()),
        };
        let bar = row.bar.map_or("-".to_string(), ratio_text);
        let verdict = verdict(row);
        let line = format!(
            "{:<width$} {:<16} {:>12} {:>12} {:>8} {:>17} {:>6}  {verdict}",
            row.name,
            row.peer,
            middle(|round| round.0),
            middle(|round| round.1),
            ratio,
            range,
            bar
        );
        let _ = writeln!(text, "{}", line.trim_end());
        // The many rows of a sustained load, of `release`, or of a case of `latency`, share their note.
        let shares_note =
            !row.periods.is_empty() || row.allows_for_noise || row.name.starts_with(latency::GROUP);
        let repeats = shares_note && rows.get(at + 1).is_some_and(|next| next.note == row.note);
        if !row.note.is_empty() && !repeats {
            let _ = writeln!(text, "    {}", row.note);
        }
        for line in &row.thread_lines {
            let _ = writeln!(text, "    {line}");
        }
        for (name, side) in row.sides.iter().filter(|it| !it.1.sweep.is_empty()) {
            let _ = writeln!(text, "    {name:<8}{}", table_line(COLUMNS));
            for step in &side.sweep {
                let _ = writeln!(text, "{:12}{}", "", table_line(step.cells()));
            }
        }
        for point in &row.scaling {
            let _ = writeln!(text, "    {}", point.describe());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::row::MEMORY_LIMIT;

    fn row(figure: Figure, bar: Option<f64>, rounds: &[(f64, f64)]) -> ResultRow {
        ResultRow {
            name: "put",
            peer: "etcd",
            figure,
            bar,
            allows_for_noise: false,
            rounds: rounds.to_vec(),
            invalid: None,
            note: String::new(),
            threads: ThreadTimes::new(),
            thread_lines: Vec::new(),
            memory: 0,
            sufficient: None,
            periods: BTreeMap::new(),
            scaling: Vec::new(),
            sides: BTreeMap::new(),
        }
    }

    #[test]
    fn a_regression_is_a_ratio_below_the_bar_by_more_than_the_noise() {
        let verdicts = |ours: &[f64]| {
            let rounds = Vec::from_iter(ours.iter().map(|ours| (*ours, 100.0)));
            let row = ResultRow {
                allows_for_noise: true,
                ..row(Figure::CpuTime, Some(0.95), &rounds)
            };
            (row.meets_bar(), row.looks_worse())
        };
        assert_eq!(verdicts(&[110.0, 111.0, 109.0, 110.0]), (false, true));
        assert_eq!(verdicts(&[110.0, 125.0, 95.0, 110.0]), (true, true));
        let noisy = [150.0, 200.0, 110.0, 150.0];
        assert_eq!(verdicts(&noisy), (true, true));
        assert_eq!(verdicts(&noisy.repeat(2)), (false, true));
        assert_eq!(verdicts(&[101.0, 103.0, 99.0]), (true, false));
        let with_outlier = [&[200.0; 8][..], &[5_000.0]].concat();
        assert_eq!(verdicts(&with_outlier), (false, true));
        // Chance has made the median worse than the mean.
        let skewed = [124.0, 109.0, 133.0, 130.0, 123.0, 85.0, 114.0, 124.0, 98.0];
        assert_eq!(verdicts(&skewed), (true, true));
        assert!(!verdicts(&[]).0);
    }

    #[test]
    fn the_median_of_the_ratios_decides() {
        let rate = row(
            Figure::Rate,
            Some(3.0),
            &[(30.0, 10.0), (10.0, 10.0), (90.0, 10.0)],
        );
        let expected = Spread {
            median: 3.0,
            min: 1.0,
            max: 9.0,
        };
        assert_eq!(rate.ratio(), Some(expected));
        assert!(rate.meets_bar());
        // The ratios of the rounds are 4, 0.5 and 3; the ratio of the two medians is 2.
        let crossed = row(
            Figure::Rate,
            None,
            &[(40.0, 10.0), (10.0, 20.0), (90.0, 30.0)],
        );
        assert_eq!(crossed.ratio().unwrap().median, 3.0);
    }

    #[test]
    fn less_is_better_for_times() {
        let p99 = row(Figure::P99, Some(3.0), &[(100.0, 300.0), (100.0, 290.0)]);
        assert_eq!(p99.ratio().unwrap().median, 2.95);
        assert!(!p99.meets_bar());
        let with = |sufficient| ResultRow {
            sufficient,
            ..p99.clone()
        };
        assert!(with(Some(100.0)).meets_bar() && !with(Some(99.0)).meets_bar());
    }

    #[test]
    fn two_sides_without_failures_are_equal() {
        assert!(row(Figure::Failures, Some(0.9), &[(0.0, 0.0)]).meets_bar());
        assert!(!row(Figure::Failures, Some(0.9), &[(1.0, 0.0)]).meets_bar());
    }

    #[test]
    fn small_ratios_are_printed_as_fractions() {
        let text = table(&[row(Figure::Max, Some(0.002), &[(300.0, 1.0)])]);
        assert!(
            text.contains(" 1/300x ") && text.contains(" 1/500 "),
            "{text}"
        );
    }

    #[test]
    fn rows_without_figures_miss_their_bars_and_say_so() {
        let mut missing = row(Figure::Rate, Some(3.0), &[]);
        missing.invalid = Some("etcd is missing".into());
        assert!(!missing.meets_bar());
        assert!(table(&[missing.clone()]).contains("FAILED: etcd is missing"));
        assert!(missing.to_json()["ratio"].is_null());
        let mut lazy = row(Figure::Rate, Some(3.0), &[(90.0, 10.0)]);
        lazy.invalid = Some("too few flushes".into());
        assert!(!lazy.meets_bar());
        assert!(row(Figure::Rate, None, &[]).meets_bar());
        // If the other side did nothing, there is no ratio, rather than an infinite one.
        assert!(!row(Figure::Rate, Some(3.0), &[(90.0, 0.0)]).meets_bar());
    }

    #[test]
    fn a_server_that_needs_too_much_memory_fails_its_rows() {
        let rows = crate::rows::select(Some(&["put-16k"])).unwrap();
        let judge = |memory: u64, bar: Option<f64>| {
            let mut samples = Samples::default();
            for (side, rate) in [(Side::Quoin, 9e8), (Side::Disk, 1e9)] {
                let sample = Sample {
                    figures: [(Figure::ByteRate, rate)].into(),
                    ..Sample::default()
                };
                samples.record(0, side, &rows[0].measurement.name(), Ok(sample));
            }
            samples.record_memory(&rows[0].measurement.name(), memory);
            ResultRow::new(&Row { bar, ..rows[0] }, &samples)
        };
        for bar in [rows[0].bar, None] {
            assert!(judge(MEMORY_LIMIT, bar).meets_bar());
            let too_large = judge(MEMORY_LIMIT + 2_000_000, bar);
            assert!(!too_large.meets_bar());
            assert!(table(&[too_large]).contains("RssAnon reached 302 MB"));
        }
    }

    #[test]
    fn the_json_has_the_median_time_of_each_of_quoins_threads() {
        let row = crate::rows::select(Some(&["put-cpu"])).unwrap()[0];
        let mut samples = Samples::default();
        let ours = [3.0, 1.0, 8.0].map(|time| (Side::Quoin, time));
        for (side, time) in ours.into_iter().chain([(Side::Release, 9.0)]) {
            let sample = Sample {
                threads: [("front".into(), time)].into(),
                ..Sample::default()
            };
            samples.record(0, side, &row.measurement.name(), Ok(sample));
        }
        let value = ResultRow::new(&row, &samples).to_json();
        assert_eq!(value["thread_us_per_request"], json!({"front": 3.0}));
    }

    #[test]
    fn the_json_has_the_agreed_fields() {
        let value = row(Figure::Rate, Some(3.0), &[(30.0, 10.0)]).to_json();
        for field in [
            "row",
            "peer",
            "ours",
            "theirs",
            "ratio",
            "ratio_min",
            "ratio_max",
            "bar",
        ] {
            assert!(!value[field].is_null(), "{field}");
        }
        let line = value.to_string();
        assert!(!line.contains('\n'));
    }
}
