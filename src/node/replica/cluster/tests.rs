//! The formats of this module, and a power cut at every write of a transfer and its installation.

use super::cluster_file::ClusterFile;
use super::context::{self, CallId};
use super::install::{Installation, MemberFiles, install};
use super::snapshot::{Prefix, SnapshotSource, receive};
use quoin_etcd::Member;
use quoin_etcd::ids::{DirectoryId, HistoryId, MemberId};
use quoin_node_base::membership::Membership;
use quoin_state::apply::RosterChange;
use quoin_state::command::Incarnation;
use quoin_storage::disk::{Disk, sim::SimDisk};
use quoin_storage::log::{EntryRef, HardState, LogOptions, LogWriter};
use quoin_storage::mvcc::Meta;
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::tree::{self, TreeOptions};
use std::sync::Arc;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_cluster_file_has_these_bytes_and_no_others_are_read() {
    let cluster_file = ClusterFile {
        log_id: 1,
        directory: DirectoryId::decode(2),
        initial_members: vec![MemberId(3), MemberId(4)],
        confirmed_by: vec![MemberId(4)],
        members: vec![Member {
            id: MemberId(3),
            ..Member::default()
        }],
        is_forcing: true,
        was_forced: true,
        forced_at: 5,
        is_damaged: true,
        repairs: 6,
        repair_after_ms: 7,
        history_id: None,
        removed: Vec::new(),
    };
    let bytes = cluster_file.encode();
    assert_eq!(
        hex(&bytes),
        "71756f696e636c7301000000976912ee080110021803180420042a020803300138014005480150065807"
    );
    assert_eq!(ClusterFile::decode(&bytes), Some(cluster_file));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!(
            (
                ClusterFile::decode(&damaged),
                ClusterFile::decode(&bytes[..at])
            ),
            (None, None)
        );
    }
}

#[test]
fn the_cluster_file_of_a_member_that_manages_itself_has_these_bytes() {
    let cluster_file = ClusterFile {
        history_id: HistoryId::decode(8),
        removed: vec![MemberId(1)],
        ..ClusterFile::default()
    };
    let bytes = cluster_file.encode();
    assert_eq!(hex(&bytes), "71756f696e636c730200000071db680860086801");
    assert_eq!(ClusterFile::decode(&bytes), Some(cluster_file));
}

#[test]
fn a_context_has_these_bytes() {
    let call = CallId {
        incarnation: Incarnation { member: 2, boot: 3 },
        number: 4,
    };
    let member = Member {
        id: MemberId(5),
        name: "a".into(),
        is_learner: true,
        ..Member::default()
    };
    let plain = RosterChange {
        member: Some(context::recorded(&member)),
        vacancy: None,
        version_floor: 3,
    };
    let replacement = RosterChange {
        member: Some(context::removed(MemberId(4))),
        vacancy: Some(context::opened(&member)),
        version_floor: 6,
    };
    for (change, bytes) in [
        (plain, "0801100218032004280330053a022801"),
        (replacement, "08011002180320042806300440054a051201612801"),
    ] {
        let context = context::encode(call, &change);
        assert_eq!(hex(&context), bytes);
        assert_eq!(context::decode(&context), Some((call, change)));
    }
    assert_eq!(context::decode(b"learner"), None);
}

#[test]
fn a_prefix_has_these_bytes() {
    let prefix = Prefix {
        applied_index: 9,
        applied_term: 2,
        conf_state: Membership::initial(&[1]).encode(),
        state: vec![(vec![7], vec![3])],
    };
    let bytes = prefix.encode();
    assert_eq!(
        hex(&bytes),
        "71756f696e637079010000001e0000009011b745080910021a120100010000000000000001000000000000002201072a0103"
    );
    assert_eq!(Prefix::receive(&mut &bytes[..]).unwrap(), prefix);
    assert!((0..bytes.len()).all(|end| Prefix::receive(&mut &bytes[..end]).is_err()));
}

fn tree_options() -> TreeOptions {
    TreeOptions {
        address_space_bytes: 16 << 20,
        dirty_bytes_max: 1 << 20,
        reserve_file_bytes: 0,
        ..TreeOptions::default()
    }
}

fn log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::new(1, 1)
    }
}

const LEASE: LeaseRecord = LeaseRecord {
    ttl: 60,
    remaining: 0,
    granted_at: 4,
};

