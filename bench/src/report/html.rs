//! The result as a self-contained HTML page: it needs no network and no other file.

use std::fmt::Write as _;

use super::chart::{Chart, Series, escape, linear_ticks, log_ticks};
use super::{KIND_PERCENTILES, Outcome, digits, format_count, latency_text, percentile_name, time};
use crate::record::Interval;

/// Returns the result of a command as an HTML page.
pub fn render(outcome: &Outcome, command: &str) -> String {
    let workload = outcome.setting("workload");
    let target = outcome.setting("target");
    let title = format!("{workload} on {target}");
    let mut page = begin(&title, command, outcome.started());
    if let Some(warning) = outcome.tool_warning() {
        let _ = writeln!(page, "<p class=\"card warning\">{}</p>", escape(&warning));
    }
    cards(outcome, &mut page);
    page.push_str(&throughput(outcome).render());
    page.push_str(&latencies(outcome).render());
    page.push_str(&percentiles(outcome).render());
    if !outcome.kinds.is_empty() {
        let p99 = latency_of_kinds(outcome, "kinds", "p99 by kind of call", |one| one.p99);
        let max = latency_of_kinds(outcome, "kinds-max", "max by kind of call", |one| one.max);
        page.push_str(&(p99.render() + &max.render()));
        kinds_table(outcome, &mut page);
    }
    tables(outcome, &mut page);
    end(page)
}

/// Returns the beginning of a page; `started` is in seconds since 1970.
pub fn begin(title: &str, command: &str, started: u64) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n</head>\n<body>\n\
         <header><h1>{title}</h1><p><code>{command}</code></p><p>{date} UTC</p></header>\n",
        title = escape(title),
        command = escape(command),
        date = date(started),
    )
}

/// Completes a page.
pub fn end(mut page: String) -> String {
    let _ = write!(
        page,
        "<div id=\"tip\" hidden></div>\n<script>{SCRIPT}</script>\n"
    );
    page.push_str("</body>\n</html>\n");
    page
}

fn cards(outcome: &Outcome, page: &mut String) {
    page.push_str("<section class=\"cards\">");
    let mut card = |name: &str, value: String, class: &str| {
        let _ = write!(
            page,
            "<div class=\"card {class}\"><b>{}</b><span>{name}</span></div>",
            escape(&value)
        );
    };
    let rate = format!("{}/s", outcome.item_name);
    card(&rate, format_count(outcome.throughput), "");
    for (percentile, name) in [
        (50.0, "median"),
        (99.0, "p99"),
        (99.9, "p99.9"),
        (100.0, "max"),
    ] {
        card(name, latency_text(outcome.percentile(percentile)), "");
    }
    let class = if outcome.failed() > 0 { "bad" } else { "" };
    card("failed", format_count(outcome.failed() as f64), class);
    page.push_str("</section>\n");
}

fn seconds_axis(outcome: &Outcome) -> (Vec<(f64, String)>, (f64, f64)) {
    let last = outcome.intervals.last().map_or(1.0, |interval| interval.at);
    let mut ticks = linear_ticks(last.max(0.001));
    ticks.retain(|tick| *tick <= last);
    let texts = ticks
        .iter()
        .map(|tick| (*tick, format!("{} s", trim_zeros(*tick))))
        .collect();
    (texts, (0.0, last))
}

fn throughput(outcome: &Outcome) -> Chart {
    let points: Vec<(f64, f64)> = outcome
        .intervals
        .iter()
        .map(|one| (one.at, one.rate))
        .collect();
    let most = points.iter().map(|point| point.1).fold(0.0, f64::max);
    let ticks = linear_ticks(most);
    let (x_ticks, x_range) = seconds_axis(outcome);
    Chart {
        id: "throughput",
        title: "Throughput per second",
        series: vec![Series {
            name: "throughput",
            color: 1,
            points,
        }],
        x_ticks,
        x_range,
        x_label: "time",
        y_range: (0.0, ticks.last().copied().unwrap_or(1.0)),
        y_ticks: ticks
            .into_iter()
            .map(|tick| (tick, format_short_count(tick)))
            .collect(),
        y_log: false,
        tip: |x, y, _| format!("{x:.1} s: {}/s", format_count(y)),
    }
}

/// Returns the points of a latency. An interval without a response has none, so the line skips it.
fn points(intervals: &[Interval], latency: fn(&Interval) -> u64) -> Vec<(f64, f64)> {
    intervals
        .iter()
        .filter(|one| latency(one) > 0)
        .map(|one| (one.at, latency(one) as f64))
        .collect()
}

