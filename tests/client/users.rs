//! Both clients log in at real servers, and renew their tokens.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::{PATIENT_SERVER, options, run};
use quoin::api::{AuthError, CompactRequest, PutRequest, RangeRequest, Request, WatchCreate};
use quoin::client::recipes::{Election, Lock, RecipeError};
use quoin::client::{
    BlockingClient, BlockingWatchStream, Client, ClientError, Security, WatchMessage, raw,
};
use quoin::wire::{self, Login, Reply};
use quoin_testkit::app_user::{self, PASSWORD};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::server::{self, runtime};
use quoin_testkit::{
    Cluster, PATIENCE, Server, free_address, in_time, wait_for, wait_until, wait_until_async,
};
use serde_json::json;

const CHEAP: &str = "--bcrypt-cost=4";

fn app() -> Security {
    Security::default().with_user("app", PASSWORD)
}

fn blocking(server: SocketAddr, security: &Security) -> BlockingClient {
    BlockingClient::with_security([server.to_string()], options(), security)
}

fn asynchronous(server: SocketAddr, security: &Security) -> Client {
    Client::with_security([server.to_string()], options(), security)
}

fn start(flags: &[&str]) -> Server {
    let server = server::start_with(&[&[CHEAP, PATIENT_SERVER], flags].concat());
    app_user::enable(server.address);
    server
}

fn denial<T: std::fmt::Debug>(result: Result<T, ClientError>) -> Option<AuthError> {
    result.expect_err("it is refused").auth_error()
}

fn key(key: &[u8]) -> WatchCreate<'_> {
    WatchCreate {
        key,
        ..WatchCreate::default()
    }
}

fn next(stream: &mut BlockingWatchStream) -> WatchMessage {
    stream.next(PATIENCE).expect("no error").expect("a message")
}

/// Returns a stream whose watch of `app/k` has been created.
fn watch(client: &BlockingClient) -> BlockingWatchStream {
    let mut stream = client.watch_stream();
    stream.watch(&key(b"app/k"));
    let message = next(&mut stream);
    assert!(
        matches!(message, WatchMessage::Created { .. }),
        "{message:?}"
    );
    stream
}

/// Writes `app/k`, and expects that event next.
fn write_and_receive(client: &BlockingClient, stream: &mut BlockingWatchStream) {
    let revision = client.put("app/k", "v").expect("a write").header.revision;
    match next(stream) {
        WatchMessage::Events { events, .. } => {
            assert_eq!((events.len(), events[0].kv.mod_revision), (1, revision));
        }
        other => panic!("{other:?}"),
    }
}

fn end_of(message: WatchMessage) -> Option<AuthError> {
    match message {
        WatchMessage::Ended { reason, .. } => reason.auth_error(),
        other => panic!("{other:?}"),
    }
}

/// A proxy that counts the logins with a password.
struct Counter {
    address: SocketAddr,
    passwords: Arc<AtomicUsize>,
}

impl Counter {
    fn before(server: SocketAddr) -> Counter {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it has one");
        let passwords = Arc::new(AtomicUsize::new(0));
        let counted = passwords.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Ok(server) = TcpStream::connect(server) else {
                    continue;
                };
                let (sockets, counted) = (Arc::new((client, server)), counted.clone());
                let same = sockets.clone();
                thread::spawn(move || {
                    let _ = Counter::relay(&same.0, &same.1, &counted);
                    same.1.shutdown(Shutdown::Both)
                });
                thread::spawn(move || {
                    let _ = std::io::copy(&mut &sockets.1, &mut &sockets.0);
                    sockets.0.shutdown(Shutdown::Both)
                });
            }
        });
        Counter { address, passwords }
    }

    fn relay(
        mut client: &TcpStream,
        mut server: &TcpStream,
        passwords: &AtomicUsize,
    ) -> std::io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut bytes = vec![0; wire::CLIENT_PREAMBLE_BYTES];
        client.read_exact(&mut bytes)?;
        loop {
            server.write_all(&bytes)?;
            bytes = vec![0; wire::FRAME_HEADER_BYTES];
            client.read_exact(&mut bytes)?;
            let length = u32::from_le_bytes(bytes[4..8].try_into().expect("four bytes"));
            client.take(length.into()).read_to_end(&mut bytes)?;
            let is_password = matches!(wire::decode_login(&bytes), Ok(Login::Password(..)));
            passwords.fetch_add(is_password.into(), Ordering::Relaxed);
        }
    }

    /// Returns the number since the last call.
    fn take(&self) -> usize {
        self.passwords.swap(0, Ordering::Relaxed)
    }
}

