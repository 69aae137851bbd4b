//! The result as JSON, for other programs.

use serde_json::{Map, Value, json};

use super::{KIND_PERCENTILES, Outcome, latency_micros, percentile_name};
use crate::record::encode;

/// Returns the result as one JSON object. Times are in microseconds, rates per second. A latency
/// is null if no request contributes to it.
pub fn render(outcome: &Outcome) -> Value {
    let mut latency: Map<String, Value> = outcome
        .percentiles
        .iter()
        .map(|(percentile, latency)| {
            (
                percentile_name(*percentile),
                json!(latency_micros(*latency)),
            )
        })
        .collect();
    let mean = (outcome.requests > 0).then_some(outcome.mean / 1000.0);
    latency.insert("mean".into(), json!(mean));
    let errors: Map<String, Value> = outcome
        .errors
        .iter()
        .map(|(failure, count)| (failure.clone(), json!(count)))
        .collect();
    let intervals: Vec<Value> = outcome
        .intervals
        .iter()
        .map(|one| {
            json!({
                "at": one.at, "rate": one.rate, "p50": latency_micros(one.p50),
                "p99": latency_micros(one.p99), "max": latency_micros(one.max), "errors": one.errors,
            })
        })
        .collect();
    let extra_figures: Map<String, Value> = outcome
        .extra_figures
        .iter()
        .map(|(name, value)| (name.replace(' ', "_"), json!(value)))
        .collect();
    json!({
        "settings": settings(&outcome.settings),
        "server_version": outcome.server_version,
        "counted": outcome.item_name,
        "extra_figures": extra_figures,
        "started": outcome.started(),
        "seconds": outcome.seconds,
        "good": outcome.good,
        "throughput": outcome.throughput,
        "rate": outcome.rate,
        "requests": outcome.requests,
        "latency_us": latency,
        "histogram_ns": encode(&outcome.histogram),
        "failed": outcome.failed(),
        "errors": errors,
        "unsent": outcome.unsent,
        "intervals": intervals,
        "periods": outcome.periods,
        "kinds": kinds(outcome),
        "load_tool": {
            "utilization": outcome.utilization,
            "was_limit": outcome.tool_was_limit(),
            "warning": outcome.tool_warning(),
        },
    })
}

/// Returns the settings of a load as an object.
pub fn settings(list: &[(&str, String)]) -> Map<String, Value> {
    list.iter()
        .map(|(name, value)| (name.replace([' ', '-'], "_"), json!(value)))
        .collect()
}

/// Returns the figures of each kind of call.
fn kinds(outcome: &Outcome) -> Map<String, Value> {
    outcome
        .kinds
        .iter()
        .map(|kind| {
            let latencies = KIND_PERCENTILES.into_iter().zip(kind.latencies);
            let latencies: Map<String, Value> = latencies
                .map(|(percentile, latency)| {
                    (percentile_name(percentile), json!(latency_micros(latency)))
                })
                .collect();
            let figures = json!({
                "throughput": kind.throughput, "latency_us": latencies,
                "histogram_ns": encode(&kind.histogram), "failed": kind.failed, "unsent": kind.unsent,
            });
            (kind.name.replace(' ', "_"), figures)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use hdrhistogram::Histogram;
    use hdrhistogram::serialization::Deserializer;

    #[test]
    fn hdrhistogram_reads_the_histograms() {
        let outcome = super::super::tests::sample();
        let json = super::render(&outcome);
        for figures in [&json, &json["kinds"]["update"]] {
            let text = figures["histogram_ns"].as_str().unwrap();
            // The cookie of the compressed encoding.
            assert!(text.starts_with("HISTF"), "{text}");
            let bytes = BASE64_STANDARD.decode(text).unwrap();
            let read: Histogram<u64> = Deserializer::new().deserialize(&mut &bytes[..]).unwrap();
            assert_eq!(read, outcome.histogram);
        }
    }

    #[test]
    fn the_json_is_well_formed_and_complete() {
        let text = super::render(&super::super::tests::sample()).to_string();
        let back: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(back["throughput"], 2000.0);
        assert_eq!(back["failed"], 4);
        assert_eq!(back["server_version"], "quoin 1.2.3");
        assert_eq!(back["kinds"]["update"]["latency_us"]["p99"], 2000.0);
        assert_eq!(back["counted"], "requests");
        assert_eq!(back["extra_figures"]["writes"], "17 <of> them");
        assert_eq!(back["errors"]["key \"a\" <not> found"], 1);
        assert_eq!(back["settings"]["target"], "<b>&\"quoin\"");
        assert!(back["latency_us"]["p99.9"].as_f64().unwrap() > 9_900.0);
        assert_eq!(back["intervals"].as_array().unwrap().len(), 50);
        assert_eq!(back["intervals"][0]["max"], 10_000.0);
    }
}
