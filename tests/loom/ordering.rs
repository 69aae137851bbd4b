//! Runs the tree's writer beside a reader, in the interleavings and with the stale loads that loom finds.
//!
//! A test fails if the reader sees anything but a whole commit, or if an access to a root, a page, a node or
//! a record is not ordered with a write to the same memory.

use loom::thread::JoinHandle;
use quoin_loom::disk::sim::SimDisk;
use quoin_loom::mvcc::{Meta, View, WriteTxn};
use quoin_loom::tree::{
    self, Interval, LOOKUP_BATCH_KEYS, Snapshot, TreeId, TreeOptions, TreeRead, TreeWrite, Txn,
    Writer,
};
use std::sync::Arc;

/// Five such entries fill a leaf of the write buffer, so a few changes copy and split leaves.
const LONG_KEY_BYTES: usize = 512;
const LONG_KEY_VALUE_BYTES: usize = 192;

/// The entries of a test. Each key and each value repeats one letter.
#[derive(Clone, Copy)]
struct Entries {
    tree: TreeId,
    key_bytes: usize,
    value_bytes: usize,
    /// The reader searches for this key, and scans from there.
    start: &'static [u8],
}

const STORED: Entries = Entries {
    tree: TreeId::Revision,
    key_bytes: 1,
    value_bytes: 1,
    start: b"",
};
const BUFFERED: Entries = Entries {
    tree: TreeId::Key,
    ..STORED
};

impl Entries {
    /// Begins a transaction that sets some keys; "a1b2" sets a to 1, and b to 2.
    fn write<'w>(self, writer: &'w mut Writer, pairs: &str) -> Txn<'w> {
        let mut txn = writer.begin();
        for pair in pairs.as_bytes().chunks(2) {
            let key = vec![pair[0]; self.key_bytes];
            let value = vec![pair[1]; self.value_bytes];
            txn.insert(self.tree, &key, &[&value], true).unwrap();
        }
        txn
    }

    /// Compares a state with its user data, which lists all its entries.
    fn check(self, snapshot: &Snapshot<'_>) {
        let mut seen = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            seen.extend([key[0], value[0]]);
            true
        };
        snapshot
            .scan(self.tree, Interval::new(self.start, b"z"), &mut visit)
            .unwrap();
        assert_eq!(str::from_utf8(&seen), str::from_utf8(snapshot.user_data()));
    }

    /// Commits the `first` entries, and then runs `write` while another thread reads a state.
    fn model(self, first: &'static str, write: fn(Entries, &mut Writer)) {
        explore(move || self.run(first, write));
    }

    fn run(self, first: &str, write: fn(Entries, &mut Writer)) {
        let (mut writer, tree) = tree::open(Arc::new(SimDisk::new(1)), "tree", options()).unwrap();
        self.write(&mut writer, first).commit(first.as_bytes());
        let reading = spawn(move || self.check(&tree.reader().unwrap().pin()));
        write(self, &mut writer);
        reading.join().unwrap();
    }
}

fn options() -> TreeOptions {
    TreeOptions {
        address_space_bytes: 2 << 20,
        reserve_file_bytes: 0,
        extent_bytes: 16 << 10,
        write_buffer_bytes: 1 << 20,
        hint_bytes: 8,
        ..TreeOptions::default()
    }
}

fn explore(run: impl Fn() + Copy + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound.get_or_insert(2);
    model.max_branches = 10_000;
    model.check(move || spawn(run).join().unwrap());
}

/// The tree keeps pages on the stack, for which loom's default is too small.
fn spawn(run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    let builder = loom::thread::Builder::new().stack_size(1 << 16);
    builder.spawn(run).unwrap()
}

#[test]
fn roots_and_frames_are_reused_only_after_their_readers() {
    STORED.model("a1", |entries, writer| {
        entries.write(writer, "a2").commit(b"a2");
        entries.write(writer, "a3").commit(b"a3");
    });
}

#[test]
fn a_page_moves_to_the_file_and_its_place_is_reused() {
    STORED.model("a1", |entries, writer| {
        for state in ["a2", "a3"] {
            entries.write(writer, state).commit(state.as_bytes());
            assert!(writer.checkpoint_now().unwrap());
        }
    });
}

#[test]
fn appended_records_become_visible_with_their_root() {
    BUFFERED.model("b1", |entries, writer| {
        entries.write(writer, "b2c2").commit(b"b2c2");
        entries.write(writer, "c3").commit(b"b2c3");
    });
}

#[test]
fn aborted_records_never_become_visible() {
    BUFFERED.model("b1", |entries, writer| {
        drop(entries.write(writer, "b2c2"));
        entries.write(writer, "d3").commit(b"b1d3");
    });
}

#[test]
fn a_search_continues_from_a_slot_that_an_abort_unlinks() {
    let searched = Entries {
        start: b"b",
        ..BUFFERED
    };
    searched.model("b1", |entries, writer| drop(entries.write(writer, "a2")));
}

#[test]
fn nodes_are_reused_only_after_their_readers() {
    let long = Entries {
        key_bytes: LONG_KEY_BYTES,
        value_bytes: LONG_KEY_VALUE_BYTES,
        ..BUFFERED
    };
    long.model("a1b1c1d1e1", |entries, writer| {
        // The leaf is split, and the flush builds a smaller one in its memory.
        entries.write(writer, "a2").commit(b"a2b1c1d1e1");
        writer.flush_now(1).unwrap();
        entries.write(writer, "f3").commit(b"a2b1c1d1e1f3");
    });
}

/// Publishes a revision that puts the store's only key.
fn put_only_key(writer: &mut Writer) {
    let mut meta = Meta::decode(writer.user_data()).unwrap();
    let mut txn = writer.begin();
    let mut write = WriteTxn::begin(&mut txn, &mut meta);
    write.put(b"k", b"v", 0).unwrap();
    write.finish();
    txn.commit(&meta.encode());
}

fn check_only_key(root: &Snapshot<'_>) {
    let horizon = Meta::decode(root.user_data()).unwrap().horizon();
    let mut pairs = [None; LOOKUP_BATCH_KEYS];
    View::new(root, horizon).get_together(&[b"k"], &mut pairs);
    assert_eq!(
        pairs[0].map(|pair| pair.mod_revision),
        Some(horizon.revision)
    );
}

#[test]
fn no_hint_is_older_than_its_root() {
    explore(|| {
        let disk = Arc::new(SimDisk::new(1));
        let open = || tree::open(disk.clone(), "tree", options()).unwrap();
        let mut earlier = open().0;
        put_only_key(&mut earlier);
        assert!(earlier.checkpoint_now().unwrap());
        drop(earlier);
        // The key has no hint after the restart, so the reader races with the writer for its slot.
        let (mut writer, tree) = open();
        let reader = tree.reader().unwrap();
        let reading = spawn(move || (0..2).for_each(|_| check_only_key(&reader.pin())));
        put_only_key(&mut writer);
        reading.join().unwrap();
        check_only_key(&tree.reader().unwrap().pin());
    });
}
