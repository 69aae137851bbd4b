//! Compares a page in docs/reference with the text that a test has generated, or rewrites the page.

use std::{env, fs};

const REGENERATE: &str =
    "QUOIN_WRITE_REFERENCE=1 cargo test --workspace --lib --bins reference_tests";

/// Fails unless the page at `path` has this title and body; `source` names the directory with the
/// definitions. Writes the page first if `QUOIN_WRITE_REFERENCE` is set.
pub fn check(path: &str, title: &str, source: &str, body: &str) {
    let expected = format!(
        "# {title}\n\n<!-- Generated from the definitions in {source} by: {REGENERATE} -->\n\n{}\n",
        body.trim_end()
    );
    if env::var_os("QUOIN_WRITE_REFERENCE").is_some() {
        fs::write(path, &expected).expect("the page can be written");
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|page| page == expected),
        "{path} differs from the definitions in {source}; regenerate it with: {REGENERATE}"
    );
}
