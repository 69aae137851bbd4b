//! Keeps a copy of all settings in memory. Reading it sends no request, and a watch keeps it up to
//! date.

use quoin::client::Client;
use quoin::client::recipes::Cache;
use std::error::Error;
use std::time::Duration;

/// Reads its own write, then the writes of all clients, and then a kill switch.
pub async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let settings = Cache::prefix(client, "examples/settings/").await?;

    let written = client.put("examples/settings/colour", "green").await?;
    settings.wait_for_revision(written.header.revision).await?;
    let colour = settings.get("examples/settings/colour");
    let colour = colour.ok_or("it was written")?;
    assert_eq!(colour.value, b"green");

    // After this call, the copy contains every write that was acknowledged before it.
    settings.sync().await?;
    for pair in settings.pairs() {
        let (key, value) = (&pair.key, &pair.value);
        let key = String::from_utf8_lossy(key);
        println!("{key} = {}", String::from_utf8_lossy(value));
    }
    println!("as of revision {}", settings.revision());

    let flags = Cache::builder(client)
        .max_staleness(Duration::from_millis(50))
        .decode(|pair| pair.value == b"on")
        .prefix("examples/flags/")
        .await?;
    match flags.fresh_snapshot() {
        Ok(flags) if flags.decoded("examples/flags/trading") == Some(&true) => println!("trading"),
        Ok(_) => println!("halted"),
        Err(stale) => println!("halted, because {stale}"),
    }
    Ok(())
}
