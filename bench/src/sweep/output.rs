//! The result of a sweep as text, as JSON and as a page.

use serde_json::{Value, json};

use super::curve::Curve;
use super::options::SweepPlan;
use super::step::{COLUMNS, PERCENTILES, Step, table_line};
use crate::report::chart::{Chart, Series, escape, log_ticks};
use crate::report::{self, format_count, html, micros, time};
use crate::run::nanos;

/// Returns the settings that all steps share.
fn settings(plan: &SweepPlan) -> Vec<(&'static str, String)> {
    let mut settings = report::settings(&plan.load);
    settings.retain(|(name, _)| *name != "loop");
    settings
}

fn title(plan: &SweepPlan) -> String {
    let load = &plan.load;
    format!(
        "{} on {}: {} connections, each at most {} in flight",
        load.workload.name(),
        load.target.name(),
        load.connections,
        load.in_flight
    )
}

/// Returns sentences with the highest throughput, and with any limit other than the server.
fn findings(plan: &SweepPlan, curve: &Curve) -> Vec<String> {
    let p99 = time(nanos(plan.p99));
    let mut lines = vec![match curve.best(plan) {
        Some(best) => format!(
            "Highest throughput with a p99 within {p99}: {}/s",
            format_count(best.throughput)
        ),
        None => format!("No step kept up with a p99 within {p99}; lower --rate, or raise --p99."),
    }];
    if let Some(step) = curve.steps.iter().find(|step| step.tool_was_limit) {
        lines.push(format!(
            "The load tool was the limit at {}/s. Raise --threads, on cores that the server does \
             not use or on another machine.",
            format_count(step.rate)
        ));
    }
    if let Some(step) = curve.limiting(plan).filter(|step| step.has_high_steal()) {
        lines.push(format!(
            "Steal time may have been the limit at {}/s: the hypervisor withheld {:.0} % of this \
             machine's CPU time.",
            format_count(step.rate),
            step.steal * 100.0
        ));
    }
    if let Some(failure) = &curve.failure {
        lines.push(format!("The sweep ended early: {failure}"));
    } else if curve.steps.last().is_some_and(Step::kept_up) {
        lines.push("The server still kept up at --max-rate.".into());
    }
    lines
}

/// Returns the result as lines of text.
pub fn table(plan: &SweepPlan, curve: &Curve) -> String {
    let mut lines = vec![title(plan), String::new(), table_line(COLUMNS)];
    lines.extend(curve.steps.iter().map(|step| table_line(step.cells())));
    lines.push(String::new());
    lines.extend(findings(plan, curve));
    lines.join("\n")
}

/// Returns the result as one JSON object.
pub fn json(plan: &SweepPlan, curve: &Curve) -> Value {
    json!({
        "settings": report::json::settings(&settings(plan)),
        "server_version": curve.server_version,
        "steps": Value::from_iter(curve.steps.iter().map(Step::to_json)),
        "p99_limit_us": micros(nanos(plan.p99)),
        "highest_throughput": curve.best(plan).map(|step| step.throughput),
        "findings": findings(plan, curve),
        "failure": curve.failure,
    })
}

/// Returns the result as an HTML page; `started` is in seconds since 1970.
pub fn page(plan: &SweepPlan, curve: &Curve, command: &str, started: u64) -> String {
    let mut page = html::begin(&title(plan), command, started);
    for finding in findings(plan, curve) {
        page += &format!("<p class=\"card\">{}</p>\n", escape(&finding));
    }
    page += &chart(&curve.steps).render();
    page += "<section class=\"tables\"><table style=\"width:100%\"><caption>Steps</caption>";
    let rows = curve.steps.iter().map(Step::cells);
    for cells in std::iter::once(COLUMNS.map(String::from)).chain(rows) {
        page += &format!("<tr><td>{}</td></tr>", cells.join("</td><td>"));
    }
    page += "</table><table><caption>Settings of each step</caption>";
    let server = curve.server_version.clone().map(|it| ("server", it));
    for (name, value) in server.into_iter().chain(settings(plan)) {
        page += &format!("<tr><th>{name}</th><td>{}</td></tr>", escape(&value));
    }
    html::end(page + "</table></section>\n")
}

/// Both axes are logarithmic; x is the logarithm of the rate.
fn chart(steps: &[Step]) -> Chart {
    let series = Vec::from_iter(PERCENTILES.into_iter().enumerate().map(|(at, name)| {
        let point = |step: &Step| (step.rate.ln(), step.latencies[at] as f64);
        let measured = steps.iter().filter(|step| step.latencies[at] > 0);
        Series {
            name,
            color: at as u8 + 1,
            points: measured.map(point).collect(),
        }
    }));
    let rate = |step: Option<&Step>| step.map_or(1.0, |step| step.rate);
    let ticks = log_ticks(rate(steps.first()), rate(steps.last()));
    let (y_ticks, y_range) = html::latency_axis(&series);
    Chart {
        id: "sweep",
        title: "Latency against load",
        series,
        x_ticks: ticks
            .iter()
            .map(|tick| (tick.ln(), html::format_short_count(*tick)))
            .collect(),
        x_range: (ticks[0].ln(), ticks[ticks.len() - 1].ln()),
        x_label: "offered requests per second",
        y_ticks,
        y_range,
        y_log: true,
        tip: |x, y, name| format!("{}/s, {name}: {}", format_count(x.exp()), time(y as u64)),
    }
}
