//! Generates docs/reference/quoinctl.md from the definitions of the commands, and compares it with the page.

use crate::cli::Cli;
use clap::CommandFactory;
use quoin_testkit::{command_reference, reference_page};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/quoinctl.md"
);

#[test]
fn the_page_is_up_to_date() {
    let page = command_reference::generate(Cli::command(), None);
    reference_page::check(PAGE, "quoinctl", "tools/quoinctl/src", &page);
}
