//! Uses what this release has added to `quoin::api`.
//! Written by tests/releases/library/record; do not edit.

use crate::library::exactly::*;

check!("api::AuthError::SetupRequired", fn f() -> quoin::api::AuthError { quoin::api::AuthError::SetupRequired });
check!("api::AuthError::SetupRequired pattern", fn f(value: quoin::api::AuthError) -> () { if let quoin::api::AuthError::SetupRequired = value { } });
check!("api::AuthError::SetupRequired number", const C: () = assert!(quoin::api::AuthError::SetupRequired as i128 == 280););
