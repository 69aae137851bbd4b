//! Runs the examples of docs/guide/rust.md. The first one is a whole program, which tests/package/from-git runs.

use crate::{PATIENT_SERVER, client, options, run};
use quoin::api::{OwnedEvent, OwnedKeyValue};
use quoin::client::{BlockingClient, Client};
use quoin_testkit::pki::Files;
use quoin_testkit::{Server, server};
use std::error::Error;
use std::path::Path;

type Outcome = Result<(), Box<dyn Error>>;

async fn prefixes(client: &Client) -> Outcome {
    client.put("/app/color", "blue").await?;
    for pair in client.get_prefix("/app/").await?.body {
        println!("{}", String::from_utf8_lossy(&pair.value));
    }
    client.delete_prefix("/app/").await?;
    Ok(())
}

async fn swap(client: &Client) -> Outcome {
    use quoin::client::txn::{Condition, Get, Put, Txn, TxnOutcome};

    let swap = Txn::new()
        .when(Condition::value_is("price", "12"))
        .then(Put::new("price", "15"))
        .otherwise(Get::new("price"));
    match client.commit(&swap).await?.body {
        TxnOutcome::Succeeded(_) => println!("swapped"),
        TxnOutcome::Failed(current) => println!("the price is {current:?}"),
    }
    Ok(())
}

async fn take(client: &Client) -> Outcome {
    use quoin::client::txn::{Condition, DeletePrefix, GetPrefix, Txn, TxnOutcome};

    let take = Txn::new()
        .when(Condition::absent("paused"))
        .then((GetPrefix::new("/jobs/"), DeletePrefix::new("/jobs/")));
    if let TxnOutcome::Succeeded((jobs, _)) = client.commit(&take).await?.body {
        println!("took {} jobs", jobs.len());
    }
    Ok(())
}

