//! The differences of docs/reference/etcd/watches.md.

use super::application::{Application, Library, establish, expect_next_write, put, revision_of};
use crate::raw::{PUT, WATCH, call_all, connect, field, framed, number_of, request, run};
use crate::users::deployment::{anonymous, prefix};
use crate::watch_streams::WatchCall;
use crate::{PATIENT, raw, start_with};
use quoin_etcd::Method;
use quoin_testkit::{Cluster, Etcd, despite_proxy_stalls};
use serde_json::json;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::thread;

/// Writes keys below `long/`, and returns their revisions.
fn write_history(server: SocketAddr, count: i64, value_bytes: usize) -> RangeInclusive<i64> {
    let (before, value) = (put(&anonymous(server), "other"), vec![b'v'; value_bytes]);
    run(async {
        let (client, _) = connect(server).await;
        for numbers in Vec::from_iter(0..count).chunks(20) {
            let put = |number| raw::put(format!("long/{number}").as_bytes(), &value);
            call_all(&client, PUT, numbers.iter().map(put)).await;
        }
    });
    before + 1..=before + count
}

/// The proxy moves a watch to another one of the same keys as soon as a header says that it has caught up.
fn catch_up_beside_a_live_watch(
    applications: &mut [Application],
    server: SocketAddr,
    history: RangeInclusive<i64>,
) {
    let writer = anonymous(server);
    establish(applications, &writer, "live", "long/");
    for application in applications.iter_mut() {
        application.send(&format!("watch old long/ {}", history.start()));
        application.expect_events("old", *history.start()..=history.end() + 1);
    }
    expect_next_write(applications, &writer, "old", "long/");
}

#[test]
fn a_catch_up_in_many_responses_loses_no_event() {
    despite_proxy_stalls(|| {
        for (count, value_bytes) in [(2, 70_000), (900, 5_000)] {
            let server = start_with(&[PATIENT]);
            let mut applications = Application::start_all(server.address, None);
            let history = write_history(server.address, count, value_bytes);
            catch_up_beside_a_live_watch(&mut applications, server.address, history);
        }
    });
}

/// etcd itself loses events beyond 1000 revisions.
#[test]
fn a_catch_up_of_5000_revisions_loses_no_event_behind_the_proxy_of_three_members() {
    despite_proxy_stalls(|| {
        let Some(etcd) = Etcd::find() else { return };
        let cluster = Cluster::start(3);
        let members = Vec::from_iter(cluster.addresses.iter().map(|member| member.clients));
        let history = write_history(members[cluster.leader()], 5_000, 5_000);
        let proxy = etcd.start_proxy(&members);
        let Some(application) = Application::start(Library::ClientV3, proxy.address, None) else {
            return;
        };
        catch_up_beside_a_live_watch(&mut [application], members[0], history);
    });
}

#[test]
fn a_compaction_disturbs_no_other_watch_of_a_stream() {
    despite_proxy_stalls(|| {
        let server = start_with(&[PATIENT]);
        let (mut applications, writer) = (
            Application::start_all(server.address, None),
            anonymous(server.address),
        );
        establish(&mut applications, &writer, "live", "live/");
        let [compacted, kept] = [(); 2].map(|()| put(&writer, "old/"));
        writer.expect(Method::Compact, json!({"revision": kept}));
        for application in &mut applications {
            // This event may have a previous value, which etcd would omit.
            application.send(&format!("watch kept old/ {kept}"));
            application.expect_events("kept", [kept]);
            application.send(&format!("watch compacted old {compacted}"));
            application.expect_error("compacted", &["compacted"]);
            // etcd would drop this request, and confirm the cancellation.
            application.send("progress live");
            application.send("cancel compacted");
            if matches!(application.library, Library::ClientV3 | Library::QuoinGo) {
                assert_eq!(application.next("live"), "progress");
            }
        }
        establish(&mut applications, &writer, "later", "later/");
        expect_next_write(&mut applications, &writer, "live", "live/");
        expect_next_write(&mut applications, &writer, "kept", "old/");
        for application in &mut applications {
            application.assert_none("compacted", "event");
        }
    });
}

