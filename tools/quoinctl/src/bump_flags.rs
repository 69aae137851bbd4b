//! The flags with which a restore chooses the first revision of its store.

use crate::go_text::parse_integer;
use clap::{ArgAction, Args};
use quoin_data::data_dir::restore::RestoreOptions;
use std::io::{self, Write};

/// The flags of a restore that concern its revision. Without any of them, the first leader bumps the revision.
#[derive(Debug, Args)]
pub struct BumpFlags {
    /// Bump the revision by exactly this amount, and compact the history, instead of leaving that
    /// to the first leader
    #[arg(long, value_name = "N", value_parser = parse_integer::<i64>)]
    bump_revision: Option<i64>,
    /// Keep the history, and bump the revision only by --bump-revision; safe only if no old client
    /// has seen a write that the new store lacks
    #[arg(long, conflicts_with = "mark_compacted")]
    keep_history: bool,
    /// Compact the history, which is the default; --mark-compacted=false means --keep-history
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
}

impl BumpFlags {
    /// Returns whether the restored store loses its history. A bump of 0 is etcdutl's way to ask for none.
    pub fn compacts(&self) -> bool {
        let by_default = !self.keep_history && self.bump_revision != Some(0);
        self.mark_compacted.unwrap_or(by_default)
    }

    /// Returns `options` with the changes of the revision that these flags ask for.
    pub fn applied_to(&self, options: RestoreOptions) -> RestoreOptions {
        let is_exact = self.bump_revision.is_some();
        RestoreOptions {
            bump_revision: self.bump_revision.unwrap_or(0),
            mark_compacted: self.compacts() && is_exact,
            is_bump_due: self.compacts() && !is_exact,
            ..options
        }
    }
}

/// Says what the first start does with the revision of a store that was restored with these options.
pub fn report_due_bump(options: &RestoreOptions, out: &mut dyn Write) -> io::Result<()> {
    if !options.is_bump_due {
        return Ok(());
    }
    writeln!(
        out,
        "the first leader will bump the revision and compact the history, so that clients read \
         their keys again"
    )
}
