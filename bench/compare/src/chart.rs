//! Draws the JSON of a comparison as SVG: one bar for each row, on a logarithmic axis of ratios, or
//! the rates of sustained rows over time.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::figure::Figure;
use super::load::Side;
use super::svg::{PANEL, SIDE_COLORS, WIDTH, begin, line, text};
use super::sweep_chart;
use quoin_bench::report::chart::linear_ticks;
use quoin_bench::report::format_count;
use quoin_bench::values::items;

/// The flags of `chart`.
#[derive(Debug, clap::Args)]
pub struct ChartArgs {
    /// Files that 'tools/compare --json' wrote; if a row repeats, the last one is used
    #[arg(value_name = "FILE", default_value = "build/compare.json")]
    files: Vec<PathBuf>,
    /// Rows in the order of the chart, separated by commas [default: all that compare with etcd
    /// or Redis]
    #[arg(long, value_name = "LIST")]
    rows: Option<String>,
    /// Draws the throughput of each side over time, with a panel for each sustained row in --rows
    #[arg(long, requires = "rows")]
    over_time: bool,
    /// Draws latency against load, with a panel for each sweep among the rows
    #[arg(long, conflicts_with = "over_time")]
    against_load: bool,
}

/// The space above the first row, and the height of a row.
const TOP: f64 = 84.0;
const ROW: f64 = 24.0;
/// The ends of the axis.
const AXIS: (f64, f64) = (290.0, 620.0);
/// The right edges of the columns with quoin's figure and the peer's.
const COLUMNS: (f64, f64) = (770.0, 864.0);

const TITLE: &str = "How many times better quoin is than its peer";

/// A row of a comparison.
#[derive(Debug)]
struct Bar {
    row: String,
    peer: String,
    /// A figure with the row's unit.
    figure: Figure,
    /// `None` if the row failed.
    measured: Option<Measured>,
    rates: Rates,
    json: Value,
}

/// The end and the rate of each period of a sustained load, by the name of the side.
type Rates = BTreeMap<String, Vec<(f64, f64)>>;

#[derive(Debug)]
struct Measured {
    ours: f64,
    theirs: f64,
    ratio: f64,
    /// The lowest and the highest ratio of the rounds.
    range: (f64, f64),
}

/// Prints the chart.
pub fn main(args: &ChartArgs) -> Result<(), String> {
    let mut bars = Vec::new();
    for file in &args.files {
        let text = fs::read_to_string(file).map_err(|error| error.to_string());
        let read = text.and_then(|text| read(&text, &mut bars));
        read.map_err(|why| format!("{}: {why}", file.display()))?;
    }
    let chosen = select(&bars, args.rows.as_deref())?;
    if args.against_load {
        let (sweeps, others): (Vec<_>, Vec<_>) = chosen
            .iter()
            .map(|bar| &bar.json)
            .partition(|row| sweep_chart::has_curve(row));
        if sweeps.is_empty() || args.rows.is_some() && !others.is_empty() {
            return Err(format!(
                "--against-load: the row {} has no curve; 'tools/compare --rows sweep' measures some",
                others[0]["row"]
            ));
        }
        print!("{}", sweep_chart::render(&sweeps))
    } else if args.over_time {
        print!("{}", render_over_time(&chosen)?)
    } else {
        print!("{}", render(&chosen))
    }
    Ok(())
}

/// Adds the rows of a file to `bars`.
fn read(text: &str, bars: &mut Vec<Bar>) -> Result<(), String> {
    for (at, line) in text.lines().enumerate() {
        let bar = parse(line);
        let bar =
            bar.ok_or_else(|| format!("line {} is not a row of tools/compare --json", at + 1))?;
        let is_same =
            |it: &&mut Bar| (&it.row, &it.peer, it.figure) == (&bar.row, &bar.peer, bar.figure);
        match bars.iter_mut().find(is_same) {
            Some(earlier) => *earlier = bar,
            None => bars.push(bar),
        }
    }
    Ok(())
}

fn parse(line: &str) -> Option<Bar> {
    let row: Value = serde_json::from_str(line).ok()?;
    let ratio = |name| row[name].as_f64().filter(|it| (1e-9..1e9).contains(it));
    let measured = || {
        Some(Measured {
            ours: row["ours"].as_f64()?,
            theirs: row["theirs"].as_f64()?,
            ratio: ratio("ratio")?,
            range: (ratio("ratio_min")?, ratio("ratio_max")?),
        })
    };
    let mut rates = Rates::new();
    for (side, periods) in row["periods"].as_object().into_iter().flatten() {
        let points = periods
            .as_array()?
            .iter()
            .map(|it| it["until"].as_f64().zip(it["rate"].as_f64()));
        rates.insert(side.clone(), points.collect::<Option<_>>()?);
    }
    Some(Bar {
        rates,
        row: row["row"].as_str()?.into(),
        peer: row["peer"].as_str()?.into(),
        figure: Figure::with_unit(row["unit"].as_str()?)?,
        measured: measured().filter(|_| row["invalid"].is_null()),
        json: row,
    })
}

