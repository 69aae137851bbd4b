//! Estimates how far chance moves the ratio of two sides, from the ratios of their rounds.

use quoin_bench::spread::{Spread, spread};

/// The 99 % quantiles of Student's t-distribution, from one degree of freedom on. The last also serves for more.
const T_QUANTILES: [f64; 10] = [
    31.821, 6.965, 4.541, 3.747, 3.365, 3.143, 2.998, 2.896, 2.821, 2.764,
];

/// Chance puts this many ratios all below the true one in less than 1 % of the runs.
const SIGN_TEST_ROUNDS: usize = 7;

/// Returns the factor by which the true ratio may exceed the median one, with a confidence of about 99 %. Returns
/// `None` for fewer than two ratios.
pub fn of(ratios: impl Iterator<Item = f64>) -> Option<f64> {
    let logs = Vec::from_iter(ratios.map(f64::ln));
    let quantile = T_QUANTILES[logs.len().checked_sub(2)?.min(T_QUANTILES.len() - 1)];
    let count = logs.len() as f64;
    let mean = logs.iter().sum::<f64>() / count;
    let variance = logs.iter().map(|log| (log - mean).powi(2)).sum::<f64>() / (count - 1.0);
    // The t-distribution bounds the mean. The median strays further.
    let mut upper_bound = mean + quantile * (variance / count).sqrt();
    let Spread { median, max, .. } = spread(logs.iter().copied())?;
    // One very bad round must not excuse the others.
    if logs.len() >= SIGN_TEST_ROUNDS {
        upper_bound = upper_bound.min(max);
    }
    let noise = (upper_bound - median).exp();
    noise.is_finite().then_some(noise.max(1.0))
}
