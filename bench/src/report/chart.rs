//! Line charts as inline SVG.

use std::fmt::Write as _;

/// A line of a chart.
pub struct Series {
    /// The name in the legend.
    pub name: &'static str,
    /// The number of the color, starting at 1.
    pub color: u8,
    /// The points, ordered by x.
    pub points: Vec<(f64, f64)>,
}

/// A line chart in the HTML report.
pub struct Chart {
    /// The id of the element on the page.
    pub id: &'static str,
    /// The heading.
    pub title: &'static str,
    /// The lines.
    pub series: Vec<Series>,
    /// The marks on the x axis, with their texts.
    pub x_ticks: Vec<(f64, String)>,
    /// The ends of the x axis.
    pub x_range: (f64, f64),
    /// The label of the x axis.
    pub x_label: &'static str,
    /// The marks on the y axis, with their texts.
    pub y_ticks: Vec<(f64, String)>,
    /// The ends of the y axis.
    pub y_range: (f64, f64),
    /// Whether the y axis is logarithmic.
    pub y_log: bool,
    /// Returns the text of a point, shown under the pointer.
    pub tip: fn(x: f64, y: f64, name: &str) -> String,
}

const WIDTH: f64 = 880.0;
const HEIGHT: f64 = 260.0;
const LEFT: f64 = 72.0;
const RIGHT: f64 = 16.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 38.0;

impl Chart {
    fn x(&self, x: f64) -> f64 {
        let (low, high) = self.x_range;
        LEFT + share(x, low, high) * (WIDTH - LEFT - RIGHT)
    }

    fn y(&self, y: f64) -> f64 {
        let (low, high) = self.y_range;
        let (y, low, high) = if self.y_log {
            (y.max(low).ln(), low.ln(), high.ln())
        } else {
            (y, low, high)
        };
        HEIGHT - BOTTOM - share(y, low, high) * (HEIGHT - TOP - BOTTOM)
    }

    /// Returns the chart as a `figure` element.
    pub fn render(&self) -> String {
        let mut out = String::new();
        let _ = write!(
            out,
            "<figure id=\"{}\"><figcaption>{}",
            self.id,
            escape(self.title)
        );
        if self.series.len() > 1 {
            for series in &self.series {
                let _ = write!(
                    out,
                    " <span class=\"key c{}\">{}</span>",
                    series.color,
                    escape(series.name)
                );
            }
        }
        let _ = write!(
            out,
            "</figcaption><svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{}\">",
            escape(self.title)
        );
        self.axes(&mut out);
        for series in &self.series {
            self.line(series, &mut out);
        }
        out.push_str("<g class=\"hover\"></g></svg></figure>\n");
        out
    }

    fn axes(&self, out: &mut String) {
        let right = WIDTH - RIGHT;
        let bottom = HEIGHT - BOTTOM;
        for (value, text) in &self.y_ticks {
            let y = self.y(*value);
            let _ = write!(
                out,
                "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
                 <text x=\"{:.1}\" y=\"{:.1}\" class=\"y\">{}</text>",
                LEFT - 8.0,
                y + 4.0,
                escape(text)
            );
        }
        for (value, text) in &self.x_ticks {
            let x = self.x(*value);
            let _ = write!(
                out,
                "<text x=\"{x:.1}\" y=\"{:.1}\" class=\"x\">{}</text>",
                bottom + 16.0,
                escape(text)
            );
        }
        let _ = write!(
            out,
            "<line class=\"axis\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{bottom}\" y2=\"{bottom}\"/>\
             <text x=\"{:.1}\" y=\"{:.1}\" class=\"x label\">{}</text>",
            (LEFT + right) / 2.0,
            HEIGHT - 4.0,
            escape(self.x_label)
        );
    }

    fn line(&self, series: &Series, out: &mut String) {
        let mut path = String::new();
        for (at, (x, y)) in series.points.iter().enumerate() {
            let command = if at == 0 { 'M' } else { 'L' };
            let _ = write!(path, "{command}{:.1} {:.1}", self.x(*x), self.y(*y));
        }
        let _ = write!(out, "<path class=\"line c{}\" d=\"{path}\"/>", series.color);
        // The points as the script shows them: position and text, one after the other.
        let tips: Vec<(f64, f64, String)> = series
            .points
            .iter()
            .map(|(x, y)| {
                (
                    self.x(*x).round(),
                    self.y(*y).round(),
                    (self.tip)(*x, *y, series.name),
                )
            })
            .collect();
        let tips = serde_json::to_string(&tips).unwrap_or_default();
        let _ = write!(
            out,
            "<desc class=\"c{}\">{}</desc>",
            series.color,
            escape(&tips)
        );
    }
}

/// Returns the part of an axis that lies before a value, from 0 to 1.
fn share(value: f64, low: f64, high: f64) -> f64 {
    if high > low {
        ((value - low) / (high - low)).clamp(0.0, 1.0)
    } else {
        0.5
    }
}

/// Returns about five round marks from 0 to at least `most`.
pub fn linear_ticks(most: f64) -> Vec<f64> {
    if most.is_nan() || most <= 0.0 {
        return vec![0.0, 1.0];
    }
    let rough = most / 5.0;
    let power = 10f64.powf(rough.log10().floor());
    let step = [1.0, 2.0, 2.5, 5.0, 10.0]
        .into_iter()
        .map(|factor| factor * power)
        .find(|step| *step >= rough * 0.999_999)
        .unwrap_or(power * 10.0);
    let count = (most / step - 1e-9).ceil() as usize;
    (0..=count).map(|at| at as f64 * step).collect()
}

/// Returns powers of ten around `low..=high`, and also 2 and 5 times each if there are few.
pub fn log_ticks(low: f64, high: f64) -> Vec<f64> {
    let first = low.max(1.0).log10().floor() as i32;
    let last = high.max(10.0).log10().ceil() as i32;
    let factors: &[f64] = if last - first > 3 {
        &[1.0]
    } else {
        &[1.0, 2.0, 5.0]
    };
    let mut ticks: Vec<f64> = (first..=last)
        .flat_map(|power| factors.iter().map(move |factor| factor * 10f64.powi(power)))
        .collect();
    // Keep only one mark below the lowest value and one above the highest.
    while ticks.len() > 2 && ticks[1] <= low {
        ticks.remove(0);
    }
    while ticks.len() > 2 && ticks[ticks.len() - 2] >= high {
        ticks.pop();
    }
    ticks
}

/// Escapes a text for HTML.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_enclose_the_data() {
        assert_eq!(linear_ticks(97_000.0), [0.0, 2e4, 4e4, 6e4, 8e4, 1e5]);
        assert_eq!(linear_ticks(0.0), [0.0, 1.0]);
        assert_eq!(linear_ticks(5.0), [0.0, 1.0, 2.0, 3.0, 4.0, 5.0]);
        assert_eq!(log_ticks(3e6, 4e7), [2e6, 5e6, 1e7, 2e7, 5e7]);
        assert_eq!(log_ticks(90.0, 2e6), [10.0, 100.0, 1e3, 1e4, 1e5, 1e6, 1e7]);
        for most in [0.3, 1.0, 7.7, 123_456.0, 1e9] {
            let ticks = linear_ticks(most);
            assert!(
                *ticks.last().unwrap() >= most && ticks.len() <= 8,
                "{most}: {ticks:?}"
            );
        }
    }
}