/// Returns the rows with the listed names, or those that compare with etcd or Redis.
fn select<'a>(bars: &'a [Bar], names: Option<&str>) -> Result<Vec<&'a Bar>, String> {
    let mut chosen = Vec::new();
    for name in names.into_iter().flat_map(items) {
        if !bars.iter().any(|bar| bar.row == name) {
            return Err(format!("--rows {name}: the files have no such row"));
        }
        chosen.extend(bars.iter().filter(|bar| bar.row == name));
    }
    if names.is_none() {
        let peers = [Side::Etcd, Side::EtcdByH2load, Side::Redis].map(Side::name);
        chosen.extend(bars.iter().filter(|bar| peers.contains(&bar.peer.as_str())));
    }
    if chosen.is_empty() {
        Err("there is no row to draw; choose some with --rows".into())
    } else {
        Ok(chosen)
    }
}

/// A logarithmic axis between two powers of two, given by their exponents.
struct Axis(i32, i32);

impl Axis {
    /// Returns the shortest axis that includes 1, 2 and all ratios.
    fn of(bars: &[&Bar]) -> Axis {
        let measured = bars.iter().filter_map(|bar| bar.measured.as_ref());
        let ratios = measured.flat_map(|it| [it.ratio, it.range.0, it.range.1]);
        ratios.map(f64::log2).fold(Axis(0, 1), |axis, it| {
            Axis(axis.0.min(it.floor() as i32), axis.1.max(it.ceil() as i32))
        })
    }

    fn x(&self, ratio: f64) -> f64 {
        let share = (ratio.log2() - f64::from(self.0)) / f64::from(self.1 - self.0);
        (AXIS.0 + share * (AXIS.1 - AXIS.0)).round()
    }

    /// Returns at most eight marks, of which 1 is one.
    fn marks(&self) -> impl Iterator<Item = (f64, String)> {
        let step = (self.1 - self.0 + 6) / 7;
        let exponents = (self.0..=self.1).filter(move |it| it % step == 0);
        exponents.map(|exponent| {
            let text = match exponent {
                0.. => format!("{}×", 1u64 << exponent),
                _ => format!("1/{}", 1u64 << -exponent),
            };
            (self.x(2f64.powi(exponent)), text)
        })
    }
}

fn render_over_time(bars: &[&Bar]) -> Result<String, String> {
    let rows: Vec<&[&Bar]> = bars.chunk_by(|a, b| a.row == b.row).collect();
    let top = |panel: usize| 40.0 + PANEL * panel as f64;
    let mut svg = begin("Writes per second over time", top(rows.len()));
    for (panel, bars) in rows.iter().enumerate() {
        let name = &bars[0].row;
        let rates: Rates = bars.iter().flat_map(|bar| bar.rates.clone()).collect();
        if rates.is_empty() {
            return Err(format!("--rows {name}: this row has no rates over time"));
        }
        text(&mut svg, "ratio", 16.0, top(panel) + 16.0, name);
        draw_rates(&mut svg, &rates, top(panel));
    }
    Ok(svg + "</svg>\n")
}

/// Draws a panel in which each period is a horizontal step.
fn draw_rates(svg: &mut String, rates: &Rates, top: f64) {
    let left = 80.0;
    let right = WIDTH - 32.0;
    let bottom = top + PANEL - 36.0;
    let points = || rates.values().flatten();
    let end = points().map(|it| it.0).fold(1.0, f64::max);
    let marks = linear_ticks(points().map(|it| it.1).fold(1.0, f64::max));
    let x = |seconds: f64| (left + seconds / end * (right - left)).round();
    let y = |rate: f64| (bottom - rate / marks[marks.len() - 1] * (PANEL - 72.0)).round();
    for &rate in &marks {
        line(svg, "grid", left, y(rate), right, y(rate));
        text(
            svg,
            "dim end",
            left - 8.0,
            y(rate) + 4.5,
            &format_count(rate),
        );
    }
    for seconds in linear_ticks(end).into_iter().filter(|it| *it <= end) {
        text(
            svg,
            "dim middle",
            x(seconds),
            bottom + 20.0,
            &format!("{} s", seconds as f32),
        );
    }
    for (at, (side, color)) in SIDE_COLORS.into_iter().enumerate() {
        let Some(points) = rates.get(side.name()).filter(|it| !it.is_empty()) else {
            continue;
        };
        let legend = right - 280.0 + 100.0 * at as f64;
        text(svg, "name", legend + 26.0, top + 16.0, side.name());
        let mut path = format!("M{legend} {}h20M{left} {}", top + 12.0, y(points[0].1));
        path.extend(points.iter().map(|it| format!("V{}H{}", y(it.1), x(it.0))));
        let _ = writeln!(
            svg,
            r#"<path fill="none" stroke="{color}" stroke-width="2" d="{path}"/>"#
        );
    }
}

