//! Finds the keys as they were before and after some revisions: in the server, a backup or an archive.

use super::source::Source;
use super::step::LaterDeletes;
use crate::commands::changes::History;
use crate::commands::kv::Interval;
use crate::commands::pages::{Difference, Pairs};
use crate::data::scratch::{Scratch, scratch_error};
use crate::error::{CommandError, refusal};
use crate::go_text::quote;
use quoin_protocol::api::OwnedKeyValue;
use quoin_storage::tree;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The keys of up to this many changes are read one by one, instead of the whole interval.
const FEW_CHANGES: usize = 256;
/// The bytes that are read from a copy at a time.
const PAGE_BYTES: usize = 1 << 20;

const USE_FROM: &str = "name a backup or an archive from before the change with --from";

/// Returns the revision of a key's last change, or the revisions among which it lies.
pub fn last_change(
    history: &History<'_>,
    newest: i64,
    source: Option<&Source<'_>>,
) -> Result<RangeInclusive<i64>, CommandError> {
    if let Some(pair) = history
        .client
        .range(history.keys.request())?
        .body
        .kvs
        .first()
    {
        return Ok(pair.mod_revision..=pair.mod_revision);
    }
    let mut found = None;
    let begins = history.read(1..=newest, true, &mut |event| {
        found = Some(event.revision.main..=event.revision.main);
        true
    })?;
    let mut known_from = begins;
    for part in source.map(Source::parts).unwrap_or_default() {
        if found.is_some() {
            break;
        }
        // A key that exists at the end of a part was deleted between that and the next compaction.
        let (compacted, ends) = part.revisions()?.into_inner();
        let unknown = ends + 1..=known_from - 1;
        part.changes(history.keys, &mut |event| {
            let at = event.revision.main;
            found = Some(if event.tombstone {
                at..=at
            } else {
                unknown.clone()
            });
            Ok(())
        })?;
        if found.as_ref().is_some_and(|it| it.start() < it.end()) {
            warn_of_early_end(ends, *unknown.end());
        }
        known_from = known_from.min(compacted);
    }
    found.filter(|found| !found.is_empty()).ok_or_else(|| match begins {
        1 => refusal("the key was never written"),
        _ => refusal(format_args!("the key has not existed since revision {begins}, before which the history is compacted\n{USE_FROM}")),
    })
}

fn warn_of_early_end(ends: i64, change: i64) {
    eprintln!(
        "Warning: --from ends at revision {ends}. Keys get the values that they had then, and those that \
         were deleted between that and revision {change} come back, too."
    );
}

/// The keys before and after the revisions to undo.
pub struct Past {
    pub revisions: RangeInclusive<i64>,
    /// The revision of the old versions. It is earlier than it should be if a backup ends there.
    pub before: i64,
    /// The revision of the new versions. It is later than it should be if the history begins there.
    after: i64,
    /// The changed keys, if they are few.
    few: Option<Vec<Interval>>,
    /// The history of the keys from a source.
    copy: Option<RefCell<Scratch>>,
    pub deletes: LaterDeletes,
}

impl Past {
    /// Reads revisions that the server has.
    pub fn in_server(
        history: &History<'_>,
        revisions: RangeInclusive<i64>,
    ) -> Result<Past, CommandError> {
        let mut keys = BTreeSet::new();
        let mut changes = 0;
        let begins = history.read(revisions.clone(), false, &mut |event| {
            keys.insert(event.key.to_vec());
            changes += 1;
            changes <= FEW_CHANGES
        });
        // This is only a shortcut, so after a failure all keys are compared.
        let is_complete =
            begins.is_ok_and(|begins| begins == *revisions.start()) && changes <= FEW_CHANGES;
        let few = keys.into_iter().map(|key| Interval {
            key,
            end: Vec::new(),
        });
        Ok(Past {
            before: revisions.start() - 1,
            after: *revisions.end(),
            few: is_complete.then(|| few.collect()),
            copy: None,
            deletes: LaterDeletes::after(*revisions.end()),
            revisions,
        })
    }

