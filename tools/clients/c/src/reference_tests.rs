//! Compares the header with the definitions, or rewrites it.

use std::path::Path;
use std::{env, fs};

#[test]
fn the_header_is_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    let config = cbindgen::Config::from_file(directory.join("cbindgen.toml"));
    let bindings = cbindgen::Builder::new()
        .with_config(config.expect("the settings are valid"))
        .with_src(directory.join("src/lib.rs"))
        .generate();
    let mut expected = Vec::new();
    bindings.expect("the sources parse").write(&mut expected);

    let path = directory.join("include/quoin.h");
    if env::var_os("QUOIN_WRITE_REFERENCE").is_some() {
        fs::write(&path, &expected).expect("the header can be written");
    }
    assert!(
        fs::read(&path).is_ok_and(|header| header == expected),
        "{} is outdated; regenerate it with: QUOIN_WRITE_REFERENCE=1 cargo test -p quoin-c reference_tests",
        path.display()
    );
}
