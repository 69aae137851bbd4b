//! Runs a job that must not run twice at the same time. The job holds a lock and stops if the lock
//! is lost, and its writes are fenced.

use quoin::client::Client;
use quoin::client::recipes::Lock;
use quoin::client::txn::{Put, Txn};
use std::error::Error;
use std::time::Duration;

/// Runs the job once.
pub async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let lock = Lock::new(client, "examples/lock", 10);
    println!("waiting for the lock");
    let guard = lock.acquire().await?;
    println!("held by {}", String::from_utf8_lossy(guard.key()));

    // Stop the work if the lock is lost, because another client may hold it from then on.
    let result = tokio::select! {
        lost = guard.lost() => return Err(lost.into()),
        result = work() => result,
    };

    // The lock may have been lost a moment ago, so the store checks it again with the write.
    let put = Put::new("examples/lock-result", result);
    let write = Txn::new().when(guard.held()).then(put);
    let written = client.commit(&write).await?;
    if written.body.succeeded() {
        println!("written at revision {}", written.header.revision)
    } else {
        println!("not written: the lock was lost")
    }

    // To protect another store, send guard.fence() with each write; the store must refuse smaller
    // values than the largest one that it has seen.
    println!("fence {}", guard.fence());
    guard.release().await?;
    Ok(())
}

async fn work() -> String {
    tokio::time::sleep(Duration::from_millis(200)).await;
    "done".to_owned()
}
