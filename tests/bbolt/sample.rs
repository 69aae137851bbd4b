//! Tests on a small snapshot that etcd 3.7.3 has made, as it is and with damage.

use proptest::collection::vec;
use proptest::prelude::*;
use quoin_data::data_dir::convert::{self, NewStore};
use quoin_data::data_dir::restore::{RestoreError, RestoreOptions};
use quoin_data::data_dir::{DataDir, Identity, TREE};
use quoin_data::etcd_file::{EtcdFile, FileError, fuzz::fuzz_file};
use quoin_state::apply::{self, replicated_limits::LEASE_TTL_MAX_S};
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::{Event, Meta, Revision};
use quoin_storage::tree;
use std::fs;
use std::path::Path;

/// Revision 124, compacted at 40; 18 keys, of which `k03` and `k13` have the lease 77; the lease 78;
/// the user `root` with the password `secret`; the user `app` with the role `app`.
pub const SAMPLE: &[u8] = include_bytes!("etcd-3.7.3.db");
/// The length of the sample without its SHA-256.
const PAGES_END: usize = 49_152;

fn sample() -> EtcdFile {
    EtcdFile::from_bytes(SAMPLE.to_vec()).unwrap()
}

/// Checks a data directory as `quoinctl data check` does; returns its identity and its leases.
fn check_directory(path: &Path) -> (Identity, Vec<(i64, i64, i64)>) {
    // A child that another test is starting may have inherited the lock, until it runs its program.
    let dir = quoin_testkit::wait_for("the lock is free", || DataDir::open(path));
    let disk = dir.disk().unwrap();
    tree::check(&disk, TREE).unwrap();
    let shared = tree::open_read_only(&disk, TREE).unwrap();
    let reader = shared.reader().unwrap();
    let tree = reader.pin();
    apply::check_store(&tree, &Meta::open(&tree, tree.user_data()).unwrap()).unwrap();
    let mut leases = Vec::new();
    lease::all(&tree, &mut |id, it| leases.push((id, it.ttl, it.remaining))).unwrap();
    (dir.identity(&disk).unwrap().unwrap(), leases)
}

#[test]
fn the_sample_is_read() {
    let file = sample();
    let summary = file.summary();
    assert_eq!(
        (summary.revision, summary.compacted, summary.term),
        (124, 40, 2)
    );
    assert!(summary.consistent_index > 124);
    assert_eq!(summary.cluster_version.as_deref(), Some("3.7.0"));
    let [member] = &summary.members[..] else {
        panic!("{summary:?}");
    };
    assert_eq!(
        (member.id, &*member.name),
        (0x8e9e_05c5_2164_694d, "sample")
    );
    assert_eq!(member.peer_urls, ["http://localhost:2380"]);
    for keys_in_memory in [1, 5, 100] {
        assert_eq!(file.count_keys(keys_in_memory).unwrap(), 18);
    }
}

#[test]
fn a_store_is_continued_before_it_is_completed() {
    let parent = tempfile::tempdir().unwrap();
    let (path, mut reports) = (parent.path().join("new"), Vec::new());
    let mut store = NewStore::import(&sample(), &path, true, &mut |it| {
        reports.push(it.done_bytes)
    })
    .unwrap();
    assert_eq!(reports.last(), Some(&(PAGES_END as u64)));
    assert!(reports.is_sorted() && !path.join("member/identity").exists());
    let put = |main, sub, key: &'static [u8]| Event {
        revision: Revision { main, sub },
        tombstone: false,
        key,
        value: b"v".into(),
        create_revision: main,
        version: 1,
        lease: 78,
        prev: Revision::NONE,
    };
    store
        .append(&[put(125, 0, b"a"), put(125, 1, b"b")])
        .unwrap();
    for wrong in [put(125, 0, b"c"), put(125, 2, b"c"), put(126, 1, b"c")] {
        assert!(store.append(&[wrong]).is_err(), "{wrong:?}");
    }
    store.compact(125).unwrap();
    store.compact(50).unwrap();
    let times = |ttl, remaining| LeaseRecord {
        ttl,
        remaining,
        granted_at: 0,
    };
    store
        .set_leases(&[(78, times(30, 30)), (79, times(30, 29))])
        .unwrap();
    let mut users = sample().users().unwrap();
    users.users.remove("app");
    store.set_users(&users).unwrap();
    assert!(store.read(|view| Ok(view.get(b"b")?.is_some())).unwrap());
    let done = store
        .complete(&RestoreOptions::default(), Some((5, 6)))
        .unwrap();
    assert_eq!((done.revision, done.compacted, done.users), (125, 125, 1));
    assert_eq!(done.granted_leases, [77]);
    let (identity, leases) = check_directory(&path);
    assert_eq!((identity.cluster_id, identity.member_id), (5, 6));
    assert_eq!(
        leases,
        [(77, LEASE_TTL_MAX_S, 0), (78, 30, 0), (79, 30, 29)]
    );
}