async fn order(client: &Client) -> Outcome {
    use quoin::client::ClientError;
    use quoin::client::txn::{Add, Append, Txn};

    let visits = client.add("visits", 1).await?.body;
    let order = Txn::new().then((
        Add::new("stock", -1).with_floor(0),
        Append::new("/orders/", format!("visit {visits}")),
    ));
    match client.commit(&order).await {
        Ok(_) => println!("ordered"),
        Err(ClientError::OutOfBounds(_)) => println!("sold out"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn lease(client: &Client, serve: impl AsyncFnOnce()) -> Outcome {
    let lease = client.lease_grant(10).await?.body.id;
    let keeper = client.keep_lease(lease).await?;
    client
        .put_with_lease("/workers/a", "10.0.0.7:8080", lease)
        .await?;
    tokio::select! {
        lost = keeper.lost() => return Err(lost.into()),
        () = serve() => {}
    }
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn pipeline(client: &Client) -> Outcome {
    use tokio::task::JoinSet;

    let mut puts = JoinSet::new();
    for number in 0..10_000 {
        let client = client.clone();
        puts.spawn(async move { client.put(format!("/items/{number}"), "new").await });
        if puts.len() == 256 {
            puts.join_next()
                .await
                .expect("the set is not empty")
                .expect("a put does not panic")?;
        }
    }
    for result in puts.join_all().await {
        result?;
    }
    Ok(())
}

fn blocking_pipeline(client: &BlockingClient) -> Outcome {
    use quoin::api::{PutRequest, Request};

    let keys: Vec<String> = (0..10_000)
        .map(|number| format!("/items/{number}"))
        .collect();
    for batch in keys.chunks(1000) {
        let mut puts = Vec::new();
        for key in batch {
            puts.push(client.submit(&Request::Put(PutRequest::new(key.as_bytes(), b"new")))?);
        }
        for put in puts {
            put.wait()?;
        }
    }
    Ok(())
}

async fn watch(
    client: &Client,
    load: impl FnOnce(Vec<OwnedKeyValue>),
    apply: impl Fn(Vec<OwnedEvent>),
) -> Outcome {
    use quoin::client::WatchMessage;

    let listed = client.get_prefix("/app/").await?;
    load(listed.body);
    let mut stream = client.watch_stream();
    stream.watch_prefix_from("/app/", listed.header.revision + 1);
    loop {
        match stream.next().await? {
            WatchMessage::Events { events, .. } => apply(events),
            WatchMessage::Ended { .. } => break,
            _ => {}
        }
    }
    Ok(())
}

async fn errors(endpoints: [String; 1]) -> Outcome {
    use quoin::api::AuthError;
    use quoin::client::{Client, ClientError, ClientOptions};
    use std::time::Duration;

    let options = ClientOptions::default().with_deadline(Duration::from_secs(30));
    let client = Client::new(endpoints, options);
    match client.put("price", "15").await {
        Ok(_) => println!("written"),
        Err(ClientError::Denied(AuthError::PermissionDenied)) => println!("not allowed"),
        Err(ClientError::OutcomeUnknown { .. }) => println!("it may have been written"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn tls(endpoint: &str, pki: &Path, password: &str) -> Outcome {
    use quoin::client::{BlockingClient, ClientOptions, Security, TlsOptions};

    let tls = TlsOptions::default()
        .ca_file(pki.join("ca.crt"))
        .identity_files(pki.join("client.crt"), pki.join("client.key"));
    let security = Security::default()
        .with_tls(tls)?
        .with_user("shop", password);
    let client = BlockingClient::with_security([endpoint], ClientOptions::default(), &security);
    client.put("/shop/orders/1", "paid")?;
    Ok(())
}

#[test]
fn every_example_of_the_guide_is_in_this_file() {
    // The formatter breaks lines, and adds commas at their ends.
    let squeeze = |code: &str| code.replace([' ', '\n', ','], "");
    let source = squeeze(include_str!("guide.rs"));
    // `fixture.rs` tests the last section.
    let page = include_str!("../../docs/guide/rust.md").split_once("## Test your");
    let blocks = page.expect("it has that section").0.split("```rust\n");
    let examples = Vec::from_iter(blocks.skip(2).filter_map(|rest| rest.split("```").next()));
    assert!(!examples.is_empty());
    for example in examples {
        assert!(source.contains(&squeeze(example)), "not tested:\n{example}");
    }
}

fn start() -> (Server, Client) {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = Client::new([server.address.to_string()], options());
    (server, client)
}

fn stored(server: &Server, key: &str) -> Option<OwnedKeyValue> {
    client(server.address).get(key).expect("a read").body
}

#[test]
fn prefixes_and_transactions_change_their_keys() {
    let (server, client) = start();
    run(async {
        prefixes(&client).await.expect("its calls succeed");
        assert_eq!(stored(&server, "/app/color"), None);

        swap(&client).await.expect("a transaction");
        assert_eq!(stored(&server, "price"), None);
        client.put("price", "12").await.expect("a write");
        swap(&client).await.expect("a transaction");
        assert_eq!(stored(&server, "price").expect("a price").value, b"15");

        client.put("/jobs/1", "").await.expect("a write");
        take(&client).await.expect("a transaction");
        assert_eq!(stored(&server, "/jobs/1"), None);
    });
}

#[test]
fn an_order_is_appended_only_while_there_is_stock() {
    let (server, client) = start();
    run(async {
        client.put("stock", "1").await.expect("a write");
        for _ in 0..2 {
            order(&client).await.expect("a transaction");
        }
        let orders = client.get_prefix("/orders/").await.expect("a read");
        assert_eq!(orders.body.len(), 1);
    });
    assert_eq!(stored(&server, "visits").expect("a count").value, b"2");
}

#[test]
fn a_worker_is_registered_while_it_serves() {
    let (server, client) = start();
    let serve = async || assert!(stored(&server, "/workers/a").is_some());
    run(lease(&client, serve)).expect("the lease is kept");
    assert_eq!(stored(&server, "/workers/a"), None);
}

#[test]
fn both_pipelines_write_their_last_key() {
    let (server, client) = start();
    run(pipeline(&client)).expect("all puts");
    blocking_pipeline(&server.client()).expect("all puts");
    assert_eq!(stored(&server, "/items/9999").expect("an item").version, 2);
}

#[test]
fn a_watch_begins_right_after_its_read() {
    let (server, client) = start();
    let writer = server.client();
    writer.put("/app/read", "").expect("a write");
    let load = |pairs: Vec<OwnedKeyValue>| {
        assert_eq!(pairs.len(), 1);
        writer.put("/app/between", "").expect("a write");
    };
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let apply = |events: Vec<OwnedEvent>| sender.send(events).expect("the test waits");
    let events = run(async {
        tokio::select! {
            ended = watch(&client, load, apply) => panic!("the watch has ended: {ended:?}"),
            events = receiver.recv() => events.expect("the sender exists"),
        }
    });
    assert_eq!(events[0].kv.key, b"/app/between");
}

#[test]
fn a_client_with_options_writes() {
    let server = server::start_with(&[PATIENT_SERVER]);
    run(errors([server.address.to_string()])).expect("a write");
    assert_eq!(stored(&server, "price").expect("a price").value, b"15");
}

#[test]
fn a_client_connects_with_tls() {
    let files = Files::new();
    let identity = files.authority.issue("client");
    files.write("ca.crt", &files.authority.pem);
    files.write("client.crt", &identity.cert);
    files.write("client.key", &identity.key);
    let server = files.start("");
    let endpoint = format!("https://{}", server.address);
    tls(&endpoint, files.dir.path(), "secret").expect("a put");
}