fn latencies(outcome: &Outcome) -> Chart {
    let line = |name, color, latency: fn(&Interval) -> u64| Series {
        name,
        color,
        points: points(&outcome.intervals, latency),
    };
    let series = vec![
        line("max", 3, |one| one.max),
        line("p99", 2, |one| one.p99),
        line("median", 1, |one| one.p50),
    ];
    latency_over_time(outcome, "latency", "Latency over time", series)
}

/// A latency of each kind of call.
fn latency_of_kinds(
    outcome: &Outcome,
    id: &'static str,
    title: &'static str,
    latency: fn(&Interval) -> u64,
) -> Chart {
    let series = (1..).zip(&outcome.kinds).map(|(color, kind)| Series {
        name: kind.name,
        color,
        points: points(&kind.intervals, latency),
    });
    latency_over_time(outcome, id, title, series.collect())
}

fn latency_over_time(
    outcome: &Outcome,
    id: &'static str,
    title: &'static str,
    series: Vec<Series>,
) -> Chart {
    let (x_ticks, x_range) = seconds_axis(outcome);
    let (y_ticks, y_range) = latency_axis(&series);
    Chart {
        id,
        title,
        series,
        x_ticks,
        x_range,
        x_label: "time",
        y_ticks,
        y_range,
        y_log: true,
        tip: |x, y, name| format!("{x:.1} s, {name}: {}", time(y as u64)),
    }
}

fn kinds_table(outcome: &Outcome, page: &mut String) {
    page.push_str("<section class=\"tables\"><table><caption>By kind of call</caption><tr><th></th><td>per second</td>");
    for percentile in KIND_PERCENTILES {
        let _ = write!(page, "<td>{}</td>", percentile_name(percentile));
    }
    page.push_str("<td>failed</td><td>not sent</td></tr>");
    for kind in &outcome.kinds {
        let _ = write!(
            page,
            "<tr><th>{}</th><td>{}</td>",
            escape(kind.name),
            digits(kind.throughput)
        );
        for latency in kind.latencies {
            let _ = write!(page, "<td>{}</td>", latency_text(latency));
        }
        let _ = write!(
            page,
            "<td>{}</td><td>{}</td></tr>",
            kind.failed, kind.unsent
        );
    }
    page.push_str("</table></section>\n");
}

/// Returns the marks and the ends of a logarithmic axis for latencies in nanoseconds.
pub fn latency_axis(series: &[Series]) -> (Vec<(f64, String)>, (f64, f64)) {
    let values = || {
        series
            .iter()
            .flat_map(|one| &one.points)
            .map(|point| point.1)
    };
    let low = values().fold(f64::INFINITY, f64::min);
    let high = values().fold(0.0, f64::max);
    let low = if low.is_finite() {
        low.max(100.0)
    } else {
        1000.0
    };
    let ticks = log_ticks(low, high.max(low * 2.0));
    let range = (ticks[0], ticks[ticks.len() - 1]);
    let texts = ticks
        .iter()
        .map(|tick| {
            (
                *tick,
                time(*tick as u64).replace(".00", "").replace(".0 ", " "),
            )
        })
        .collect();
    (texts, range)
}

/// Returns the position of a percentile on the axis, where each additional nine has the same
/// distance.
fn nines(percentile: f64) -> f64 {
    -(1.0 - percentile / 100.0).max(1e-7).log10()
}

fn percentiles(outcome: &Outcome) -> Chart {
    // With n requests, percentiles with more than log10(n) nines equal the maximum.
    let most = (outcome.requests.max(10) as f64).log10();
    let points: Vec<(f64, f64)> = outcome
        .histogram
        .iter_quantiles(4)
        .map(|step| (step.percentile(), step.value_iterated_to()))
        .filter(|(percentile, _)| *percentile < 100.0)
        .map(|(percentile, latency)| (nines(percentile).min(most), latency as f64))
        .chain([(most, outcome.percentile(100.0) as f64)])
        .filter(|(_, latency)| *latency > 0.0)
        .collect();
    let series = vec![Series {
        name: "latency",
        color: 1,
        points,
    }];
    let (y_ticks, y_range) = latency_axis(&series);
    let marks = [0.0, 50.0, 90.0, 99.0, 99.9, 99.99, 99.999, 99.9999];
    let x_ticks = marks
        .into_iter()
        .filter(|mark| nines(*mark) <= most)
        .map(|mark| (nines(mark), format!("{mark} %")))
        .collect();
    Chart {
        id: "percentiles",
        title: "Latency by percentile",
        series,
        x_ticks,
        x_range: (0.0, most),
        x_label: "percentile",
        y_ticks,
        y_range,
        y_log: true,
        tip: |x, y, _| {
            let share = 100.0 - 100.0 * 10f64.powf(-x);
            format!("{share:.4} %: {}", time(y as u64))
        },
    }
}

