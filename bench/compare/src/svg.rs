//! The frame, the style and the elements that the charts of a comparison share.

use std::fmt::Write as _;

use super::load::Side;

/// The width of every chart.
pub const WIDTH: f64 = 880.0;
/// The height of a panel with curves.
pub const PANEL: f64 = 240.0;

/// The colors of curves; they suit both backgrounds.
pub const SIDE_COLORS: [(Side, &str); 3] = [
    (Side::Quoin, "#218bff"),
    (Side::Release, "#8c959f"),
    (Side::Etcd, "#e16f24"),
];

/// The chart has its own background, because a page's theme may differ from the system's.
const STYLE: &str = "\
text{font-family:system-ui,sans-serif;font-size:13px;fill:#1f2328}
.title{font-size:15px;font-weight:600}.ratio{font-weight:600}
.end{text-anchor:end}.middle{text-anchor:middle}
.dim{fill:#59636e}.back{fill:#fff}.better{fill:#54aeff}.worse{fill:#fb8f44}
.grid{stroke:#d1d9e0}.ink{stroke:#1f2328}
@media(prefers-color-scheme:dark){
text{fill:#f0f6fc}
.dim{fill:#9198a1}.back{fill:#0d1117}.better{fill:#1f6feb}.worse{fill:#bd561d}
.grid{stroke:#3d444d}.ink{stroke:#f0f6fc}
}";

/// Returns the beginning of a chart.
pub fn begin(title: &str, height: f64) -> String {
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">\n<title>{title}</title>\n\
         <style>\n{STYLE}\n</style>\n\
         <rect class=\"back\" width=\"100%\" height=\"100%\" rx=\"6\"/>\n"
    );
    text(&mut svg, "title", 16.0, 26.0, title);
    svg
}

/// Appends a text whose baseline is at `y`.
pub fn text(svg: &mut String, class: &str, x: f64, y: f64, content: &str) {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    let _ = writeln!(
        svg,
        r#"<text class="{class}" x="{x}" y="{y}">{content}</text>"#
    );
}

/// Appends a straight line.
pub fn line(svg: &mut String, class: &str, x1: f64, y1: f64, x2: f64, y2: f64) {
    let _ = writeln!(svg, r#"<path class="{class}" d="M{x1} {y1}L{x2} {y2}"/>"#);
}
