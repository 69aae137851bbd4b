//! The steps of an undo. They wait in a file, where no compaction reaches them.

use super::past::Past;
use super::report::Report;
use super::step::{Judge, LaterDeletes, Step, Verdict};
use crate::commands::changes::History;
use crate::commands::pages::Difference;
use crate::data::scratch::scratch_error;
use crate::error::CommandError;
use crate::sizes;
use crate::spool::Spool;
use quoin_client::BlockingClient;
use quoin_protocol::api::{
    Compare, CompareTarget, OwnedKeyValue, RangeRequest, RequestOp, TxnRequest,
};

/// No server accepts a larger transaction.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// The steps are written to the file in pieces of about this size.
const WRITE_BYTES: usize = 64 << 10;

/// What an undo will write.
pub struct Plan {
    /// The steps, as [`Step::encode`] writes them.
    pub spool: Spool,
    pub counts: Counts,
    /// Whether the server accepts all steps in one transaction.
    pub is_atomic: bool,
    pub deletes: LaterDeletes,
}

/// The numbers of keys by what becomes of them.
#[derive(Default)]
pub struct Counts {
    restored: u64,
    deleted: u64,
    done: u64,
    pub skipped: u64,
}

impl Plan {
    /// Makes the plan. Prints the first `shown` steps, all skipped keys, and the numbers.
    pub fn make(
        report: &mut Report<'_, '_>,
        history: &History<'_>,
        mut past: Past,
        shown: u64,
    ) -> Result<Plan, CommandError> {
        let newest = past.deletes.read(history)?;
        let mut spool = Spool::new(&std::env::temp_dir()).map_err(scratch_error)?;
        let mut judge = Judge::new(&history.client);
        let mut counts = Counts::default();
        let mut encoded = Vec::new();
        let mut first_steps = Vec::new();
        let mut bytes = 0;
        past.differences(history, newest, |difference, current| {
            let (step, verdict) = decide(&past, &mut judge, difference, current.as_ref())?;
            match verdict {
                Verdict::Done => counts.done += 1,
                Verdict::Skip(why) => {
                    counts.skipped += 1;
                    report.skip(&step, &why)?;
                }
                Verdict::Write => {
                    report.step(&step, counts.restored + counts.deleted < shown)?;
                    counts.restored += u64::from(step.value.is_some());
                    counts.deleted += u64::from(step.value.is_none());
                    step.encode(&mut encoded);
                    if encoded.len() >= WRITE_BYTES {
                        spool.push(&encoded).map_err(scratch_error)?;
                        encoded.clear();
                    }
                    bytes += step.bytes();
                    first_steps.extend((bytes <= REQUEST_BYTES_MAX).then_some(step));
                }
            }
            Ok(())
        })?;
        spool.push(&encoded).map_err(scratch_error)?;
        let Counts {
            restored,
            deleted,
            done,
            skipped,
        } = counts;
        if let more @ 1.. = (restored + deleted).saturating_sub(shown) {
            report.line(format_args!("  and {more} more, which --dry-run shows"))?;
        }
        report.line(format_args!("Keys: {restored} to restore, {deleted} to delete, {skipped} skipped, {done} already as before."))?;
        let is_atomic = restored + deleted == 1
            || bytes <= REQUEST_BYTES_MAX && fits(&history.client, &first_steps)?;
        for (name, count) in [
            ("to_restore", restored),
            ("to_delete", deleted),
            ("skipped", skipped),
            ("as_before", done),
        ] {
            report.fields[name] = count.into();
        }
        report.fields["atomic"] = is_atomic.into();
        Ok(Plan {
            spool,
            counts,
            is_atomic,
            deletes: past.deletes,
        })
    }

    /// Returns the number of steps.
    pub fn steps(&self) -> u64 {
        self.counts.restored + self.counts.deleted
    }
}

fn decide(
    past: &Past,
    judge: &mut Judge<'_>,
    difference: Difference,
    current: Option<&OwnedKeyValue>,
) -> Result<(Step, Verdict), CommandError> {
    let Difference { key, before, after } = difference;
    let (first, last) = past.revisions.clone().into_inner();
    let step = Step {
        key,
        lease: before.as_ref().map_or(0, |pair| pair.lease),
        value: before.map(|pair| pair.value),
        // A version from after the revisions must not match.
        expected: after.as_ref().map_or(0, |pair| pair.mod_revision.min(last)),
    };
    let is_unknown = after
        .as_ref()
        .is_some_and(|pair| (past.before + 1..first).contains(&pair.create_revision));
    let why = match judge.verdict(&step, current)? {
        Verdict::Write if past.deletes.forbid(&step) => LaterDeletes::REASON,
        Verdict::Write if is_unknown => {
            "it was created after the end of --from, so its old value is unknown"
        }
        verdict => return Ok((step, verdict)),
    };
    Ok((step, Verdict::Skip(why.to_owned())))
}

/// Asks whether the server accepts the steps at once, with a transaction of their size that only reads.
fn fits(client: &BlockingClient, steps: &[Step]) -> Result<bool, CommandError> {
    let mut txn = TxnRequest::default();
    for step in steps {
        let value = CompareTarget::Value(step.value.as_deref().unwrap_or_default());
        txn.compare.push(Compare::equal(&step.key, value));
        txn.success.push(RequestOp::Range(RangeRequest {
            count_only: true,
            ..RangeRequest::new(&step.key, b"")
        }));
    }
    match client.txn(txn) {
        Err(error) if sizes::is_too_large(&error) => Ok(false),
        answer => Ok(answer.map(|_| true)?),
    }
}
