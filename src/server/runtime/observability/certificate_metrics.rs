//! The metric for the expiry of certificates.

use super::text_format::family;
use crate::runtime::tls::TlsContext;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

/// Appends when each certificate in use expires.
pub fn put_certificates(text: &mut String, contexts: &[Arc<TlsContext>]) {
    let name = "quoin_certificate_expiry_timestamp_seconds";
    let what = "The expiry time of each certificate in the TLS files, including the CAs.";
    // Clients and members often share a CA bundle.
    let expiries: BTreeSet<_> = contexts.iter().flat_map(|side| side.expiries()).collect();
    if !expiries.is_empty() {
        family(text, name, "gauge", what);
    }
    for expiry in expiries {
        let file = escape(&expiry.file);
        let common_name = escape(&expiry.name);
        let _ = writeln!(
            text,
            "{name}{{file=\"{file}\",name=\"{common_name}\",serial=\"{}\"}} {}",
            expiry.serial, expiry.seconds
        );
    }
}

fn escape(label: &str) -> String {
    let escaped = label.replace('\\', r"\\").replace('"', "\\\"");
    escaped.replace('\n', r"\n")
}
