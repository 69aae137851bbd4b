//! Finds a valid path from the certificate of the other end to a trusted one.
//!
//! Like Go, this tries every path in which each issuer has exactly the name that the certificate
//! before it gives, so that an expired or cross-signed twin of an intermediate does no harm. aws-lc
//! validates each.

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};
use x509_parser::prelude::X509Certificate;

use super::aws_lc::{self, Invalid, Link};
use super::certificate::alternative_names;
use super::constraints;
use super::rules::{self, fault};

/// The most signatures that one search checks, as in Go. It also bounds the length of a path.
const SIGNATURES_MAX: usize = 100;

/// What a chain is checked for.
#[derive(Clone, Copy)]
pub struct Purpose {
    pub is_server: bool,
    pub time: UnixTime,
}

/// Checks what concerns the leaf alone.
pub fn check_leaf(leaf: &X509Certificate<'_>, purpose: Purpose) -> Result<(), Error> {
    let validity = leaf.validity();
    if seconds(purpose.time) < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if seconds(purpose.time) > validity.not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    if !rules::has_usage(leaf, purpose.is_server) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    rules::check_key(leaf)?;
    rules::check_critical(leaf)
}

/// Succeeds if a valid path leads from the leaf, through some of the intermediates, to one of the
/// trusted certificates.
pub fn find<'c>(
    leaf: &'c X509Certificate<'c>,
    intermediates: &'c [X509Certificate<'c>],
    trusted: &'c [X509Certificate<'c>],
    purpose: Purpose,
) -> Result<(), Error> {
    let mut search = Search {
        intermediates,
        trusted,
        purpose,
        path: vec![leaf],
        signatures: 0,
        of_path: None,
        of_step: None,
    };
    if search.extend() {
        return Ok(());
    }
    let unknown = || CertificateError::UnknownIssuer.into();
    Err(search.of_path.or(search.of_step).unwrap_or_else(unknown))
}

struct Search<'c> {
    intermediates: &'c [X509Certificate<'c>],
    trusted: &'c [X509Certificate<'c>],
    purpose: Purpose,
    /// Begins with the leaf; each certificate has signed the one before.
    path: Vec<&'c X509Certificate<'c>>,
    signatures: usize,
    /// Why the first complete path is not valid. That says more than the next field.
    of_path: Option<Error>,
    /// Why the first signature could not be checked.
    of_step: Option<Error>,
}

impl Search<'_> {
    /// Returns whether the path can be completed to a valid one.
    fn extend(&mut self) -> bool {
        let last = self.path[self.path.len() - 1];
        for (issuers, are_trusted) in [(self.trusted, true), (self.intermediates, false)] {
            for issuer in issuers {
                if issuer.subject().as_raw() != last.issuer().as_raw()
                    || self.path.iter().any(|earlier| is_same(earlier, issuer))
                    || !self.is_signed(last, issuer)
                {
                    continue;
                }
                self.path.push(issuer);
                let is_found = if are_trusted {
                    self.is_valid()
                } else {
                    self.extend()
                };
                self.path.pop();
                if is_found {
                    return true;
                }
            }
        }
        false
    }

    fn may_check(&mut self, signatures: usize) -> bool {
        self.signatures += signatures;
        if self.signatures > SIGNATURES_MAX && self.of_step.is_none() {
            let why = "comes with too many intermediates; keep only those that it needs";
            self.of_step = Some(fault(self.path[0], why));
        }
        self.signatures <= SIGNATURES_MAX
    }

    fn is_signed(&mut self, signed: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
        if !self.may_check(1) {
            return false;
        }
        let checked = rules::check_algorithm(signed).and_then(|()| {
            let why = "or its issuer is malformed; issue them again";
            aws_lc::is_signed_by(signed.as_raw(), issuer.as_raw()).ok_or_else(|| fault(signed, why))
        });
        checked.unwrap_or_else(|error| {
            self.of_step.get_or_insert(error);
            false
        })
    }

    fn is_valid(&mut self) -> bool {
        if !self.may_check(self.path.len() - 1) {
            return false;
        }
        let Err(error) = validate(&self.path, self.purpose) else {
            return true;
        };
        self.of_path.get_or_insert(error);
        false
    }
}

/// Returns whether two certificates stand for the same holder, so that a path has only one of them.
fn is_same(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && alternative_names(one) == alternative_names(other)
}

fn validate(path: &[&X509Certificate<'_>], purpose: Purpose) -> Result<(), Error> {
    let top = path.len() - 1;
    rules::check_form(path[top])?;
    for (place, authority) in path.iter().enumerate().skip(1) {
        check_dates(authority, purpose.time, place == top)?;
        check_ca(authority, purpose)?;
    }
    constraints::check_cost(path)?;
    let mut links = Vec::new();
    for (place, certificate) in path.iter().enumerate() {
        links.push(Link {
            der: certificate.as_raw(),
            name_constraints: constraints::restate(&path[..=place])?,
        });
    }
    aws_lc::validate(&links).map_err(|invalid| match invalid {
        // It is listed only to be accepted itself.
        Invalid::NoCa(place) if place == top => CertificateError::UnknownIssuer.into(),
        Invalid::NoCa(place) => fault(
            path[place],
            "has issued another certificate, but is not marked as a CA; issue it again with CA:TRUE",
        ),
        Invalid::PathLength(place) => fault(
            path[place],
            "allows fewer intermediates below it (pathlen); issue certificates from a CA nearer to \
             it, or put their issuer into the CA bundle",
        ),
        Invalid::NameConstraints(place) => constraints::violation(path[place]),
        Invalid::Policy => fault(
            path[0],
            "lacks a policy that its CAs require; issue it again with that policy",
        ),
        Invalid::Other(place, why) => fault(
            path[place],
            format!("or its issuer is malformed ({why}); issue them again"),
        ),
    })
}

fn check_dates(
    authority: &X509Certificate<'_>,
    time: UnixTime,
    is_trusted: bool,
) -> Result<(), Error> {
    let validity = authority.validity();
    // An open connection is checked for the time of its handshake, and must survive the renewal of
    // its CA.
    let latest = if is_trusted {
        time.max(UnixTime::now())
    } else {
        time
    };
    if seconds(latest) < validity.not_before.timestamp() {
        let why = "is not valid yet; check the clocks of both machines";
        return Err(fault(authority, why));
    }
    if seconds(time) > validity.not_after.timestamp() {
        let remedy = if is_trusted {
            "renew this CA in the CA bundle"
        } else {
            "replace this intermediate in the certificate's file"
        };
        let why = format!("expired on {}; {remedy}", validity.not_after);
        return Err(fault(authority, why));
    }
    Ok(())
}

fn check_ca(authority: &X509Certificate<'_>, purpose: Purpose) -> Result<(), Error> {
    rules::check_key(authority)?;
    rules::check_critical(authority)?;
    // aws-lc refuses this, too, but only says that it has found no issuer.
    let usage = authority.key_usage().ok().flatten();
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        let why = "has issued another certificate, but lacks the key usage keyCertSign; issue it again with that";
        return Err(fault(authority, why));
    }
    if !rules::has_usage(authority, purpose.is_server) {
        let role = if purpose.is_server {
            "server"
        } else {
            "client"
        };
        let why = format!(
            "is a CA that lacks the usage '{role} auth'; issue it again with that, or use another CA"
        );
        return Err(fault(authority, why));
    }
    Ok(())
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
