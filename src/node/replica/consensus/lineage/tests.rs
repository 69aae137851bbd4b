//! Compares the summaries of logs with a model that has all their entries.

use super::*;
use quoin_state::rng::Rng;

/// A log, with the term of each entry and the id that its leader has drawn.
#[derive(Clone)]
struct Model {
    entries: Vec<(u64, u64)>,
    lineage: Lineage,
}

impl Model {
    fn new() -> Model {
        Model {
            entries: vec![(1, 0)],
            lineage: Lineage::default(),
        }
    }

    fn last(&self) -> EntryId {
        EntryId {
            index: self.entries.len() as u64,
            term: self.entries[self.entries.len() - 1].0,
        }
    }

    /// Begins a term, as a follower sees it. A leader of an older release stores no id.
    fn elect(&mut self, id: u64, stores_id: bool) {
        let previous = self.last();
        let entry = EntryId {
            index: previous.index + 1,
            term: previous.term + 1,
        };
        let mut leaders = self.lineage.clone();
        leaders.push(TermStart {
            entry,
            previous_term: previous.term,
            id: TermId::new(id).unwrap(),
        });
        let data = if stores_id {
            leaders.to_entry(1)
        } else {
            Bytes::new()
        };
        self.lineage
            .follow(previous, [(entry.term, &data[..])].into_iter());
        self.entries.push((entry.term, id));
    }

    /// Adds terms and entries. Only the leader that has begun a term continues it.
    fn grow(&mut self, terms: u64, all_have_ids: bool, rng: &mut Rng) {
        for _ in 0..terms {
            self.elect(rng.next_u64() >> 2 | 1, all_have_ids || !rng.one_in(4));
            self.write(rng.below(3));
        }
    }

    fn write(&mut self, count: u64) {
        let last = self.entries[self.entries.len() - 1];
        self.entries.extend((0..count).map(|_| last));
    }

    fn summary(&self) -> LogSummary {
        let summary = LogSummary {
            lineage: self.lineage.clone(),
            last: self.last(),
            committed: self.last().index,
        };
        LogSummary::decode(&summary.encode()).unwrap()
    }
}

#[test]
fn summaries_prove_only_what_is_true_and_all_of_it_if_every_term_has_an_id() {
    let (mut forks, mut contained) = (0, 0);
    for seed in 0..500 {
        let rng = &mut Rng::new(seed);
        let is_complete = seed % 2 == 0;
        let terms_max = if is_complete { 4 } else { 100 };
        let mut one = Model::new();
        one.grow(1 + rng.below(terms_max), is_complete, rng);
        let mut other = one.clone();
        one.write(rng.below(3));
        for log in [&mut one, &mut other] {
            log.grow(rng.below(2) * rng.below(terms_max), is_complete, rng);
        }
        let mut pairs = one.entries.iter().zip(&other.entries);
        let fork = pairs.position(|(one, other)| one != other);
        let fork = fork.map(|at| at as u64 + 1);
        let found = one.summary().fork(&other.summary());
        assert_eq!(found, other.summary().fork(&one.summary()), "seed {seed}");
        assert!(
            found.is_none() || fork.is_some() && found >= fork,
            "seed {seed}"
        );
        let contains = one.entries.starts_with(&other.entries);
        let is_proven = one.summary().contains(&other.summary());
        assert!(contains || !is_proven, "seed {seed}");
        if is_complete {
            assert_eq!((found, is_proven), (fork, contains), "seed {seed}");
        }
        forks += u32::from(found.is_some());
        contained += u32::from(is_proven);
    }
    assert!(forks > 50 && contained > 50, "{forks} and {contained}");
}

#[test]
fn a_term_whose_first_entry_is_replaced_leaves_the_lineage() {
    let mut log = Model::new();
    log.elect(7, true);
    let (before, previous) = (log.lineage.clone(), log.last());
    log.elect(8, true);
    log.lineage.follow(previous, [(5, &b""[..])].into_iter());
    assert_eq!(log.lineage, before);
}

#[test]
fn a_summary_has_these_bytes() {
    let mut log = Model::new();
    log.lineage.began_ms = NonZeroU64::new(9);
    log.lineage.complete_from = 1;
    log.elect(7, true);
    log.write(1);
    let lineage = b"\x08\x09\x10\x01\x1a\x08\x08\x02\x10\x02\x18\x01\x20\x07";
    let bytes = [b"\x0a\x0e", &lineage[..], b"\x10\x03\x18\x02\x20\x03"].concat();
    assert_eq!(log.summary().encode(), bytes);
    // The terms of a lineage rise.
    assert_eq!(Lineage::decode(&lineage.repeat(2)), None);
}
