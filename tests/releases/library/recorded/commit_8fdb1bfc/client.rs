//! Uses what this release has added to `quoin::client`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("client::TlsOptions::ca_file", fn f(a0: quoin::client::TlsOptions, a1: impl std::convert::Into<std::path::PathBuf>) -> Exactly<quoin::client::TlsOptions> { call((a0, a1), <quoin::client::TlsOptions>::ca_file) });
check!("client::TlsOptions::ca_pem", fn f(a0: quoin::client::TlsOptions, a1: impl std::convert::Into<std::vec::Vec<u8>>) -> Exactly<quoin::client::TlsOptions> { call((a0, a1), <quoin::client::TlsOptions>::ca_pem) });