/// Watches long keys until even a new connection gets no further such watch. Returns the streams.
async fn use_up_the_watched_keys(server: SocketAddr, key_bytes: usize) -> Vec<WatchCall> {
    let mut creations = (0u32..).map(|number| {
        let mut key = number.to_be_bytes().to_vec();
        key.resize(key_bytes, 0);
        framed(&field(1, &field(1, &key)))
    });
    let mut streams = Vec::new();
    loop {
        let (client, _) = connect(server).await;
        let before = streams.len();
        for creation in creations.by_ref() {
            let mut stream = WatchCall::begin(&client, request(WATCH), creation).await;
            let is_cancelled = number_of(&stream.message().await, 4) == 1;
            if is_cancelled {
                break;
            }
            streams.push(stream);
        }
        if streams.len() == before {
            return streams;
        }
    }
}

#[test]
fn a_watch_beyond_a_limit_is_reported_and_disturbs_no_other() {
    despite_proxy_stalls(|| {
        const KEY_BYTES: usize = 400_000;
        let server = start_with(&[PATIENT, "--fronts=1"]);
        let (mut applications, writer) = (
            Application::start_all(server.address, None),
            anonymous(server.address),
        );
        let runtime = crate::server::runtime();
        let _streams = runtime.block_on(use_up_the_watched_keys(server.address, KEY_BYTES));
        // The first watch of a stream is refused, and then a later one.
        for name in ["first", "second"] {
            for application in &mut applications {
                application.send(&format!("watch {name}-long {} 0", "k".repeat(KEY_BYTES)));
                let reason = match application.library {
                    Library::ClientV3 | Library::QuoinGo => "too many",
                    _ => "compacted",
                };
                application.expect_error(&format!("{name}-long"), &[reason]);
            }
            establish(&mut applications, &writer, name, &format!("{name}/"));
        }
        expect_next_write(&mut applications, &writer, "first", "first/");
    });
}

#[test]
fn a_revision_that_is_too_large_is_reported_and_disturbs_no_other_watch() {
    despite_proxy_stalls(|| {
        let server = start_with(&[PATIENT]);
        let (mut applications, writer) = (
            Application::start_all(server.address, None),
            anonymous(server.address),
        );
        write_history(server.address, 200, 1_400_000);
        establish(&mut applications, &writer, "other", "other/");
        let deleted = revision_of(&writer.expect(Method::DeleteRange, prefix("long/")));
        thread::scope(|scope| {
            for application in &mut applications {
                scope.spawn(move || {
                    application.send(&format!("watch large long/ {deleted}"));
                    application.expect_error("large", &["compacted"]);
                });
            }
        });
        put(&writer, "long/later");
        expect_next_write(&mut applications, &writer, "other", "other/");
        for application in &mut applications {
            application.assert_none("large", "event");
        }
    });
}

/// The server pauses the watches, and continues them from the store.
#[test]
fn a_client_that_stops_reading_loses_no_event() {
    despite_proxy_stalls(|| {
        let server = start_with(&[PATIENT]);
        let (mut applications, writer) = (
            Application::start_all(server.address, None),
            anonymous(server.address),
        );
        establish(&mut applications, &writer, "watch", "long/");
        applications
            .iter()
            .for_each(|it| it.connected_process().freeze());
        let history = write_history(server.address, 400, 100_000);
        for application in &mut applications {
            application.connected_process().resume();
            application.expect_events("watch", history.clone());
        }
        expect_next_write(&mut applications, &writer, "watch", "long/");
    });
}

#[test]
fn a_watch_resumes_or_fails_when_the_server_stops() {
    despite_proxy_stalls(|| {
        let mut cluster = Cluster::direct(1).started();
        let address = cluster.addresses[0].clients;
        let mut applications = Application::start_all(address, None);
        establish(&mut applications, &anonymous(address), "watch", "key/");
        cluster.stop(0);
        cluster.restart(0);
        let revision = put(&anonymous(address), "key/");
        for application in &mut applications {
            match application.library {
                Library::ClientV3 | Library::QuoinGo | Library::Proxy => {
                    application.expect_events("watch", [revision])
                }
                _ => application.expect_error("watch", &["server stopped"]),
            }
        }
    });
}
