//! Says for whom a server takes a client, so that a denial can name the user.

use crate::go_text::quote;
use crate::login::{Login, Proof};
use crate::protection::TlsFlags;
use quoin_transport::Endpoint;
use quoin_transport::tls::certificate::{common_name, parse};
use quoin_transport::tls::pem::Source;
use std::path::Path;

/// Returns how requests to these endpoints are made, such as `as user "app"`. As on the server, a
/// login comes before a certificate.
pub fn describe(login: Option<&Login>, tls: &TlsFlags, endpoints: &[String]) -> String {
    let is_secure = |at: &String| Endpoint::parse(&tls.address(at)).is_ok_and(|it| it.secure);
    let certificate = tls.cert.as_ref().map(Path::new);
    let certificate = certificate.filter(|path| !path.as_os_str().is_empty());
    match (login.map(|login| &login.proof), certificate) {
        (Some(Proof::Password(user, _)), _) => format!("as user {}", quote(user.as_bytes())),
        (Some(Proof::Token(_)), _) => "as the user of --auth-jwt-token".to_owned(),
        (None, Some(path)) if endpoints.iter().any(is_secure) => match name_in(path) {
            Some(name) => format!(
                "as user {}, the common name of {}",
                quote(name.as_bytes()),
                path.display()
            ),
            None => format!("with the certificate {}", path.display()),
        },
        (None, _) => "without a user".to_owned(),
    }
}

/// Returns the name of the user, unless a token hides it.
pub fn name(login: Option<&Login>, tls: &TlsFlags) -> Option<String> {
    match login.map(|login| &login.proof) {
        Some(Proof::Password(user, _)) => Some(user.clone()),
        Some(Proof::Token(_)) => None,
        None => name_in(Path::new(tls.cert.as_ref()?)),
    }
}

/// Returns the common name of a certificate.
fn name_in(path: &Path) -> Option<String> {
    let certificates = Source::File(path.to_owned()).certificates().ok()?;
    let parsed = parse(certificates.first()?).ok()?;
    let name = common_name(&parsed);
    (!name.is_empty()).then(|| name.to_string())
}
