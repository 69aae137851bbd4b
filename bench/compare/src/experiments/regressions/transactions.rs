//! Transactions whose conditions decompress values.

use quoin_protocol::api::CompareResult;

use super::usage;
use crate::experiments::cliffs::fixture::Fixture;
use crate::experiments::cliffs::keys;
use crate::figure::{Figure, Sample};
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::grpc::{Condition, Request, response};
use quoin_bench::options::Target;

const VALUES: usize = 20;
const VALUE_BYTES: usize = 1_400_000;
const TRANSACTIONS: u32 = 20;

/// Compares long values with one byte, and another key with a long operand.
pub fn compare_long_values(setup: &Setup) -> Result<Sample, String> {
    let fixture = Fixture::start(setup, Target::Quoin)?;
    let value = Content::Objects.bytes(VALUE_BYTES, 1);
    fixture.prepare_all(4, keys::puts(0..VALUES, &value))?;
    fixture.prepare(&Request::put(keys::OTHER, b"short", 0))?;
    let greater = |key, range_end, operand| Condition::Values {
        key,
        range_end,
        result: CompareResult::Greater,
        operand,
    };
    let long = vec![0; VALUE_BYTES];
    let request = Request::put(b"/conditional", b"", 0).only_if(&[
        greater(keys::PREFIX, keys::END, &[0]),
        greater(keys::OTHER, b"", &[0]),
        greater(keys::OTHER, b"", &long),
    ]);
    let cpu_time = usage::cpu_time_of(&fixture.server, || {
        for _ in 0..TRANSACTIONS {
            if !response::has_succeeded(&fixture.prepare(&request)?)? {
                return Err("a transaction failed although all conditions are true".into());
            }
        }
        Ok(())
    })?;
    let load = format!(
        "a transaction with a short operand for {VALUES} long values, and a long one for another"
    );
    Ok(Sample::of(load).with(Figure::CpuTime, cpu_time / f64::from(TRANSACTIONS)))
}