#[test]
fn one_password_serves_all_connections_and_a_restart() {
    let (dir, address) = (
        tempfile::tempdir().expect("a temporary directory"),
        free_address(),
    );
    let url = format!("--listen-client-urls=http://{address}");
    let serve = || Server::start_with(&dir.path().join("data"), &[CHEAP, PATIENT_SERVER, &url]);
    let server = serve();
    app_user::enable(address);
    let counter = Counter::before(address);
    let (endpoints, options) = ([counter.address.to_string()], options().with_connections(3));
    let client = BlockingClient::with_security(&endpoints, options.clone(), &app());
    let mut stream = watch(&client);
    let lease = client.lease_grant(600).expect("a lease").body.id;
    let _keeper = client.keep_lease(lease).expect("it is renewed");
    write_and_receive(&client, &mut stream);
    assert!(server.terminate().0.success());
    let _server = serve();
    // Reads find out that the connections have ended; a write might have an unknown outcome.
    (0..3).for_each(|_| drop(client.get("app/k").expect("a read")));
    write_and_receive(&client, &mut stream);
    assert_eq!(counter.take(), 1);
    run(async {
        let client = Client::with_security(&endpoints, options, &app());
        let lock = Lock::new(&client, "app/lock", 600);
        let first = lock.acquire().await.expect("it is free");
        let (second, released) = tokio::join!(lock.acquire(), async {
            let keys = RangeRequest::new(b"app/lock/", b"app/lock0");
            wait_until_async("the second caller waits", async || {
                client.range(keys.clone()).await.expect("a read").body.count == 2
            })
            .await;
            first.release().await
        });
        released.expect("it is released");
        drop(second.expect("it is free again"));
        let refused = Lock::new(&client, "other", 600).acquire().await;
        let Err(RecipeError::Client(error)) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(error.auth_error(), Some(AuthError::PermissionDenied));
    });
    assert_eq!(counter.take(), 1);
}

#[test]
fn expired_tokens_are_renewed_and_each_write_takes_effect_once() {
    with_growing_limit(1_000, |limit| {
        let server = start(&[&format!("--auth-token-ttl={}", limit.as_secs())]);
        let [writer, watcher, submitter] = [(); 3].map(|()| blocking(server.address, &app()));
        let (runtime, tasks) = (runtime(), asynchronous(server.address, &app()));
        let token = app_user::token(server.address, "app").expect("a token");
        let mut old_stream = watch(&watcher);
        let put = Request::Put(PutRequest::new(b"app/submitted", b""));
        for round in 1..=2 {
            write_and_receive(&writer, &mut old_stream);
            watch(&watcher);
            let submitted = submitter.submit(&put).expect("it is queued");
            submitted.wait().expect("a write");
            runtime.block_on(async {
                let put = |client: Client| async move { client.put("app/counted", "").await };
                for put in [(); 20].map(|()| tokio::spawn(put(tasks.clone()))) {
                    put.await.expect("no panic").expect("a write");
                }
                let counted = tasks.get("app/counted").await.expect("a read").body;
                assert_eq!(counted.expect("it exists").version, 20 * round);
            });
            if round == 1 {
                // The tokens have to expire.
                thread::sleep(limit + Duration::from_millis(200));
            }
        }
        let given = blocking(server.address, &Security::default().with_token(&token));
        assert_eq!(denial(given.get("app/k")), Some(AuthError::InvalidToken));
        watch(&blocking(server.address, &app().with_token(&token)));
    });
}

