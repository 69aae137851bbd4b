//! Bootstrap with `--bootstrap-archive`.

use super::site::Site;
use quoin_testkit::{Cluster, Process, wait_until};
use serde_json::json;
use std::fs;

#[test]
fn a_cluster_that_has_lost_all_volumes_never_serves_an_empty_store() {
    let cluster = Cluster::direct(3);
    let archive = cluster.dir().join("archive");
    let flag = format!("--bootstrap-archive={}", archive.display());
    let mut site = Site::new(cluster.with_flags(&[&flag]), 3);
    (0..3).for_each(|at| site.start(at));
    (0..3).for_each(|at| site.wait_until_says(at, "cannot be read"));
    fs::create_dir(&archive).unwrap();
    (0..3).for_each(|at| site.wait_ready(at));
    site.cluster.put(0, "key", "value");
    let mut archiver = Process::start(&mut site.command("archive run archive --interval 200ms"));
    wait_until("the archive has the key", || {
        site.attempt("archive status archive").status.success()
    });
    assert!(archiver.terminate().success());

    (0..3).for_each(|at| site.lose(at));
    (0..3).for_each(|at| site.start(at));
    (0..3).for_each(|at| site.wait_until_says(at, "restore it with --bootstrap-restore"));

    // The first server restores. It takes no write before the others vote, or are given up.
    (0..3).for_each(|at| site.kill(at));
    let restore = ["--bootstrap-restore"];
    site.start_with(1, &restore);
    site.start_with(2, &restore);
    site.wait_until_says(2, "waiting for 'm0'");
    site.start_with(0, &restore);
    site.process(0).wait_for_log("bootstraps cluster");
    site.kill(2);
    site.wait_until_says(
        0,
        "a restored cluster serves once all its members are voters",
    );
    let refused = site.cluster.post(0, "kv/put", &json!({"key": "YQ=="}));
    assert_eq!(refused["message"], "etcdserver: no leader");
    site.start_with(2, &restore);
    (0..3).for_each(|at| site.wait_ready(at));
    (0..3).for_each(|at| site.cluster.assert_value(at, "key", "value"));
    assert_eq!(site.members(), ["m0", "m1", "m2"]);
}
