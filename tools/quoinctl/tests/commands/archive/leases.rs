//! Lock records in a bucket, with contenders whose records the tests write directly.

use super::buckets::{
    ARCHIVE, CURL, allow_all, behind_gateway, deny, enable_versions, with_bucket,
};
use super::gateway::Treatment;
use crate::store::Store;

const LOST: &str = "the archive lock was lost";

/// Returns the command that writes a lock record of another archiver into a lock directory.
fn record(directory: u32, number: &str, millis: u32) -> String {
    let name = format!("leases/{directory}/lease-00000000000000ab-{number}-{millis}");
    format!("{CURL} -X PUT -d claim $s3/backups/quoin/{name}")
}

/// This is what an archiver finds whose clocks have stood still while a standby took over.
#[test]
fn an_archiver_yields_to_a_contender_that_has_begun_during_its_term() {
    let Some(mut store) = with_bucket("") else {
        return;
    };
    let archiver = store.archive();
    store.wait_for_archive();
    let renew = record(0, "$((++n))", 4000);
    let contender = (*store).start(&format!(
        "env s3=$s3 bash -c 'while {renew}; do sleep 0.5; done'"
    ));
    store.wait_for_log(archiver, "another archiver is writing to", 1);
    store.ctl("put a 1");
    assert_eq!(store.status()["revision"], 1);
    store.kill(contender);
    assert_eq!(store.wait_for_archive(), 1);
}

#[test]
fn an_archiver_begins_anew_after_a_contender_that_has_come_and_gone() {
    let Some(mut store) = with_bucket("") else {
        return;
    };
    let archiver = store.archive();
    store.wait_for_archive();
    store.run(&record(0, "500", 0));
    store.wait_for_log(archiver, LOST, 1);
    store.wait_for_log(archiver, "archiving", 2);
}

fn wait_for_record(store: &Store, directory: u32, number: u32) {
    let pattern = format!("s3/backups/quoin/leases/{directory}/lease-*-{number}-4000");
    store.wait_for(&format!("ls -d {pattern}"), "");
}

#[test]
fn renewals_in_a_bucket_with_versions_leave_the_markers_of_old_records_behind() {
    let Some((mut store, gateway)) = behind_gateway("", |_: &str| Treatment::Pass) else {
        return;
    };
    enable_versions(&store);
    store.run(&record(9, "1020", 0));
    let holder = store.archive();
    store.wait_for_log(holder, "archiving", 1);
    let standby = store.archive();
    wait_for_record(&store, 10, 4);
    gateway.take_requests();
    wait_for_record(&store, 10, 7);
    let requests = gateway.take_requests();
    let lines = Vec::from_iter(requests.iter().map(|it| it.lines().next().unwrap()));
    let mut of_lease = lines.iter().filter(|line| line.contains("lease"));
    assert!(
        of_lease.all(|line| line.replace("%2f", "/").contains("leases/10/")),
        "{lines:#?}"
    );
    assert_eq!(
        store.run(&format!("{CURL} $s3/backups/quoin/leases/9/closed")),
        "closed"
    );
    assert!(!store.run("ls s3/backups/quoin").contains("lease-"));
    assert!(!store.processes[holder].log().contains(LOST));
    assert!(!store.processes[standby].log().contains("archiving"));
    store.stop(holder);
    store.wait_for_log(standby, "archiving", 1);
}

#[test]
fn an_archiver_that_has_not_renewed_since_a_contender_began_deletes_nothing() {
    let Some(mut store) = with_bucket("") else {
        return;
    };
    allow_all(&mut store);
    // Its lock record lasts for a minute, and the first deletion is due after two intervals.
    let run = format!("quoinctl archive run {ARCHIVE} --interval 4s --keep 1s");
    let archiver = (*store).start(&run);
    store.wait_for_log(archiver, "archiving", 1);
    deny(&mut store, "s3:PutObject", "leases/*");
    store.run(&record(0, "2", 240_000));
    store.wait_for_log(archiver, "another archiver may have started", 1);
}

#[test]
fn records_that_cannot_be_removed_are_long_and_nobody_waits_for_them_twice() {
    // A request for several files gets the status 200 and an error for each, and one for a single file 403.
    for is_single in [false, true] {
        let Some(mut store) = with_bucket("") else {
            return;
        };
        deny(&mut store, "s3:DeleteObject", "*");
        store.exports += &format!("; export AWS_DISABLE_BULK_DELETE={is_single}");
        store.run(&record(0, "7", 100));
        let archiver = (*store).start(&format!("quoinctl archive run {ARCHIVE} --interval 20ms"));
        store.wait_for_log(archiver, "neither merged nor deleted: AccessDenied", 1);
        store.wait_for("ls s3/backups/quoin/leases/0", "-9-240000");
        store.wait_for("ls s3/backups/quoin/leases/0", "00000000000000ab-7-0");
    }
}
