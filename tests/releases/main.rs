//! Checks the two promises: a program that follows the manual of the last release keeps working, and
//! what any release has stored opens whole.
//!
//! `fixtures/COMMIT` holds what the real programs of a release have stored, and never changes.
//! `last_release` holds what those of the last release accept and answer, and its manual's examples.
//! The script `record` writes both. Each module here both records and checks one subject.
//!
//! The checks also run quoinctl and quoin-bench. To build these, too, run them alone with:
//!
//! ```text
//! cargo test --workspace --all-features --test releases --test commands --test version
//! ```

mod archives;
mod bucket;
mod changes;
mod closed_sessions;
mod cluster;
mod cluster_versions;
mod commands;
mod compression;
mod contents;
mod declared_users;
mod fixtures;
mod flags;
mod histories;
mod http;
mod journal;
mod journal_format;
mod last_release;
mod live;
mod loads;
mod lock_records;
mod logins;
mod members;
mod native;
mod programs;
mod protected;
#[allow(dead_code, reason = "a program of its own; here it is only compiled")]
mod release_client;
mod self_managing;
mod session_connection;
mod sessions;
mod stores;
mod users;
mod volumes;

use fixtures::Fixtures;
use programs::Programs;
use quoin_testkit::{app_user, server, two_users};

type Recorder = fn(&Programs, &Fixtures);

/// Defines a module for each release, with the common checks and the further ones that it names.
macro_rules! releases {
    ($($module:ident: $commit:literal $(+ $further:ident)*,)*) => {
        /// The commits of all releases, from the oldest to the newest.
        const RELEASES: &[&str] = &[$($commit),*];

        $(mod $module {
            common_checks!($commit);
            $($further!($commit);)*
        })*
    };
}

macro_rules! common_checks {
    ($commit:literal) => {
        checks! {
            $commit,
            its_stopped_store_opens_whole: stores::check_stopped,
            its_server_grows_into_a_cluster: stores::check_growth,
            its_store_gets_users: users::check,
            its_killed_servers_open_whole: stores::check_killed,
            its_backup_is_restored_whole: stores::check_backup,
        }
    };
}

macro_rules! since_0_2_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_users_and_audit_logs_open_whole: protected::check_stores,
            its_backup_with_users_is_restored_whole: protected::check_backup,
            its_cluster_with_changed_members_opens_whole: members::check,
        }
    };
}

macro_rules! since_0_3_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_renewed_log_and_stop_record_open_whole: stores::check_renewed,
            its_backup_in_etcds_format_is_restored_whole: stores::check_etcd_backup,
            its_archive_is_restored_whole: archives::check_restores,
            its_archive_is_continued: archives::check_continuation,
        }
    };
}

macro_rules! since_0_4_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_journal_opens_whole: journal::check,
            its_session_is_continued_and_repeats_no_write: sessions::check,
            its_archive_with_packs_and_a_decision_is_restored_whole: histories::check_restores,
            its_archive_with_packs_and_a_decision_is_continued: histories::check_continuation,
        }
    };
}

macro_rules! since_0_5_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_journal_with_long_keys_opens_whole: journal::check_long_keys,
            its_closed_sessions_and_nonces_are_kept: closed_sessions::check,
            its_archive_with_lock_records_and_a_report_is_restored_whole: lock_records::check_restores,
            its_archive_with_lock_records_and_a_report_is_continued: lock_records::check_continuation,
        }
    };
}

macro_rules! since_0_6_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_compressed_values_open_whole: compression::check_store,
            its_compressed_backup_is_restored_whole: compression::check_backup,
            its_archive_is_compressed: compression::check_archive,
            its_self_managing_cluster_keeps_its_vacancy_and_old_data: self_managing::check,
        }
    };
}