#[test]
fn refusals_are_final_and_name_their_reason() {
    let server = start(&[]);
    let counter = Counter::before(server.address);
    let token = app_user::token(server.address, "app").expect("a token");
    let none = Security::default;
    for (security, error, passwords) in [
        (none(), AuthError::UserEmpty, 0),
        (none().with_token("wrong"), AuthError::InvalidToken, 0),
        (none().with_token(&token), AuthError::PermissionDenied, 0),
        (app(), AuthError::PermissionDenied, 1),
        (none().with_user("app", "wrong"), AuthError::LoginFailed, 1),
        (
            none().with_user("nobody", PASSWORD),
            AuthError::LoginFailed,
            1,
        ),
    ] {
        let refused = blocking(counter.address, &security)
            .put("other", "v")
            .expect_err("it is refused");
        assert!(matches!(refused, ClientError::Denied(_)), "{refused:?}");
        assert_eq!(
            (refused.auth_error(), refused.to_string()),
            (Some(error), error.to_string())
        );
        let mut stream = blocking(counter.address, &security).watch_stream();
        stream.watch(&key(b"other"));
        assert_eq!(end_of(next(&mut stream)), Some(error));
        run(async {
            assert_eq!(
                denial(asynchronous(counter.address, &security).get("other").await),
                Some(error)
            );
            let mut stream = asynchronous(counter.address, &security).watch_stream();
            stream.watch(&key(b"other"));
            assert_eq!(end_of(stream.next().await.expect("a message")), Some(error));
        });
        assert_eq!(counter.take(), 4 * passwords, "{security:?}");
    }
    let (wrong, began) = (
        blocking(counter.address, &none().with_user("app", "wrong")),
        Instant::now(),
    );
    (0..20).for_each(|_| assert_eq!(denial(wrong.get("app/k")), Some(AuthError::LoginFailed)));
    assert!(counter.take() as u64 <= 1 + began.elapsed().as_secs());
    let given = blocking(server.address, &none().with_token(&token));
    write_and_receive(&given, &mut watch(&given));
}

#[test]
fn a_running_client_follows_changes_of_authentication() {
    let server = server::start_with(&[CHEAP, PATIENT_SERVER]);
    let change = |path, body| app_user::change(server.address, path, body);
    let set_password = |password| {
        change(
            "user/changepw",
            json!({"name": "app", "password": password}),
        )
    };
    let (client, runtime) = (blocking(server.address, &app()), runtime());
    let tasks = asynchronous(server.address, &app());
    let (mut stream, mut anonymous) = (watch(&client), watch(&crate::client(server.address)));
    let mut task_stream = tasks.watch_stream();
    task_stream.watch(&key(b"app/task"));
    runtime
        .block_on(in_time("a message", task_stream.next()))
        .expect("it is created");
    // The watches have seen no event since a revision that is compacted.
    let writes = [(); 3].map(|()| client.put("app/other", "").expect("a write"));
    let compaction = CompactRequest {
        revision: writes[2].header.revision,
        physical: false,
    };
    client.compact(compaction).expect("a compaction");
    let mut check = || {
        write_and_receive(&client, &mut stream);
        let written = runtime
            .block_on(tasks.put("app/task", ""))
            .expect("a write");
        let message = runtime
            .block_on(in_time("a message", task_stream.next()))
            .expect("a message");
        let WatchMessage::Events { events, .. } = message else {
            panic!("{message:?}")
        };
        assert_eq!(
            (events.len(), events[0].kv.mod_revision),
            (1, written.header.revision)
        );
    };
    app_user::enable(server.address);
    check();
    assert_eq!(end_of(next(&mut anonymous)), Some(AuthError::UserEmpty));
    // This ends the tokens, although the password is the same.
    set_password(PASSWORD);
    check();
    change("disable", json!({}));
    check();
    change("enable", json!({}));
    check();
    change("user/revoke", json!({"name": "app", "role": "app"}));
    assert_eq!(end_of(next(&mut stream)), Some(AuthError::PermissionDenied));
    assert_eq!(
        denial(client.put("app/k", "")),
        Some(AuthError::PermissionDenied)
    );
    change("user/grant", json!({"user": "app", "role": "app"}));
    let mut stream = watch(&client);
    set_password("another");
    assert_eq!(end_of(next(&mut stream)), Some(AuthError::LoginFailed));
    assert_eq!(
        denial(client.put("app/k", "")),
        Some(AuthError::LoginFailed)
    );
    watch(&blocking(
        server.address,
        &app().with_user("app", "another"),
    ));
}

#[test]
fn calls_and_waiting_recipes_outlast_a_run_of_changes() {
    let secret = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&secret, [b'k'; 32]).expect("it is writable");
    let path = secret.path().display();
    for tokens in ["simple", &format!("jwt,sign-method=HS256,priv-key={path}")] {
        let server =
            server::start_with(&[CHEAP, PATIENT_SERVER, &format!("--auth-token={tokens}")]);
        let address = server.address;
        let change = move |path, body| app_user::change(address, path, body);
        let make_changes = move || {
            app_user::enable(address);
            for round in 0..20 {
                change("role/add", json!({"name": format!("other{round}")}));
            }
            change("user/grant", json!({"user": "app", "role": "app"}));
            let password = json!({"name": "app", "password": PASSWORD});
            change("user/changepw", password);
            change("disable", json!({}));
            change("enable", json!({}));
        };
        run(async {
            let client = asynchronous(address, &app());
            let lock = Lock::new(&client, "app/lock", 600);
            let election = Election::new(&client, "app/vote", 600);
            let holder = lock.acquire().await.expect("it is free");
            let leader = election.campaign(b"1").await.expect("it leads");
            let (second, successor, ()) =
                tokio::join!(lock.acquire(), election.campaign(b"2"), async {
                    let changes = thread::spawn(make_changes);
                    while !changes.is_finished() {
                        client.put("app/k", "").await.expect("a write");
                    }
                    changes.join().expect("no panic");
                    holder.release().await.expect("it is released");
                    leader.resign().await.expect("it resigns");
                });
            drop((second.expect("it is free"), successor.expect("it leads")));
        });
    }
}

