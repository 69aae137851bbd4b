//! Changes metadata that other clients change at the same time. Each change is applied exactly
//! once, to the current state.

use quoin::client::Client;
use quoin::client::recipes::{RecipeError, Transactor};
use std::error::Error;

/// Appends to a list, then moves its contents to another list.
pub async fn run(client: &Client) -> Result<(), Box<dyn Error>> {
    let mut transactor = Transactor::open(client, "examples/receipts", 10).await?;

    // To change one key, pass a function of its value.
    let revision = transactor
        .update("examples/tables", |old| {
            let mut tables = old.unwrap_or_default();
            tables.extend_from_slice(b"users;");
            Some(tables)
        })
        .await?;
    println!("appended at revision {revision}");

    // To change several keys, read them, then set the new values.
    let (moved, revision) = transactor
        .transact(|mut tx| async move {
            let tables = tx.get("examples/tables").await?.unwrap_or_default();
            let mut dropped = tx.get("examples/dropped").await?.unwrap_or_default();
            dropped.extend_from_slice(&tables);
            tx.put("examples/dropped", dropped);
            tx.delete("examples/tables");
            Ok::<_, RecipeError>((tables, tx))
        })
        .await?;
    let moved = String::from_utf8_lossy(&moved);
    println!("moved {moved} at revision {revision}");
    transactor.close().await?;
    Ok(())
}
