//! Checks that the tests and the benchmarks share one gRPC client, instead of driving the h2 crate.

use super::{leading_name, sources};

/// The client of the tests and the benchmarks, and that of the product.
const CLIENTS: [&str; 2] = ["bench/kit/src/grpc.rs", "src/transport/grpc/connection.rs"];

/// Returns whether the code names the client module of the h2 crate, also in a list of imports.
fn uses_h2_client(code: &str) -> bool {
    code.split("h2::").skip(1).any(|path| {
        if path.starts_with('{') {
            let (list, _) = path.split_once(';').unwrap_or_default();
            let mut names = list.split(['{', ',']).map(leading_name);
            names.any(|name| name == "client")
        } else {
            leading_name(path) == "client"
        }
    })
}

#[test]
fn only_two_files_use_the_client_of_the_h2_crate() {
    let mut users = sources(&["src", "storage", "bench", "tools", "tests"]);
    users.retain(|(name, code)| !name.starts_with("tests/tidy/") && uses_h2_client(code));
    users.sort();
    let names = Vec::from_iter(users.iter().map(|(name, _)| name.as_str()));
    assert_eq!(names, CLIENTS, "use `quoin_bench_kit::grpc`");
}

#[test]
fn the_client_is_found_in_a_path_and_in_a_list_of_imports() {
    assert!(uses_h2_client("h2::client::handshake(socket)"));
    assert!(uses_h2_client("use h2::{Reason, client::Builder};"));
    assert!(!uses_h2_client("use h2::{Ping, server}; f(a, client);"));
    assert!(!uses_h2_client("h2::server::handshake(client)"));
}