#[test]
fn a_token_outlives_its_member_and_a_stream_notices_the_loss_of_the_leader() {
    let mut cluster = Cluster::direct(3).with_flags(&[CHEAP]).started();
    let members = [0, 1, 2].map(|at| cluster.addresses[at].clients);
    app_user::enable(members[0]);
    let counters = members.map(Counter::before);
    let endpoints = counters
        .each_ref()
        .map(|counter| counter.address.to_string());
    let client = BlockingClient::with_security(endpoints, options(), &app());
    let mut stream = watch(&client);
    write_and_receive(&client, &mut stream);
    cluster.stop(0);
    client.get("app/k").expect("a read");
    write_and_receive(&client, &mut stream);
    assert_eq!(counters.iter().map(Counter::take).sum::<usize>(), 1);

    // This user may not read the key with which a stream without a user checks its server.
    let often = options().with_deadline(Duration::from_millis(300));
    let client = BlockingClient::with_security([members[2].to_string()], often, &app());
    let mut stream = wait_for("a watch is created within the short deadline", || {
        let mut stream = client.watch_stream();
        stream.watch(&key(b"app/k"));
        let is_created = matches!(
            stream.next(PATIENCE),
            Ok(Some(WatchMessage::Created { .. }))
        );
        is_created.then_some(stream)
    });
    cluster.kill(1);
    let lacks_leader = |error: ClientError| {
        matches!(
            error.root(),
            ClientError::Refused(quoin::api::Error::NoLeader)
        )
    };
    wait_until("the stream notices the loss", || {
        assert_eq!(
            stream.next(Duration::from_millis(50)).expect("no error"),
            None
        );
        stream.take_failure().is_some_and(lacks_leader)
    });
}

#[test]
fn secrets_appear_in_no_debug_output() {
    let server = start(&[]);
    let token = app_user::token(server.address, "app").expect("a token");
    let mut texts = Vec::new();
    for security in [app(), Security::default().with_token(&token)] {
        let (client, runtime) = (blocking(server.address, &security), runtime());
        let pending = client.submit(&Request::Leases).expect("it is queued");
        texts.push(format!("{security:?} {client:?} {pending:?}"));
        pending.wait().expect("a reply");
        texts.push(format!(
            "{client:?} {:?}",
            watch(&blocking(server.address, &security))
        ));
        let tasks = asynchronous(server.address, &security);
        runtime.block_on(tasks.leases()).expect("a reply");
        texts.push(format!("{tasks:?} {:?}", tasks.watch_stream()));
    }
    let mut connection = raw::Connection::negotiating(raw::Options::default());
    connection
        .login(Login::Password("app", PASSWORD.as_bytes()), 7)
        .expect("it is short");
    texts.push(format!("{connection:?}"));
    let mut socket = server::open_tcp(server.address);
    socket.write_all(connection.to_send()).expect("it is sent");
    while connection.in_flight() > 0 {
        let received = socket.read(connection.space()).expect("a reply");
        assert!(received > 0);
        connection.received(received);
        let reply = connection.next_reply().expect("it is valid");
        assert!(reply.is_none_or(|reply| reply.id == 7 && matches!(reply.body, Reply::Ping)));
    }
    texts.push(format!("{connection:?}"));
    let new_token = String::from_utf8(connection.take_token()).expect("text");
    // All tokens of this server begin in the same way, with the revision of the auth store.
    assert_eq!(new_token[..8], token[..8]);
    for secret in [PASSWORD, &token[..8]] {
        let numbers = format!("{:?}", secret.as_bytes()).replace(['[', ']'], "");
        for text in &texts {
            assert!(!text.contains(secret) && !text.contains(&numbers), "{text}");
        }
    }
}
