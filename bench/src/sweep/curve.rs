//! Chooses the rates of a sweep, and finds the highest throughput within its p99.

use super::options::SweepPlan;
use super::step::Step;
use crate::run::nanos;

/// The result of a sweep.
#[derive(Debug, Default)]
pub struct Curve {
    /// The steps, ordered by rate.
    pub steps: Vec<Step>,
    /// Why the sweep ended early, if it did.
    pub failure: Option<String>,
    /// The product and the version of the servers, if known.
    pub server_version: Option<String>,
}

impl Curve {
    /// Runs a sweep; `measure` runs one step at a rate.
    pub fn trace(plan: &SweepPlan, measure: impl FnMut(f64) -> Result<Step, String>) -> Curve {
        let mut curve = Curve::default();
        curve.failure = curve.add_steps(plan, measure).err();
        curve
    }

    fn add_steps(
        &mut self,
        plan: &SweepPlan,
        mut measure: impl FnMut(f64) -> Result<Step, String>,
    ) -> Result<(), String> {
        let mut rate = plan.first_rate;
        loop {
            let mut step = measure(rate)?;
            // One stall at the end of a step must not end the sweep.
            if !step.kept_up() {
                step = measure(rate)?;
            }
            let is_last = !step.kept_up() || rate >= plan.max_rate;
            self.steps.push(step);
            if is_last {
                break;
            }
            rate = (rate * plan.factor).min(plan.max_rate);
        }
        for _ in 0..plan.refine {
            let (Some(best), Some(next)) = (self.best(plan), self.limiting(plan)) else {
                break;
            };
            let step = measure(best.rate.midpoint(next.rate))?;
            self.steps.push(step);
            self.steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        }
        Ok(())
    }

    /// Returns the highest step that kept up within the plan's p99.
    pub fn best(&self, plan: &SweepPlan) -> Option<&Step> {
        let is_within = |step: &&Step| step.kept_up() && step.latencies[1] <= nanos(plan.p99);
        self.steps.iter().rfind(is_within)
    }

    /// Returns the step above the best one, or the first if there is no best one.
    pub fn limiting(&self, plan: &SweepPlan) -> Option<&Step> {
        let best = self.best(plan).map_or(0.0, |step| step.rate);
        self.steps.iter().find(|step| step.rate > best)
    }
}
