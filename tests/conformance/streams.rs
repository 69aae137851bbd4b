//! Compares etcd and quoin below the client libraries: `tests/conformance/go/streams` sends both the same
//! random sequence on raw gRPC streams. `QUOIN_ALIKE_SEED` and `QUOIN_ALIKE_CALLS` apply as in `differential`.

use crate::pki::Files;
use crate::programs::{number, program, root};
use crate::server::from_env;
use crate::server::ports::free_address;
use crate::start_with;
use quoin_testkit::{Etcd, succeed};
use std::process::Command;

/// A step takes about as long as this many calls of the other comparisons.
const CALLS_PER_STEP: u64 = 2;

/// An entry in the program's list of differences.
struct Difference {
    page: String,
    /// The beginning of its row.
    row: String,
    /// Whether the steps should have led to it, but have not.
    is_missed: bool,
}

fn compare(has_jwts: bool) -> Option<Vec<Difference>> {
    let (streams, etcd) = (program("conformance-streams")?, Etcd::find()?);
    let seed = from_env("QUOIN_ALIKE_SEED", 20_261_122);
    let steps = from_env("QUOIN_ALIKE_CALLS", 3000) / CALLS_PER_STEP;
    let (files, mut command) = (Files::new(), Command::new(streams));
    let key = files.path("key");
    let tokens = if has_jwts {
        command.env("JWT_KEY", &key);
        let key = key.display();
        format!("--auth-token=jwt,sign-method=HS256,priv-key={key},ttl=24h")
    } else {
        "--auth-token-ttl=86400".to_owned()
    };
    let flags = ["--bcrypt-cost=4", &tokens];
    let (etcd, server) = (etcd.start_at(free_address(), &flags), start_with(&flags));
    command.args([etcd.address, server.address].map(|address| address.to_string()));
    let said = succeed(command.args([seed, steps].map(|number| number.to_string())));
    println!("{said}");
    assert!(number(&said, "messages") > steps / 2, "{said}");
    let difference = |line: &str| {
        let [page, row, is_expected, count] = Vec::from_iter(line.split('\t')).try_into().ok()?;
        Some(Difference {
            page: page.to_owned(),
            row: row.to_owned(),
            is_missed: is_expected == "true" && count == "0",
        })
    };
    Some(said.lines().filter_map(difference).collect())
}

#[test]
fn random_streams_differ_from_etcds_only_as_listed() {
    let Some((simple, jwts)) = compare(false).zip(compare(true)) else {
        return;
    };
    assert!(!simple.is_empty());
    for (first, second) in simple.iter().zip(&jwts) {
        let Difference { page, row, .. } = first;
        let text = std::fs::read_to_string(root().join("docs/reference/etcd").join(page));
        let has_row = text.expect("a page").contains(&format!("\n| {row}"));
        assert!(has_row, "{page} has no row '{row}'");
        assert!(
            !first.is_missed || !second.is_missed,
            "no step has met '{row}'"
        );
    }
}
