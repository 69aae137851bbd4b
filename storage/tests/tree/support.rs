//! Applies the same random history to a tree and to a simple model, and compares them.

pub use quoin_storage::disk::sim::Rng;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{
    Interval, ScanMode, Snapshot, TreeError, TreeHandle, TreeId, TreeOptions, TreeRead, TreeWrite,
    Txn, Writer, open,
};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const NAME: &str = "tree";
pub const IDS: [TreeId; 3] = [TreeId::Key, TreeId::Revision, TreeId::State];

/// Returns a random generator. The same seed gives the same history.
pub fn seeded(seed: u64) -> Rng {
    Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d)
}

pub type Map = BTreeMap<Vec<u8>, (Vec<u8>, bool)>;

/// The expected contents of the trees.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Model {
    pub maps: [Map; 3],
    pub user_data: Vec<u8>,
}

/// The kinds of keys and values in a history.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub keys: u64,
    pub long_keys: bool,
    pub large_values: bool,
    pub removes: u64,
}

impl Shape {
    pub fn key(&self, rng: &mut Rng) -> Vec<u8> {
        let number = rng.below(self.keys);
        let mut key = format!("key-{:07}", number.wrapping_mul(7919) % 10_000_000).into_bytes();
        if self.long_keys {
            match number % 17 {
                0 => {
                    // These long keys differ near their beginning, those below only at their end.
                    let len = 500 + (number as usize * 37) % 6000;
                    key.resize(len, b'x');
                }
                1 => {
                    let mut long = vec![b'k'; 700 + (number % 5) as usize * 1500];
                    long.extend_from_slice(&key);
                    key = long;
                }
                2 => key.truncate((number % 9) as usize),
                _ => {}
            }
        }
        key
    }

    pub fn value(&self, rng: &mut Rng) -> Vec<u8> {
        let len = match rng.below(20) {
            0 => 0,
            1 if self.large_values => 1000 + rng.below(20_000) as usize,
            // Several values of this size share a page.
            5..=9 if self.large_values => 1025 + rng.below(3000) as usize,
            2..=4 => rng.below(1025) as usize,
            _ => rng.below(120) as usize,
        };
        let byte = rng.next_u64() as u8;
        (0..len).map(|i| byte.wrapping_add(i as u8)).collect()
    }
}

pub fn options() -> TreeOptions {
    TreeOptions {
        address_space_bytes: if cfg!(miri) { 1 << 22 } else { 1 << 32 },
        dirty_bytes_max: 4 << 20,
        reserve_file_bytes: 64 << 10,
        extent_bytes: 16 << 10,
        ..TreeOptions::default()
    }
}

pub fn open_at(disk: &SimDisk, options: TreeOptions) -> Result<(Writer, TreeHandle), TreeError> {
    open(Arc::new(disk.clone()), NAME, options)
}

/// Applies one random operation to the transaction and to the model.
pub fn step(
    txn: &mut Txn<'_>,
    model: &mut Model,
    shape: &Shape,
    rng: &mut Rng,
) -> Result<(), TreeError> {
    let tree = IDS[rng.below(3) as usize];
    let map = &mut model.maps[tree as usize];
    if tree == TreeId::Revision && rng.happens(70) {
        // Inserts a key after all existing ones, as a new revision does.
        let next = map.len() as u64 + 1_000_000 + rng.below(1 << 40) * u64::from(map.is_empty());
        let next = match map.keys().next_back() {
            Some(last) if last.len() == 12 => u64::from_be_bytes(last[..8].try_into().unwrap()) + 1,
            _ => next,
        };
        let mut key = next.to_be_bytes().to_vec();
        key.extend_from_slice(&[0; 4]);
        let value = shape.value(rng);
        txn.insert(tree, &key, &[&value], true)?;
        map.insert(key, (value, true));
        return Ok(());
    }
    if tree == TreeId::Key && rng.happens(30) {
        return overwrite(txn, map, shape, rng);
    }
    if rng.happens(shape.removes) {
        let key = match rng.below(3) {
            0 => shape.key(rng),
            _ => {
                let at = shape.key(rng);
                match map.range(at..).next() {
                    Some((key, _)) => key.clone(),
                    None => return Ok(()),
                }
            }
        };
        let had = txn.remove(tree, &key)?;
        assert_eq!(had, map.remove(&key).is_some());
        return Ok(());
    }
    let key = shape.key(rng);
    let value = shape.value(rng);
    let counted = rng.happens(70);
    let half = value.len() / 2;
    // Only a value in one part can be buffered.
    match value.len() % 8 {
        0 => txn.insert(tree, &key, &[&value[..half], &value[half..]], counted)?,
        _ => txn.insert(tree, &key, &[&value], counted)?,
    }
    map.insert(key, (value, counted));
    Ok(())
}

