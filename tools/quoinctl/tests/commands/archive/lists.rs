//! A running archiver's lists leave out the delete markers of old files, and still find what matters.

use super::buckets::{ARCHIVE, CURL, behind_gateway, enable_versions, with_bucket};
use super::gateway::{Gateway, Treatment};
use crate::store::Store;
use crate::workplace::assert_says;
use quoin_testkit::wait_for;

/// Returns where the lists since the last call began, of those whose prefix passes a test.
fn list_starts(gateway: &Gateway, has_prefix: impl Fn(&str) -> bool) -> Vec<String> {
    let start = |request: &String| {
        let line = request.lines().next()?.replace("%2f", "/");
        let parameter = |name: &str| {
            let mut parts = line.split(['?', '&', ' ']);
            parts.find_map(|part| part.strip_prefix(name))
        };
        let prefix = parameter("prefix=").filter(|it| has_prefix(it))?;
        Some(parameter("start-after=").unwrap_or(prefix)[prefix.len()..].to_owned())
    };
    let starts = Vec::from_iter(gateway.take_requests().iter().filter_map(start));
    assert!(!starts.is_empty());
    starts
}

fn is_chain(prefix: &str) -> bool {
    prefix.starts_with("quoin/chain-")
}

/// Writes until the archive has a pack that ends with this segment.
fn write_until_pack(store: &Store, last: u64) {
    let chain = store.wait_for("ls -d s3/backups/quoin/chain-*", "");
    let pack = format!("{}/{:012}-{last:012}.pack", chain.trim(), last - 31);
    wait_for(&pack, || {
        store.client.put("a", "1").unwrap();
        store.dir.path().join(&pack).metadata()
    });
}

/// Waits until the archiver has logged a text twice more, so that one whole round lies between.
fn wait_for_round(store: &Store, archiver: usize, text: &str) {
    let before = store.processes[archiver].log().matches(text).count();
    store.wait_for_log(archiver, text, before + 2);
}

#[test]
fn merged_segments_are_not_listed_again() {
    let Some((mut store, gateway)) = behind_gateway("", |_: &str| Treatment::Pass) else {
        return;
    };
    enable_versions(&store);
    let archiver = (*store).start(&format!("quoinctl archive run {ARCHIVE} --interval 20ms"));
    // A loaded machine may cost the archiver its lock, after which it lists everything once.
    let has_skipped = (1..8).any(|packs| {
        write_until_pack(&store, packs * 32);
        let starts = list_starts(&gateway, is_chain);
        starts.iter().all(|it| it.as_str() > "000000000032")
    });
    assert!(has_skipped);
    store.stop(archiver);
    let checked = store.ctl(&format!("archive check {ARCHIVE}"));
    assert_says(&checked, &["same hash"]);
}

#[test]
fn deletions_and_checks_list_neither_deleted_files_nor_deleted_chains() {
    // With versions, MinIO would name a deleted chain in its lists, which S3 does not.
    let Some((mut store, gateway)) = behind_gateway("", |_: &str| Treatment::Pass) else {
        return;
    };
    let archiver = store.archive();
    store.wait_for_archive();
    store.stop(archiver);
    store.ctl("put a 1; put a 2; put a 3; compaction 4 --physical");
    let archiver = (*store).start(&format!(
        "quoinctl archive run {ARCHIVE} --interval 100ms --keep 1s --check-interval 500ms"
    ));
    store.wait_for("! ls -d s3/backups/quoin/chain-0001*", "");
    let is_top: fn(&str) -> bool = |prefix| prefix == "quoin/";
    for (has_prefix, lowest) in [(is_top, "chain-0002"), (is_chain, "000000000002")] {
        // A reader that misses a file which is just being deleted lists further back once.
        let has_skipped = (0..20).any(|_| {
            gateway.take_requests();
            wait_for_round(&store, archiver, "deleted the files");
            wait_for_round(&store, archiver, "checked the archive");
            let starts = list_starts(&gateway, has_prefix);
            starts.iter().all(|it| it.as_str() >= lowest)
        });
        assert!(has_skipped, "{lowest}");
    }
}

#[test]
fn an_old_segment_that_somebody_deletes_causes_a_snapshot() {
    let Some(mut store) = with_bucket("") else {
        return;
    };
    let archiver = (*store).start(&format!("quoinctl archive run {ARCHIVE} --interval 2ms"));
    store.wait_for_log(archiver, "saved a snapshot", 1);
    // The second pack has no segment that the archiver reads regularly.
    for last in [32, 64, 96] {
        write_until_pack(&store, last);
    }
    store.run(&format!(
        "cd s3; {CURL} -X DELETE $s3/$(ls -d backups/quoin/*/*064.pack)"
    ));
    store.wait_for_log(archiver, "saved a snapshot", 2);
}
