//! Generates docs/reference/quoin-bench.md from the definitions of the commands, and compares it with the page.

use crate::cli::Cli;
use clap::CommandFactory;
use quoin_testkit::{command_reference, reference_page};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../docs/reference/quoin-bench.md"
);

#[test]
fn the_page_is_up_to_date() {
    let page = command_reference::generate(Cli::command(), Some("put"));
    reference_page::check(PAGE, "quoin-bench", "bench/src", &page);
}
