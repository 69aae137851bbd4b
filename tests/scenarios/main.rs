//! The clients for Rust, Go, Python and C run the same scenarios against real servers; see README.md.

mod certificates;
mod driver;
mod proxy;
mod rust_driver;
mod rust_state;
mod script;
mod writers;

use std::fs;
use std::path::PathBuf;

fn cases() -> PathBuf {
    quoin_testkit::programs::root().join("tests/scenarios/cases")
}

/// Defines a test for each file.
macro_rules! scenarios {
    ($($name:ident,)*) => {
        $(
            #[test]
            fn $name() {
                let path = cases().join(concat!(stringify!($name), ".txt"));
                script::run(&fs::read_to_string(path).unwrap());
            }
        )*

        #[test]
        fn each_file_has_its_test() {
            let names = [$(stringify!($name)),*];
            assert_eq!(fs::read_dir(cases()).unwrap().count(), names.len());
        }
    };
}

scenarios! {
    abandoned_write,
    copied_client,
    deleted_key_of_a_holder,
    failover_after_a_freeze,
    failover_after_a_kill,
    failover_after_a_partition,
    faults_of_a_cluster,
    faults_under_atomic_operations,
    first_write_during_an_outage,
    first_write_to_a_silent_server,
    flood_of_large_results,
    least_permissions,
    long_result_beside_a_timeout,
    long_result_of_a_silent_member,
    long_result_over_a_late_link,
    lost_grant,
    lost_history,
    lost_reply,
    lost_reply_and_token,
    lost_reply_of_an_atomic_operation,
    lost_session_reply,
    recipes_on_a_frozen_member,
    refused_session,
    rejected_write,
    restarts_of_a_server,
    rotated_ca,
    slow_connection,
    slow_upload,
    slow_upload_to_a_cluster,
    writes_beside_a_list,
}