fn tables(outcome: &Outcome, page: &mut String) {
    page.push_str("<section class=\"tables\"><table><caption>Latency</caption>");
    let row = |page: &mut String, name: &str, value: &str| {
        let _ = write!(
            page,
            "<tr><th>{}</th><td>{}</td></tr>",
            escape(name),
            escape(value)
        );
    };
    for (percentile, latency) in &outcome.percentiles {
        row(page, &percentile_name(*percentile), &latency_text(*latency));
    }
    row(page, "mean", &latency_text(outcome.mean as u64));
    page.push_str("</table><table><caption>Counts</caption>");
    row(page, outcome.item_name, &format_count(outcome.good as f64));
    row(page, "measured", &format!("{:.1} s", outcome.seconds));
    if outcome.rate.is_some() {
        row(
            page,
            "due but not sent",
            &format_count(outcome.unsent as f64),
        );
    }
    row(page, "failed", &format_count(outcome.failed() as f64));
    for (failure, count) in &outcome.errors {
        row(page, failure, &format_count(*count as f64));
    }
    for (name, value) in &outcome.extra_figures {
        row(page, name, value);
    }
    page.push_str("</table><table><caption>Settings</caption>");
    if let Some(version) = &outcome.server_version {
        row(page, "server", version);
    }
    for (name, value) in &outcome.settings {
        row(page, name, value);
    }
    page.push_str("</table></section>\n");
}

/// Formats a count for an axis, such as "20 k".
pub fn format_short_count(value: f64) -> String {
    match value {
        1e6.. => format!("{} M", trim_zeros(value / 1e6)),
        1e3.. => format!("{} k", trim_zeros(value / 1e3)),
        _ => trim_zeros(value),
    }
}

/// Formats a number without unnecessary zeros.
fn trim_zeros(value: f64) -> String {
    if value.fract().abs() < 1e-9 {
        format!("{value:.0}")
    } else {
        digits(value)
    }
}

/// Formats seconds since 1970 as year-month-day hour:minute.
fn date(seconds: u64) -> String {
    jiff::Timestamp::from_second(seconds as i64).map_or_else(
        |_| seconds.to_string(),
        |time| time.strftime("%Y-%m-%d %H:%M").to_string(),
    )
}

