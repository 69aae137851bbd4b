//! Checks the two promises against each release: a program that was written against it keeps
//! working, and what it has stored opens whole.
//!
//! `fixtures/COMMIT` holds what the real programs of a release have accepted, answered and stored.
//! The script `record` creates it, and it never changes afterwards. Each module here both records
//! and checks one subject.
//!
//! The checks also run quoinctl and quoin-bench. To build these, too, run them alone with:
//!
//! ```text
//! cargo test --workspace --all-features --test releases --test commands --test version
//! ```

#[path = "../support/app_user.rs"]
mod app_user;
mod cluster;
mod commands;
mod contents;
mod fixtures;
mod flags;
mod http;
mod live;

mod loads;
mod logins;
mod native;
mod programs;
#[allow(dead_code, reason = "a program of its own; here it is only compiled")]
mod release_client;
#[path = "../support/server.rs"]
#[allow(dead_code, reason = "other tests use more of it")]
mod server;
mod stores;
#[path = "../support/two_users.rs"]
mod two_users;
mod users;

use fixtures::Fixtures;
use programs::Programs;

/// Defines a module of tests for each release.
macro_rules! releases {
    ($($module:ident: $commit:literal,)*) => {
        /// The commits of all releases, from the oldest to the newest.
        const RELEASES: &[&str] = &[$($commit),*];

        $(mod $module {
            checks! {
                $commit,
                the_server_accepts_its_flags: flags::check,
                its_commands_and_their_flags_exist: commands::check_names,
                its_commands_keep_their_exit_codes: commands::check_exit_codes,
                its_routes_answer: http::check_routes,
                its_metrics_are_exported: http::check_metrics,
                its_client_receives_the_same_bytes: native::check,
                its_stopped_store_opens_whole: stores::check_stopped,
                its_server_grows_into_a_cluster: stores::check_growth,
                its_store_gets_users: users::check,
                its_killed_servers_open_whole: stores::check_killed,
                its_backup_is_restored_whole: stores::check_backup,
            }
        })*
    };
}

macro_rules! checks {
    ($commit:literal, $($name:ident: $module:ident::$check:ident,)*) => {$(
        #[test]
        fn $name() {
            crate::$module::$check(&crate::Fixtures::of($commit));
        }
    )*};
}

releases! {
    release_4e4b940: "4e4b940",
    release_7a8a845a: "7a8a845a",
}

#[test]
fn every_folder_of_fixtures_is_checked() {
    let mut listed = RELEASES.to_vec();
    listed.sort_unstable();
    assert_eq!(Fixtures::commits(), listed);
}

#[test]
#[ignore = "writes fixtures; tests/releases/record runs it"]
fn record_a_release() {
    let commit = std::env::var("QUOIN_RECORD_RELEASE").expect("run tests/releases/record COMMIT");
    let (programs, fixtures) = (Programs::of_release(&commit), Fixtures::create(&commit));
    flags::record(&programs, &fixtures);
    stores::record(&programs, &fixtures);
    commands::record(&programs, &fixtures);
    http::record(&programs, &fixtures);
    native::record(&programs, &fixtures);
}
