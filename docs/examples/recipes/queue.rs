//! One client adds jobs to a queue, and another takes them. Urgent jobs come first.

use quoin::client::Client;
use quoin::client::recipes::Queue;
use std::error::Error;

/// Adds jobs, and consumes them in three ways.
pub async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let mut producer = Queue::open(client, "examples/queue", 10).await?;
    for job in ["resize 1", "resize 2", "resize 3"] {
        producer.put(job).await?;
    }
    producer.put_with_priority(0, "urgent").await?;

    let mut consumer = Queue::open(client, "examples/queue", 10).await?;
    let first = consumer.take().await?;
    println!("took {}", String::from_utf8_lossy(&first));
    assert_eq!(first, b"urgent");
    // `take` waits for an item; `try_take` returns `None` if the queue is empty.
    while let Some(job) = consumer.try_take().await? {
        println!("took {}", String::from_utf8_lossy(&job));
    }

    // A consumer that may crash during a job claims it. If it does not complete the job, another
    // consumer receives it.
    producer.put("resize 4").await?;
    let claim = consumer.claim().await?;
    println!("does {}", String::from_utf8_lossy(claim.value()));
    consumer.done(&claim).await?;

    // One request completes a batch and claims the next.
    for job in ["resize 5", "resize 6", "resize 7"] {
        producer.put(job).await?;
    }
    let mut batch = consumer.claim_many(2).await?;
    while !batch.is_empty() {
        for claim in &batch {
            println!("does {}", String::from_utf8_lossy(claim.value()));
        }
        batch = consumer.complete_and_claim(&batch, 2).await?;
    }
    producer.close().await?;
    consumer.close().await?;
    Ok(())
}