const STYLE: &str = "
:root{--bg:#fbfbfa;--fg:#1d2226;--soft:#667079;--line:#dfe2e4;--card:#fff;--c1:#2463b4;--c2:#c2571a;--c3:#2c8a4b;--c4:#8a4fbf;--c5:#b08900;--c6:#0f8b8d;--c7:#c2407a;--c8:#6b6f76;--c9:#8d5a2b;--bad:#b3261e}
@media (prefers-color-scheme:dark){:root{--bg:#15181b;--fg:#e6e9eb;--soft:#98a2aa;--line:#30363b;--card:#1d2125;--c1:#6ea8f0;--c2:#f0995c;--c3:#7fce97;--c4:#c39bea;--c5:#e2c044;--c6:#5cc9cb;--c7:#f08fb5;--c8:#a9aeb5;--c9:#cfa06f;--bad:#ff8a80}}
*{box-sizing:border-box}
body{margin:0 auto;max-width:940px;padding:28px 24px 48px;background:var(--bg);color:var(--fg);font:15px/1.45 system-ui,sans-serif}
h1{font-size:24px;margin:0}header{margin-bottom:20px}header p{margin:2px 0;color:var(--soft)}
code{font-size:13px;overflow-wrap:anywhere}
.cards{display:grid;grid-template-columns:repeat(auto-fit,minmax(130px,1fr));gap:10px;margin-bottom:26px}
.card{background:var(--card);border:1px solid var(--line);border-radius:8px;padding:12px 14px}
.card b{display:block;font-size:21px;font-weight:600;font-variant-numeric:tabular-nums;white-space:nowrap}
.card span{color:var(--soft);font-size:13px}.card.bad b{color:var(--bad)}
.card.warning{border-color:var(--bad);white-space:pre-line}
figure{margin:0 0 24px}figcaption{font-weight:600;margin-bottom:4px}
svg{display:block;width:100%;height:auto}
svg text{fill:var(--soft);font-size:12px;font-variant-numeric:tabular-nums}
svg .y{text-anchor:end}svg .x{text-anchor:middle}
.grid{stroke:var(--line)}.axis{stroke:var(--soft)}
.line{fill:none;stroke-width:1.8;stroke-linejoin:round}
.line.c1{stroke:var(--c1)}.line.c2{stroke:var(--c2)}
.hover line{stroke:var(--soft);stroke-dasharray:3 3}
.hover .c1{fill:var(--c1)}.hover .c2{fill:var(--c2)}
.key{font-weight:400;font-size:13px;margin-left:12px;color:var(--soft)}
.key::before{content:'';display:inline-block;width:14px;height:3px;margin-right:5px;vertical-align:middle;background:var(--c1)}
.key.c2::before{background:var(--c2)}
.line.c3,.hover .c3{stroke:var(--c3)}.hover .c3{fill:var(--c3)}.key.c3::before{background:var(--c3)}
.line.c4,.hover .c4{stroke:var(--c4)}.hover .c4{fill:var(--c4)}.key.c4::before{background:var(--c4)}
.line.c5,.hover .c5{stroke:var(--c5)}.hover .c5{fill:var(--c5)}.key.c5::before{background:var(--c5)}
.line.c6,.hover .c6{stroke:var(--c6)}.hover .c6{fill:var(--c6)}.key.c6::before{background:var(--c6)}
.line.c7,.hover .c7{stroke:var(--c7)}.hover .c7{fill:var(--c7)}.key.c7::before{background:var(--c7)}
.line.c8,.hover .c8{stroke:var(--c8)}.hover .c8{fill:var(--c8)}.key.c8::before{background:var(--c8)}
.line.c9,.hover .c9{stroke:var(--c9)}.hover .c9{fill:var(--c9)}.key.c9::before{background:var(--c9)}
.tables{display:flex;flex-wrap:wrap;gap:36px;align-items:flex-start}
table{border-collapse:collapse;font-size:14px}caption{text-align:left;font-weight:600;padding-bottom:4px}
th{text-align:left;font-weight:400;color:var(--soft);padding:3px 18px 3px 0}
td{text-align:right;font-variant-numeric:tabular-nums}tr{border-top:1px solid var(--line)}
#tip{position:fixed;pointer-events:none;background:var(--card);border:1px solid var(--line);border-radius:6px;padding:5px 9px;font-size:13px;white-space:pre;box-shadow:0 2px 8px #0003}
";

/// Shows the nearest point of each line under the pointer.
const SCRIPT: &str = "
const tip=document.getElementById('tip');
for(const svg of document.querySelectorAll('figure svg')){
 const lines=[...svg.querySelectorAll('desc')].map(d=>({c:d.getAttribute('class'),p:JSON.parse(d.textContent)}));
 const hover=svg.querySelector('.hover');
 svg.addEventListener('pointermove',e=>{
  const box=svg.getBoundingClientRect(),x=(e.clientX-box.left)*880/box.width;
  let text=[],marks='';
  for(const l of lines){
   if(!l.p.length)continue;
   const n=l.p.reduce((a,b)=>Math.abs(b[0]-x)<Math.abs(a[0]-x)?b:a);
   if(!marks)marks+=`<line x1='${n[0]}' x2='${n[0]}' y1='12' y2='222'/>`;
   marks+=`<circle class='${l.c}' cx='${n[0]}' cy='${n[1]}' r='4'/>`;text.push(n[2]);
  }
  hover.innerHTML=marks;tip.textContent=text.join('\\n');tip.hidden=!text.length;
  const left=e.clientX+14+tip.offsetWidth>innerWidth?e.clientX-14-tip.offsetWidth:e.clientX+14;
  tip.style.left=left+'px';tip.style.top=(e.clientY+14)+'px';
 });
 svg.addEventListener('pointerleave',()=>{hover.innerHTML='';tip.hidden=true;});
}
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_needs_nothing_else() {
        let page = render(&super::super::tests::sample(), "quoin-bench put");
        for outside in [
            "http:", "https:", "src=", "href=", "@import", "url(", "fetch(", "//",
        ] {
            assert!(!page.contains(outside), "the page refers to {outside}");
        }
        assert_eq!(page.matches("<svg").count(), 5);
        for tag in [
            "html", "head", "body", "figure", "svg", "table", "section", "style", "script",
        ] {
            assert_eq!(
                page.matches(&format!("</{tag}>")).count(),
                page.matches(&format!("<{tag}>")).count()
                    + page.matches(&format!("<{tag} ")).count(),
                "unbalanced {tag}"
            );
        }
        assert!(page.contains("&lt;b&gt;&amp;&quot;quoin&quot;") && !page.contains("<b>&\"quoin"));
    }

    #[test]
    fn a_run_without_any_response_still_has_a_page() {
        let mut empty = super::super::tests::sample();
        (empty.intervals, empty.requests) = (Vec::new(), 0);
        empty.histogram.reset();
        empty
            .percentiles
            .iter_mut()
            .for_each(|(_, latency)| *latency = 0);
        let page = render(&empty, "quoin-bench put");
        assert!(!page.contains("NaN") && !page.contains("inf"));
    }

    #[test]
    fn dates() {
        assert_eq!(date(0), "1970-01-01 00:00");
        assert_eq!(date(1_709_210_096), "2024-02-29 12:34");
        assert_eq!(date(1_735_689_599), "2024-12-31 23:59");
    }
}