    /// Reads revisions that the server has compacted.
    pub fn in_source(
        history: &History<'_>,
        revisions: RangeInclusive<i64>,
        source: Option<&Source<'_>>,
    ) -> Result<Past, CommandError> {
        let (first, last) = revisions.clone().into_inner();
        let lacks = |who| {
            refusal(format_args!(
                "{who} has compacted the keys as they were before revision {first}\n{USE_FROM}"
            ))
        };
        let source = source
            .ok_or_else(|| lacks("the server"))?
            .part_before(first)?;
        let (compacted, ends) = source.revisions()?.into_inner();
        if compacted >= first {
            return Err(lacks("the store of --from, too,"));
        }
        let mut copy = Scratch::new(compacted)?;
        let mut deletes = LaterDeletes::after(last.max(ends));
        copy.store.allow_compaction(first - 1);
        source.changes(history.keys, &mut |event| {
            if event.revision.main <= last {
                copy.store.add(event).map_err(scratch_error)?;
            } else if event.tombstone {
                deletes.add(event.key);
            }
            Ok(())
        })?;
        copy.store.advance(ends.min(last));
        let copy = RefCell::new(copy);
        check_old_keys(history, &copy)?;
        if ends < first - 1 {
            warn_of_early_end(ends, first);
        }
        Ok(Past {
            before: ends.min(first - 1),
            after: if ends >= last {
                last
            } else {
                history
                    .read(last..=last, true, &mut |_| false)?
                    .min(history.newest()?)
            },
            few: None,
            copy: Some(copy),
            deletes,
            revisions,
        })
    }

    /// Visits each key that the revisions may have changed, with its pair at revision `newest`.
    pub fn differences(
        &self,
        history: &History<'_>,
        newest: i64,
        mut visit: impl FnMut(Difference, Option<OwnedKeyValue>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        for keys in self
            .few
            .as_deref()
            .unwrap_or(std::slice::from_ref(history.keys))
        {
            let [mut before, mut after] =
                [self.before, self.after].map(|revision| match &self.copy {
                    Some(copy) if revision <= copy.borrow().store.revision() => {
                        pairs_of(copy, revision)
                    }
                    _ => Pairs::at(&history.client, keys.request(), revision),
                });
            let mut current = Pairs::at(&history.client, keys.request(), newest);
            while let Some(difference) = before.next_difference(&mut after)? {
                // With a backup, some differences come from revisions around those to undo.
                let is_unrelated = difference.after.as_ref().is_some_and(|pair| {
                    let is_new =
                        difference.before.is_none() && pair.create_revision > *self.revisions.end();
                    is_new || pair.mod_revision < *self.revisions.start()
                });
                if !is_unrelated {
                    let pair = current.seek(&difference.key)?;
                    visit(difference, pair)?;
                }
            }
        }
        Ok(())
    }
}

/// Fails unless a copy has each of the server's keys that has not changed since. Different clusters may
/// have the same id.
fn check_old_keys(history: &History<'_>, copy: &RefCell<Scratch>) -> Result<(), CommandError> {
    let revision = copy.borrow().store.revision();
    let mut old = pairs_of(copy, revision);
    let mut current = Pairs::at(&history.client, history.keys.request(), 0);
    while let Some(Difference { key, after, .. }) = old.next_difference(&mut current)? {
        if after.is_some_and(|pair| pair.mod_revision <= revision) {
            let key = quote(&key);
            return Err(refusal(format_args!(
                "--from does not match this server's history: they differ in {key} at revision {revision}"
            )));
        }
    }
    Ok(())
}

fn pairs_of(copy: &RefCell<Scratch>, revision: i64) -> Pairs<'_> {
    let mut next = Some(Vec::new());
    Pairs::new(move || {
        let Some(start) = next.take() else {
            return Ok(None);
        };
        let mut page = Vec::new();
        let mut bytes = 0;
        let read = copy.borrow_mut().store.read(|view| {
            view.scan_at(
                tree::Interval {
                    start: &start,
                    end: None,
                },
                revision,
                &mut |item| {
                    let pair = item.key_value()?;
                    bytes += size_of::<OwnedKeyValue>() + pair.key.len() + pair.value.len();
                    page.push(OwnedKeyValue {
                        key: pair.key.to_vec(),
                        create_revision: pair.create_revision,
                        mod_revision: pair.mod_revision,
                        version: pair.version,
                        value: pair.value.decompress(pair.key)?.into_owned(),
                        lease: pair.lease,
                    });
                    next = (bytes >= PAGE_BYTES).then(|| [pair.key, b"\0"].concat());
                    Ok(next.is_none())
                },
            )
        });
        read.map(|()| Some(page)).map_err(scratch_error)
    })
}
