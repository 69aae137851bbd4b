//! Draws latency against load as SVG, with a panel for each sweep of a comparison.

use std::fmt::Write as _;

use serde_json::Value;

use super::svg::{PANEL, SIDE_COLORS, WIDTH, begin, line, text};
use quoin_bench::report::chart::log_ticks;
use quoin_bench::report::html::format_short_count;

/// The space above the first panel.
const TOP: f64 = 60.0;

/// The drawn percentiles, with the attributes of their lines.
const LINES: [(&str, &str); 2] = [
    ("p50", r#"stroke-width="1.5" stroke-dasharray="4 3""#),
    ("p99", r#"stroke-width="2.5""#),
];

/// Returns the throughput and the latency in microseconds of the steps in which a side kept up.
fn points(row: &Value, side: &str, percentile: &str) -> Vec<(f64, f64)> {
    let steps = row["sides"][side]["sweep"].as_array().into_iter().flatten();
    let point = |step: &Value| {
        step["rate"]
            .as_f64()
            .zip(step["latency_us"][percentile].as_f64())
    };
    steps
        .filter(|step| step["kept_up"] == true)
        .filter_map(point)
        .collect()
}

/// Whether a row of the JSON output has a curve.
pub fn has_curve(row: &Value) -> bool {
    !points(row, "quoin", "p99").is_empty()
}

/// The marks of a logarithmic axis.
struct Axis(Vec<f64>);

impl Axis {
    fn around(values: impl Iterator<Item = f64> + Clone) -> Axis {
        let low = values.clone().fold(f64::MAX, f64::min);
        Axis(log_ticks(low, values.fold(2.0 * low, f64::max)))
    }

    fn position(&self, value: f64, from: f64, to: f64) -> f64 {
        let share = (value / self.0[0]).log(self.0[self.0.len() - 1] / self.0[0]);
        (from + share.max(0.0) * (to - from)).round()
    }
}

/// Returns the chart of at least one row with [a curve](has_curve). All panels have the same axes.
pub fn render(rows: &[&Value]) -> String {
    let mut svg = begin(
        "Latency against load",
        TOP + PANEL * rows.len().div_ceil(2) as f64,
    );
    let legend = "Requests per second in an open loop, up to the last rate that the server kept up with. Both axes are logarithmic.";
    text(&mut svg, "dim", 16.0, 46.0, legend);
    let mut all = Vec::new();
    let mut left = 400.0;
    for (side, color) in SIDE_COLORS {
        for (percentile, style) in LINES {
            let before = all.len();
            all.extend(
                rows.iter()
                    .flat_map(|row| points(row, side.name(), percentile)),
            );
            if all.len() > before {
                let _ = writeln!(svg, r#"<path stroke="{color}" {style} d="M{left} 22h25"/>"#);
                text(
                    &mut svg,
                    "name",
                    left + 30.0,
                    26.0,
                    &format!("{} {percentile}", side.name()),
                );
                left += 118.0;
            }
        }
    }
    let rates = Axis::around(all.iter().map(|it| it.0));
    let latencies = Axis::around(all.iter().map(|it| it.1));
    for (at, row) in rows.iter().enumerate() {
        draw_panel(&mut svg, row, at, &rates, &latencies);
    }
    svg + "</svg>\n"
}

fn draw_panel(svg: &mut String, row: &Value, at: usize, rates: &Axis, latencies: &Axis) {
    let left = 72.0 + WIDTH / 2.0 * (at % 2) as f64;
    let right = left + WIDTH / 2.0 - 100.0;
    let top = TOP + PANEL * (at / 2) as f64 + 30.0;
    let bottom = top + PANEL - 64.0;
    let x = |rate| rates.position(rate, left, right);
    let y = |latency| latencies.position(latency, bottom, top);
    let heading = row["note"].as_str().and_then(|note| note.split(';').next());
    text(svg, "ratio", left, top - 12.0, heading.unwrap_or_default());
    for &mark in &latencies.0 {
        line(svg, "grid", left, y(mark), right, y(mark));
        text(
            svg,
            "dim end",
            left - 8.0,
            y(mark) + 4.5,
            &format!("{} ms", mark / 1000.0),
        );
    }
    for &mark in rates.0.iter().filter(|it| it.log10().fract() == 0.0) {
        line(svg, "grid", x(mark), top, x(mark), bottom);
        text(
            svg,
            "dim middle",
            x(mark),
            bottom + 20.0,
            &format!("{}/s", format_short_count(mark)),
        );
    }
    for (side, color) in SIDE_COLORS {
        for (percentile, style) in LINES {
            let mut path = String::new();
            for (rate, latency) in points(row, side.name(), percentile) {
                let (x, y) = (x(rate), y(latency));
                let _ = write!(path, "{x},{y} ");
                let _ = writeln!(svg, r#"<circle fill="{color}" cx="{x}" cy="{y}" r="2.5"/>"#);
            }
            if !path.is_empty() {
                let _ = writeln!(
                    svg,
                    r#"<polyline fill="none" stroke="{color}" {style} points="{path}"/>"#
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_bench::sweep::step::Step;

    #[test]
    fn a_curve_ends_at_the_last_step_that_kept_up() {
        let steps = [1e3, 1e4, 1e5].map(|rate: f64| Step {
            rate,
            throughput: rate.min(1e4),
            latencies: [rate as u64 * 100; 3],
            ..Step::default()
        });
        let steps = steps.each_ref().map(Step::to_json);
        let row = serde_json::json!({"sides": {"quoin": {"sweep": steps}}});
        assert!(has_curve(&row) && !has_curve(&Value::Null));
        let svg = render(&[&row]);
        assert!(svg.contains(r#"points="72,266 412,90 ""#), "{svg}");
    }
}
