//! The load `add`: all clients add 1 to one new key, whose value must then be the number of acknowledged adds.

use crate::driver::client_failure;
use crate::driver::tasks::within;
use crate::grpc::{self, response};
use crate::options::{Options, PaceArgs, SharedArgs, Target, Workload};
use crate::record::Failure;
use crate::redis_connection::RedisConnection;
use crate::report::{Outcome, format_count};
use crate::workload::decimal;

/// The flags of `add`.
#[derive(Debug, clap::Args)]
pub struct AddArgs {
    #[command(flatten)]
    pace: PaceArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

impl AddArgs {
    /// Returns the options for [`run`], and checks that they fit together.
    pub fn options(&self) -> Result<Options, String> {
        let options = self.pace.applied_to(Options::of_shared(&self.shared)?);
        options.check_threads()?;
        Ok(options)
    }
}

/// The settings of other loads that mean nothing for a counter.
const UNUSED_SETTINGS: [&str; 6] = [
    "keys",
    "distribution",
    "key size",
    "value size",
    "values",
    "consistency",
];

/// Runs adds instead of the workload of `options`.
///
/// An error means that nothing could be measured; a wrong sum is part of the outcome, like a failed request.
pub fn run(options: &Options) -> Result<Outcome, String> {
    let prefix = options.new_run_prefix();
    let key = format!("{prefix}0");
    let mut outcome = crate::run::run(&Options {
        workload: Workload::Add,
        keys: 1,
        key_size: key.len(),
        prefix,
        ..options.clone()
    })?;
    outcome.item_name = "adds";
    outcome
        .settings
        .retain(|(name, _)| !UNUSED_SETTINGS.contains(name));
    let failure = match read(options, key.as_bytes()) {
        Ok(sum) => {
            outcome
                .extra_figures
                .push(("sum", format_count(sum as f64)));
            check(sum, outcome.good + outcome.unmeasured, outcome.failed()).err()
        }
        Err(why) => Some(format!("the sum could not be read: {why}")),
    };
    outcome.errors.extend(failure.map(|failure| (failure, 1)));
    Ok(outcome)
}

/// Checks the final value. An add that has failed may have taken effect.
fn check(sum: u64, acknowledged: u64, failed: u64) -> Result<(), String> {
    if (acknowledged..=acknowledged + failed).contains(&sum) {
        return Ok(());
    }
    Err(format!(
        "the sum is {sum}, but {acknowledged} adds were acknowledged and {failed} have failed"
    ))
}

fn read(options: &Options, key: &[u8]) -> Result<u64, Failure> {
    let (runtime, server) = (grpc::runtime()?, options.endpoints[0]);
    let limit = options.silence_max();
    let value = match options.target {
        Target::Quoin => runtime.block_on(async {
            let client = options.client(server).with_deadline(limit);
            let response = client.get(key).await.map_err(client_failure)?;
            Ok::<_, Failure>(response.body.map(|kv| kv.value))
        }),
        Target::Etcd => {
            let client = grpc::Client::open(&runtime, &options.dialer, server)?;
            runtime.block_on(within(limit, async {
                let message = client.call(&grpc::Request::get(key)).await?;
                let found = response::Range::decode(&message)?.kvs.pop();
                Ok(found.map(|kv| kv.value.to_vec()))
            }))
        }
        Target::Redis => runtime.block_on(within(limit, async {
            let mut connection = RedisConnection::open(&options.dialer, server).await?;
            connection.call(&[b"GET", key]).await
        })),
    }?;
    Ok(decimal(value.as_deref())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::parse_line;

    #[test]
    fn only_failed_adds_excuse_a_difference() {
        assert_eq!(check(10, 10, 0), Ok(()));
        assert_eq!(check(12, 10, 2), Ok(()));
        for (sum, failed) in [(9, 0), (11, 0), (9, 2), (13, 2)] {
            let error = check(sum, 10, failed).unwrap_err();
            assert!(error.contains(&format!("the sum is {sum}")), "{error}");
        }
    }

    #[test]
    fn flags_that_cannot_be_honoured_are_refused() {
        for (line, reason) in [
            ("--threads 3 --connections 2", "more than the 2 connections"),
            ("--sessions --target etcd", "--sessions"),
            ("--target redis --user a:b", "--user"),
            (
                "--target redis --endpoints 127.0.0.1:1,127.0.0.1:2",
                "only one",
            ),
            ("--value-size 8", "unexpected argument"),
        ] {
            let options = parse_line::<AddArgs>(line).and_then(|args| args.options());
            let error = options.unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
