//! The examples in the last release's docs/guide/rust.md. Only the endpoints and the directory of the
//! certificates differ from the page, and the arm `_` in `watch`, which is an upgrade step of 0.11.0.

use quoin::client::{BlockingClient, Client, ClientError, ClientOptions};
use std::error::Error;
use std::path::Path;

pub async fn first_steps(endpoint: &str) -> Result<(), ClientError> {
    let client = Client::new([endpoint], ClientOptions::default());
    client.put("greeting", "hello").await?;
    println!("{:?}", client.get("greeting").await?.body);
    Ok(())
}

pub async fn pipeline(client: &Client) -> Result<(), ClientError> {
    use tokio::task::JoinSet;

    let mut puts = JoinSet::new();
    for number in 0..100_000 {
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

pub fn blocking_pipeline(client: &BlockingClient) -> Result<(), ClientError> {
    use quoin::api::{PutRequest, Request};

    let keys: Vec<String> = (0..100_000)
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

pub async fn watch(client: &Client) -> Result<(), ClientError> {
    use quoin::api::WatchCreate;
    use quoin::client::WatchMessage;

    let mut stream = client.watch_stream();
    // All keys that begin with "/app/": the range excludes its end, and '0' follows '/'.
    stream.watch(&WatchCreate {
        key: b"/app/",
        range_end: b"/app0",
        ..WatchCreate::default()
    });
    loop {
        match stream.next().await? {
            WatchMessage::Events { events, .. } => println!("{events:?}"),
            WatchMessage::Ended { .. } => break,
            _ => {}
        }
    }
    Ok(())
}

pub fn tls(endpoint: &str, pki: &Path, password: &str) -> Result<(), Box<dyn Error>> {
    use quoin::client::{Security, TlsOptions};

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