macro_rules! since_0_7_0 {
    ($commit:literal) => {
        checks! {
            $commit,
            its_fenced_store_opens_whole_and_stays_fenced: volumes::check_fenced,
            its_lineage_proves_that_an_old_store_is_redundant: volumes::check_lineage,
            its_ended_history_stays_ended_and_opens_whole: volumes::check_ended,
            its_declared_users_need_no_change: declared_users::check_store,
            its_declarations_create_the_same_users: declared_users::check_file,
        }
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
    release_0_2_0: "cf319b91" + since_0_2_0,
    release_0_3_0: "debe3eb2" + since_0_2_0 + since_0_3_0,
    release_0_4_0: "1c5bc396" + since_0_2_0 + since_0_3_0 + since_0_4_0,
    release_0_5_0: "2247202c" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0,
    release_0_6_0: "cb2be652" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0 + since_0_6_0,
    release_0_7_0: "8fdb1bfc" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0 + since_0_6_0
        + since_0_7_0,
    release_0_8_0: "2597739d" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0 + since_0_6_0
        + since_0_7_0,
    release_0_9_0: "95c6cb5a" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0 + since_0_6_0
        + since_0_7_0,
    release_0_10_0: "1b0f7d45" + since_0_2_0 + since_0_3_0 + since_0_4_0 + since_0_5_0 + since_0_6_0
        + since_0_7_0,
}

const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

/// The releases that have neither users, nor changes of members, nor an audit log.
const BEFORE_USERS: &[&str] = RELEASES.split_at(2).0;
/// The releases that have neither archives, nor stop records, nor backups in etcd's format.
const BEFORE_ARCHIVES: &[&str] = RELEASES.split_at(3).0;
/// The releases that have neither a journal, nor sessions, nor packs and decisions in archives.
const BEFORE_SESSIONS: &[&str] = RELEASES.split_at(4).0;
/// The releases that have neither long records in the journal, nor nonces, nor lock records and reports
/// in archives.
const BEFORE_LONG_RECORDS: &[&str] = RELEASES.split_at(5).0;
/// The releases that have neither compression, nor members that manage themselves.
const BEFORE_COMPRESSION: &[&str] = RELEASES.split_at(6).0;
/// The releases that have neither a lineage, nor fenced stores, nor ended histories, nor declared users.
const BEFORE_LINEAGE: &[&str] = RELEASES.split_at(7).0;

#[test]
fn every_directory_of_fixtures_is_checked() {
    let mut listed = RELEASES.to_vec();
    listed.sort_unstable();
    assert_eq!(Fixtures::commits(), listed);
}

#[test]
#[ignore = "writes fixtures; tests/releases/record runs it"]
fn record_a_release() {
    let commit = std::env::var("QUOIN_RECORD_RELEASE").expect("run tests/releases/record COMMIT");
    let (programs, fixtures) = (Programs::of_release(&commit), Fixtures::create(&commit));
    let chosen = std::env::var("QUOIN_RECORD_MODULES").unwrap_or_default();
    let mut modules: Vec<(&str, Recorder)> = vec![("stores", stores::record)];
    if !BEFORE_USERS.contains(&&commit[..]) {
        modules.push(("protected", protected::record));
        modules.push(("members", members::record));
    }
    if !BEFORE_ARCHIVES.contains(&&commit[..]) {
        modules.push(("archives", archives::record));
        modules.push(("renewed", stores::record_renewed));
    }
    if !BEFORE_SESSIONS.contains(&&commit[..]) {
        modules.push(("journal", journal::record));
        modules.push(("sessions", sessions::record));
        modules.push(("histories", histories::record));
    }
    if !BEFORE_LONG_RECORDS.contains(&&commit[..]) {
        modules.push(("long_keys", journal::record_long_keys));
        modules.push(("closed_sessions", closed_sessions::record));
        modules.push(("claims", lock_records::record));
    }
    if !BEFORE_COMPRESSION.contains(&&commit[..]) {
        modules.push(("compression", compression::record));
        modules.push(("self_managing", self_managing::record));
    }
    if !BEFORE_LINEAGE.contains(&&commit[..]) {
        modules.push(("fenced", volumes::record_fenced));
        modules.push(("ended", volumes::record_ended));
        modules.push(("declared_users", declared_users::record));
    }
    if commit == LAST_RELEASE {
        // This comes last, because the recorded commands use the stores and the archive.
        modules.push(("last_release", last_release::record));
    }
    let names = chosen.split_whitespace();
    modules.retain(|(name, _)| chosen.is_empty() || names.clone().any(|it| it == *name));
    let is_known = chosen.is_empty() || modules.len() == names.count();
    assert!(is_known, "'{chosen}' names a module that records nothing");
    for (name, record) in modules {
        println!("recording {name}");
        record(&programs, &fixtures);
    }
}
