//! `recover`: compares the survivors of a cluster, and says how it can serve again. Changes nothing.

mod advice;
mod survey;

use crate::context::Context;
use crate::error::{CommandError, exit, exit_code};
use crate::output::Verdict;

/// Prints the state of each member, and what to do.
pub fn recover(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (survivors, failures) = survey::survey(context)?;
    let recovery = advice::advise(survivors, failures);
    context.output.print(&recovery)?;
    match recovery.verdict {
        Verdict::DifferentClusters | Verdict::NoSurvivor => Err(exit(exit_code::ERROR, "")),
        Verdict::Serves | Verdict::MajorityAnswers | Verdict::MajorityLost => Ok(()),
    }
}