/// Overwrites a few keys as the MVCC engine does, with values of a similar length.
pub fn overwrite(
    txn: &mut Txn<'_>,
    map: &mut Map,
    shape: &Shape,
    rng: &mut Rng,
) -> Result<(), TreeError> {
    let existing = (0..4).filter_map(|_| map.range(shape.key(rng)..).next());
    let keys: Vec<Vec<u8>> = existing.map(|(key, _)| key.clone()).collect();
    txn.prepare(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
    for key in &keys {
        let (value, counted) = map.get_mut(key).expect("it exists");
        assert_eq!(txn.get_for_update(TreeId::Key, key)?, Some(&value[..]));
        let len = (value.len() + rng.below(21) as usize).saturating_sub(10);
        let new = vec![rng.next_u64() as u8; len];
        txn.insert(TreeId::Key, key, &[&new], *counted)?;
        *value = new;
    }
    Ok(())
}

/// Removes ascending keys as the purge does; returns the indexes of those that existed.
pub fn remove_all(txn: &mut Txn<'_>, tree: TreeId, keys: &[&[u8]]) -> Vec<usize> {
    let (mut removed, mut done) = (Vec::new(), 0);
    while done < keys.len() {
        let plan = txn.plan_removal(tree, &keys[done..], &mut |at, _| {
            removed.push(done + at);
            true
        });
        let plan = plan.expect("sound");
        txn.remove_planned(tree, &plan).expect("sound");
        done += plan.planned();
    }
    removed
}

type Entry<'m> = (&'m [u8], &'m (Vec<u8>, bool));

fn inside<'m>(map: &'m Map, interval: &Interval<'_>) -> Vec<Entry<'m>> {
    map.range(interval.start.to_vec()..)
        .take_while(|(key, _)| interval.end.is_none_or(|end| key.as_slice() < end))
        .map(|(key, entry)| (key.as_slice(), entry))
        .collect()
}

/// Reads an interval in every possible way, and compares the results with the model.
pub fn compare_interval(
    read: &impl TreeRead,
    model: &Model,
    tree: TreeId,
    interval: Interval<'_>,
) -> Result<(), TreeError> {
    let expect = inside(&model.maps[tree as usize], &interval);
    let mut got = Vec::new();
    read.scan(tree, interval, &mut |key, value| {
        got.push((key.to_vec(), value.to_vec()));
        true
    })?;
    assert_eq!(got.len(), expect.len(), "{interval:?}");
    for (got, expect) in got.iter().zip(&expect) {
        assert_eq!(got.0, expect.0);
        assert_eq!(got.1, expect.1.0);
    }
    // Looks up the keys in order, and after each one a distant key and a key that usually does not
    // exist.
    for (at, (key, (value, _))) in expect.iter().enumerate().take(200) {
        assert_eq!(read.get_near(tree, key)?, Some(&value[..]));
        let (key, (value, _)) = &expect[at * at % expect.len()];
        assert_eq!(read.get_near(tree, key)?, Some(&value[..]));
        let missing = [key, &b"\0"[..]].concat();
        let there = model.maps[tree as usize].get(&missing);
        let there = there.map(|(value, _)| &value[..]);
        assert_eq!(read.get_near(tree, &missing)?, there);
    }
    let mut back = Vec::new();
    read.scan_with(tree, interval, ScanMode::DESCENDING, &mut |key, value| {
        back.push((key.to_vec(), value.to_vec()));
        back.len() < 50
    })?;
    let most = got.len().min(50);
    assert!(back.iter().eq(got.iter().rev().take(most)));
    for reverse in [false, true] {
        let (mode, mut counted) = (
            ScanMode {
                reverse,
                only_counted: true,
                with_removed: false,
            },
            expect.iter().filter(|(_, entry)| entry.1),
        );
        read.scan_with(tree, interval, mode, &mut |key, value| {
            let entry = &model.maps[tree as usize][key];
            assert_eq!(value, entry.0);
            if entry.1 {
                let next = if reverse {
                    counted.next_back()
                } else {
                    counted.next()
                };
                assert_eq!(next.map(|next| next.0), Some(key));
            }
            true
        })?;
        assert_eq!(counted.next(), None);
    }
    let counted = expect.iter().filter(|(_, entry)| entry.1).count() as u64;
    assert_eq!(read.count(tree, interval)?, counted);
    Ok(())
}

/// Looks up keys together, and then each alone. Some do not exist.
fn look_up_together(
    read: &impl TreeRead,
    model: &Model,
    tree: TreeId,
    shape: &Shape,
    rng: &mut Rng,
) -> Result<(), TreeError> {
    let map = &model.maps[tree as usize];
    let step = (map.len() as u64 / 16).max(1);
    let first = rng.below(step) as usize;
    let there = map.keys().skip(first).step_by(step as usize).cloned();
    let mut keys: Vec<Vec<u8>> = there.take(20).collect();
    for _ in 0..rng.below(4) {
        let at = rng.below(keys.len() as u64 + 1) as usize;
        keys.insert(at, shape.key(rng));
    }
    let names: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    for (key, together) in keys.iter().zip(read.get_together(tree, &names)) {
        let expect = map.get(key).map(|(value, _)| &value[..]);
        assert!(together.is_none() || together == expect);
        assert_eq!(read.get(tree, key)?, expect);
    }
    Ok(())
}

/// Compares random keys and intervals with the model.
pub fn probe(
    read: &impl TreeRead,
    model: &Model,
    shape: &Shape,
    rng: &mut Rng,
) -> Result<(), TreeError> {
    for tree in IDS {
        let (a, b) = (shape.key(rng), shape.key(rng));
        let expect = model.maps[tree as usize]
            .get(&a)
            .map(|(value, _)| &value[..]);
        assert_eq!(read.get(tree, &a)?, expect);
        look_up_together(read, model, tree, shape, rng)?;
        let (start, end) = if rng.happens(90) && a > b {
            (b, a)
        } else {
            (a, b)
        };
        let interval = Interval {
            start: &start,
            end: rng.happens(80).then_some(&end[..]),
        };
        if interval.end.is_some_and(|end| end < interval.start) {
            assert_eq!(read.count(tree, interval)?, 0);
            continue;
        }
        compare_interval(read, model, tree, interval)?;
    }
    Ok(())
}

/// Compares a state of all trees with the model.
pub fn compare_snapshot(snapshot: &Snapshot<'_>, model: &Model) -> Result<(), TreeError> {
    assert_eq!(snapshot.user_data(), model.user_data);
    for tree in IDS {
        compare_interval(snapshot, model, tree, Interval::ALL)?;
    }
    Ok(())
}
