//! Draws throughput and p99 against a server's cores, as SVG.

use std::fmt::Write as _;

use super::figure::Figure;
use super::scaling_curve::ScalingPoint;
use super::svg::{PANEL, WIDTH, begin, line, text};
use quoin_bench::report::chart::linear_ticks;

/// The space above the first panel.
const TOP: f64 = 60.0;
const STROKE: &str = r##"stroke="#218bff" stroke-width="2""##;

/// Returns a chart with one panel for the throughput and one for the p99.
pub fn render(points: &[ScalingPoint]) -> String {
    let mut svg = begin("Synced puts by the server's cores", TOP + 2.0 * PANEL);
    let legend = "At a hollow point, the load tool was the limit or shared the server's cores.";
    text(&mut svg, "dim", 16.0, 46.0, legend);
    text(&mut svg, "ratio", 16.0, TOP + 16.0, "throughput");
    draw_panel(&mut svg, points, TOP, Figure::Rate, |it| it.throughput);
    text(&mut svg, "ratio", 16.0, TOP + PANEL + 16.0, "p99");
    draw_panel(&mut svg, points, TOP + PANEL, Figure::P99, |it| it.p99_us);
    svg + "</svg>\n"
}

/// Draws one figure. The axis of the cores is logarithmic, because most steps double them.
fn draw_panel(
    svg: &mut String,
    points: &[ScalingPoint],
    top: f64,
    figure: Figure,
    value: fn(&ScalingPoint) -> f64,
) {
    let left = 112.0;
    let right = WIDTH - 32.0;
    let bottom = top + PANEL - 36.0;
    let most = points.iter().map(|it| it.cores).fold(2, usize::max) as f64;
    let marks = linear_ticks(points.iter().map(value).fold(1.0, f64::max));
    let x = |cores: usize| (left + (cores as f64).log(most) * (right - left)).round();
    let y = |value: f64| (bottom - value / marks[marks.len() - 1] * (PANEL - 72.0)).round();
    for &mark in &marks {
        let label = if mark > 0.0 {
            figure.text(mark)
        } else {
            "0".into()
        };
        line(svg, "grid", left, y(mark), right, y(mark));
        text(svg, "dim end", left - 12.0, y(mark) + 4.5, &label);
    }
    text(svg, "dim", 16.0, bottom + 20.0, "cores");
    let position = |point: &ScalingPoint| format!("{} {}", x(point.cores), y(value(point)));
    let path = points.iter().map(position).collect::<Vec<_>>().join("L");
    let _ = writeln!(svg, r#"<path fill="none" {STROKE} d="M{path}"/>"#);
    for point in points {
        let x = x(point.cores);
        let y = y(value(point));
        let class = point.caveat().map_or("better", |_| "back");
        let _ = writeln!(
            svg,
            r#"<circle class="{class}" {STROKE} cx="{x}" cy="{y}" r="4"/>"#
        );
        text(
            svg,
            "dim middle",
            x,
            bottom + 20.0,
            &point.cores.to_string(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doublings_are_evenly_spaced_and_caveats_are_hollow() {
        let points = [1, 2, 4].map(|cores| ScalingPoint {
            cores,
            throughput: 1000.0 * cores as f64,
            shares_cores: cores == 4,
            ..ScalingPoint::default()
        });
        let svg = render(&points);
        assert!(svg.contains("M112 222L480 180L848 96"), "{svg}");
        assert_eq!(svg.matches(r#"<circle class="back""#).count(), 2);
        assert!(!render(&points[..1]).contains("NaN"));
    }
}