#[test]
fn a_store_that_is_not_completed_leaves_nothing() {
    let parent = tempfile::tempdir().unwrap();
    fs::write(parent.path().join("other"), "").unwrap();
    for path in [parent.path().join("a/b"), parent.path().to_owned()] {
        drop(NewStore::import(&sample(), &path, true, &mut |_| ()).unwrap());
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}

#[test]
fn members_agree_on_their_cluster_only_if_they_restore_the_same_data() {
    let options = RestoreOptions {
        other_members: vec![vec!["http://b:2380".to_owned()]],
        ..RestoreOptions::default()
    };
    let cluster_of = |bytes: &[u8]| {
        let (dir, file) = (
            tempfile::tempdir().unwrap(),
            EtcdFile::from_bytes(bytes.to_vec()),
        );
        convert::convert(&file.unwrap(), dir.path(), &options, None, &mut |_| ()).unwrap();
        check_directory(dir.path()).0.cluster_id
    };
    let mut other = SAMPLE.to_vec();
    other[SAMPLE
        .windows(100)
        .position(|part| part == [b'x'; 100])
        .unwrap()] = b'y';
    let cluster = cluster_of(SAMPLE);
    assert_eq!(cluster, cluster_of(&SAMPLE[..PAGES_END]));
    assert_ne!(cluster, cluster_of(&other));
}

#[test]
fn a_page_that_points_to_itself_is_refused() {
    let is_branch = |page: &[u8; 4096]| page[8..10] == [1, 0];
    let number = SAMPLE.as_chunks().0.iter().position(is_branch).unwrap();
    for child in 0..usize::from(SAMPLE[number * 4096 + 10]) {
        let mut bytes = SAMPLE.to_vec();
        bytes[number * 4096 + 24 + 16 * child] = number as u8;
        let read = EtcdFile::from_bytes(bytes).and_then(|file| file.events(&mut |_| ()));
        assert!(matches!(read, Err(FileError::Damaged { .. })), "{read:?}");
    }
}

/// Offsets anywhere, and especially in the headers and elements of pages.
fn offset() -> impl Strategy<Value = usize> {
    let in_header = (0..PAGES_END / 4096, 0..200usize).prop_map(|(page, at)| page * 4096 + at);
    prop_oneof![0..PAGES_END, in_header]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_cut_file_is_refused(length in 0..PAGES_END) {
        let opened = EtcdFile::from_bytes(SAMPLE[..length].to_vec());
        let error = opened.err().expect("an error").to_string();
        prop_assert!(error.contains("at byte") && error.contains("cut off"), "{}", error);
    }

    #[test]
    fn any_change_of_a_snapshot_is_noticed(at in offset(), bits in 1..=255u8) {
        let mut bytes = SAMPLE.to_vec();
        bytes[at] ^= bits;
        prop_assert!(EtcdFile::from_bytes(bytes).and_then(|file| file.check_sha256()).is_err());
    }

    #[test]
    fn reading_ends_whatever_the_damage(changes in vec((offset(), any::<u8>()), 1..8)) {
        let encode = |(at, byte): &(usize, u8)| [*at as u8, (at >> 8) as u8, *byte];
        fuzz_file(SAMPLE, &changes.iter().flat_map(encode).collect::<Vec<u8>>());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Without a SHA-256 some damage passes, but never any that the server would stumble over.
    #[test]
    fn a_damaged_copy_gives_a_sound_store_or_nothing(changes in vec((offset(), 0..8u8), 1..4)) {
        let mut bytes = SAMPLE[..PAGES_END].to_vec();
        for (at, bit) in changes {
            bytes[at] ^= 1 << bit;
        }
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new");
        let converted = EtcdFile::from_bytes(bytes).map_err(RestoreError::from).and_then(|file| {
            convert::convert(&file, &path, &RestoreOptions::default(), None, &mut |_| ())
        });
        match converted {
            Ok(_) => drop(check_directory(&path)),
            Err(RestoreError::EtcdFile(FileError::Damaged { at, .. })) => {
                prop_assert!(at <= PAGES_END as u64 && !path.exists());
            }
            Err(other) => panic!("the error names no place: {other}"),
        }
    }
}