fn render(bars: &[&Bar]) -> String {
    let bottom = TOP + ROW * bars.len() as f64;
    let axis = Axis::of(bars);
    let height = bottom + 12.0;
    let mut svg = begin(TITLE, height);
    let legend =
        "A bar is the median of the rounds, a thin line their range. The axis is logarithmic.";
    text(&mut svg, "dim", 16.0, 46.0, legend);
    let head = TOP - 8.0;
    text(&mut svg, "dim", 16.0, head, "row");
    text(&mut svg, "dim", 184.0, head, "peer");
    text(&mut svg, "dim end", AXIS.1 + 60.0, head, "ratio");
    text(&mut svg, "dim end", COLUMNS.0, head, "quoin");
    text(&mut svg, "dim end", COLUMNS.1, head, "peer");
    for (x, mark) in axis.marks() {
        line(&mut svg, "grid", x, TOP, x, bottom);
        text(&mut svg, "dim middle", x, head, &mark);
    }
    for (at, bar) in bars.iter().enumerate() {
        draw_row(&mut svg, bar, &axis, TOP + ROW * (at as f64 + 0.5));
    }
    line(&mut svg, "ink", axis.x(1.0), TOP, axis.x(1.0), bottom);
    svg + "</svg>\n"
}

/// Draws a row whose middle is at `y`.
fn draw_row(svg: &mut String, bar: &Bar, axis: &Axis, y: f64) {
    let base = y + 4.5;
    text(svg, "name", 16.0, base, &bar.row);
    text(svg, "dim", 184.0, base, &bar.peer);
    let Some(it) = &bar.measured else {
        return text(svg, "dim end", AXIS.1 + 60.0, base, "failed");
    };
    let one = axis.x(1.0);
    let end = axis.x(it.ratio);
    let class = if it.ratio < 1.0 { "worse" } else { "better" };
    let left = one.min(end);
    let top = y - 8.0;
    let width = (end - one).abs().max(2.0);
    let _ = writeln!(
        svg,
        r#"<rect class="{class}" x="{left}" y="{top}" width="{width}" height="16"/>"#
    );
    line(svg, "ink", axis.x(it.range.0), y, axis.x(it.range.1), y);
    let decimals = match it.ratio {
        ..2.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    let ratio = format!("{:.decimals$}×", it.ratio);
    text(svg, "ratio end", AXIS.1 + 60.0, base, &ratio);
    let value = |value: f64| match bar.figure {
        Figure::Memory if value < 1e5 => Figure::MemoryEach.text(value),
        figure => figure.text(value),
    };
    text(svg, "end", COLUMNS.0, base, &value(it.ours));
    text(svg, "end", COLUMNS.1, base, &value(it.theirs));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::ResultRow;

    fn json(name: &'static str, peer: &'static str, ratio: f64, invalid: Option<&str>) -> String {
        let row = ResultRow {
            allows_for_noise: false,
            name,
            peer,
            figure: Figure::Rate,
            bar: None,
            rounds: vec![(ratio * 100.0, 100.0)],
            invalid: invalid.map(String::from),
            note: String::new(),
            threads: Default::default(),
            thread_lines: Vec::new(),
            memory: 0,
            sufficient: None,
            periods: Default::default(),
            scaling: Vec::new(),
            sides: BTreeMap::new(),
        };
        format!("{}\n", row.to_json())
    }

    #[test]
    fn bars_begin_at_one_and_failed_rows_have_none() {
        let lines = [
            json("put", "etcd", 99.0, None),
            json("put", "etcd", 4.0, None),
            json("put", "redis", 0.5, None),
            json("a<b", "etcd", 8.0, Some("too few syncs")),
            json("own", "warm", 2.0, None),
        ];
        let mut bars = Vec::new();
        read(&lines.concat(), &mut bars).unwrap();
        let svg = render(&select(&bars, None).unwrap());
        // The axis runs from 1/2 to 4, so each doubling is a third of it.
        assert!(
            svg.contains(r#"class="better" x="400" y="88" width="220""#),
            "{svg}"
        );
        assert!(
            svg.contains(r#"class="worse" x="290" y="112" width="110""#),
            "{svg}"
        );
        assert_eq!(svg.matches(r#"height="16""#).count(), 2);
        assert!(svg.contains(">a&lt;b<") && svg.contains(">failed<") && !svg.contains(">own<"));
        assert_eq!(select(&bars, Some("own,put")).unwrap()[0].row, "own");
        assert!(select(&bars, Some("get")).unwrap_err().contains("get"));
        assert!(read("{}", &mut bars).unwrap_err().contains("line 1"));
    }
}
