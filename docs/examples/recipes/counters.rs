//! Numbers that many clients share: a stock, ids, and a rate limit. Each change is one request.

use quoin::client::Client;
use quoin::client::recipes::{Counter, IdAllocator, RateLimiter};
use std::error::Error;
use std::time::Duration;

/// Fills a stock, and sells it at a limited rate.
pub async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let stock = Counter::new(client, "examples/stock");
    let mut order_ids = IdAllocator::new(client, "examples/order-ids", 100);
    let limiter = RateLimiter::new(client, "examples/orders", 2, Duration::from_millis(200));

    stock.add(3).await?;
    loop {
        // `try_acquire` returns false instead of waiting for the next window.
        limiter.acquire().await?;
        // However many clients sell, the stock never falls below 0.
        let Some(left) = stock.add_within(-1, 0..=i64::MAX).await? else {
            break;
        };
        println!("order {}; {left} left", order_ids.next_id().await?);
    }
    Ok(())
}
