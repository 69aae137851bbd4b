//! Tests of sweeps on a model of a server.

use super::*;

fn plan(line: &str) -> Result<SweepPlan, String> {
    SweepPlan::from_args(&crate::values::parse_line(line)?)
}

/// A server that takes 10 000 requests a second, with 1 ms of latency for each thousand.
fn model(rate: f64) -> Step {
    Step {
        rate,
        throughput: rate.min(10_000.0),
        latencies: [rate as u64 * 1000; 3],
        ..Step::default()
    }
}

#[test]
fn the_rate_rises_until_the_server_falls_behind_and_is_then_bisected() {
    for (line, rates, best) in [
        (
            "--p99 1s",
            &[1e3, 2e3, 4e3, 8e3, 10e3, 12e3, 16e3][..],
            Some(10e3),
        ),
        (
            "--p99 3ms --refine 1",
            &[1e3, 2e3, 3e3, 4e3, 8e3, 16e3],
            Some(3e3),
        ),
        ("--factor 3 --max-rate 5000", &[1e3, 3e3, 5e3], Some(5e3)),
        ("--rate 20000", &[20e3], None),
    ] {
        let plan = plan(line).unwrap();
        let curve = Curve::trace(&plan, |rate| Ok(model(rate)));
        assert_eq!(Vec::from_iter(curve.steps.iter().map(|it| it.rate)), rates);
        assert_eq!(curve.best(&plan).map(|it| it.throughput), best, "{line}");
    }
}

#[test]
fn a_stall_is_retried_and_a_failure_keeps_the_earlier_steps() {
    let stalled = Step {
        throughput: 1.0,
        ..model(1e3)
    };
    let mut results = [Ok(stalled), Ok(model(1e3)), Err("gone".into())].into_iter();
    let curve = Curve::trace(&plan("").unwrap(), |_| results.next().unwrap());
    assert_eq!(curve.steps, [model(1e3)]);
    assert_eq!(curve.failure.as_deref(), Some("gone"));
}

#[test]
fn every_output_names_a_limit_other_than_the_server() {
    let plan = plan("").unwrap();
    for (tool_was_limit, steal) in [(false, 0.0), (true, 0.0), (false, 0.2)] {
        let curve = Curve::trace(&plan, |rate| {
            Ok(Step {
                steal,
                tool_was_limit,
                ..model(rate)
            })
        });
        for text in [
            output::table(&plan, &curve),
            output::json(&plan, &curve).to_string(),
            output::page(&plan, &curve, "", 0),
        ] {
            assert!(text.contains("p99.9") && text.contains("10.0 ms: 10 000/s"));
            assert_eq!(text.contains("Raise --threads"), tool_was_limit);
            assert_eq!(text.contains("Steal time"), steal > 0.0);
        }
    }
    assert!(!output::page(&plan, &Curve::default(), "", 0).contains("NaN"));
}

#[test]
fn flags_that_cannot_apply_are_refused() {
    for line in [
        "--total 5",
        "--max-rate 10",
        "--factor 1",
        "--rate 1",
        "--rw-ratio 2",
        "--range-keys 2",
        "--leases 2",
        "--ttl 2",
        "--consistency s",
    ] {
        let (flag, _) = line.split_once(' ').unwrap();
        assert!(plan(line).unwrap_err().contains(flag), "{line}");
    }
}