/// Returns a snapshot that ends with entry 5 of term 2.
fn stream() -> Vec<u8> {
    let (mut writer, shared) =
        tree::open(Arc::new(SimDisk::new(1)), "tree", tree_options()).unwrap();
    let (mut meta, mut txn) = (Meta::default(), writer.begin());
    (meta.applied_index, meta.applied_term) = (5, 2);
    meta.conf_state = Membership::initial(&[1, 2]).encode();
    lease::grant(&mut txn, &mut meta, 7, &LEASE).unwrap();
    txn.commit(&meta.encode());
    let (reader, mut stream) = (shared.reader().unwrap(), Vec::new());
    assert!(SnapshotSource::begin(&reader, 1, 1, 6).unwrap().is_none());
    let mut source = SnapshotSource::begin(&reader, 1, 1, 5).unwrap().unwrap();
    while source.remaining() > 0 {
        source.step(&reader, &mut stream).unwrap();
    }
    stream
}

/// Returns a member in `term` that has voted, whose log has entries of these terms after `base`.
fn member(seed: u64, term: u64, terms: &[u64], base: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    tree::open(Arc::new(disk.clone()), "tree", tree_options()).unwrap();
    let (mut log, _) = LogWriter::open(Arc::new(disk.clone()), log_options()).unwrap();
    let entries = (1..).zip(terms).map(|(index, &term)| EntryRef {
        index,
        term,
        kind: 0,
        data: b"",
        context: b"",
    });
    let state = HardState {
        term,
        vote: 2,
        commit: base,
    };
    log.append(Some(&state), entries).unwrap();
    log.truncate_front(base).unwrap();
    log.append(Some(&state), std::iter::empty()).unwrap();
    disk
}

fn store_and_install(disk: &SimDisk, stream: Option<&[u8]>) -> Option<Installation> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    if let Some(stream) = stream {
        receive(&disk, stream, tree_options(), &mut |_, _| Ok(())).ok()?;
    }
    let files = MemberFiles {
        disk: &disk,
        tree: ("tree", &tree_options()),
        log: (&disk, &log_options()),
        has_had_log: true,
    };
    install(&files, &mut || Ok(())).ok()
}

/// Returns the applied index of the tree, the last index of the log, its term and its vote.
fn position(disk: &SimDisk) -> [u64; 4] {
    let (mut writer, _shared) = tree::open(Arc::new(disk.clone()), "tree", tree_options()).unwrap();
    let applied = Meta::decode(writer.user_data()).unwrap().applied_index;
    let mut leases = Vec::new();
    lease::all(&writer.begin(), &mut |_, lease| leases.push(lease)).unwrap();
    assert_eq!(leases, [LEASE][..usize::from(applied > 0)]);
    let (_, log) = LogWriter::open(Arc::new(disk.clone()), log_options()).unwrap();
    [
        applied,
        log.last_index,
        log.hard_state.term,
        log.hard_state.vote,
    ]
}

#[test]
fn a_power_cut_at_any_write_leaves_the_old_state_or_the_new_one() {
    let stream = stream();
    for (term, terms, after) in [
        // The log is too short, and its vote is from an older term.
        (1, &[1, 1][..], [5, 5, 2, 0]),
        // The vote still counts.
        (2, &[1, 1], [5, 5, 2, 2]),
        // The end of the log was never committed.
        (3, &[1; 7], [5, 5, 3, 2]),
        // The entries after the snapshot may have been acknowledged.
        (3, &[1, 1, 1, 2, 2, 2, 3], [5, 7, 3, 2]),
    ] {
        let before = [0, terms.len() as u64, term, 2];
        for cut in 1.. {
            let disk = member(cut, term, terms, 0);
            disk.cut_at(disk.operations() + cut);
            let installed = store_and_install(&disk, Some(&stream));
            let (is_cut, disk) = (disk.is_cut(), disk.crash());
            store_and_install(&disk, None).expect("the start succeeds");
            let found = position(&disk);
            assert!(
                found == after || found == before && installed.is_none(),
                "{cut}: {found:?}"
            );
            assert!(
                disk.list()
                    .unwrap()
                    .iter()
                    .all(|name| !name.contains(".part") && !name.contains(".install"))
            );
            if !is_cut {
                assert!(cut > 10 && installed == Some(Installation::Installed(5)));
                break;
            }
        }
    }
}

#[test]
fn a_snapshot_that_is_cut_off_or_older_than_the_log_changes_nothing() {
    let (stream, disk) = (stream(), member(1, 2, &[2; 8], 6));
    assert_eq!(
        store_and_install(&disk, Some(&stream[..stream.len() - 1])),
        None
    );
    assert_eq!(
        store_and_install(&disk, Some(&stream)),
        Some(Installation::Discarded)
    );
    assert_eq!(position(&disk), [0, 8, 2, 2]);
}
