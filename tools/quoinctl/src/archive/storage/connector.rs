//! Builds the HTTP clients for a bucket, also where the crate's own fails: on a system without
//! CAs, and for a server whose certificate is its own CA.

use super::failure::{BAD_CERTIFICATE, cause_of};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{Certificate, ClientConfigKey, ClientOptions};
use quoin_transport::tls::ca_bundle::CaBundle;
use quoin_transport::tls::certificate::{common_name, hosts, parse};
use quoin_transport::tls::proof::{self, signature_checks};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Builds clients that also trust the certificates of `AWS_CA_BUNDLE`.
#[derive(Debug)]
pub struct Connector {
    pub bundle: Option<Arc<CaBundle>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let Some(bundle) = &self.bundle else {
            return usual_client(options);
        };
        let trusting = with_cas(options.clone(), bundle.certificates())?;
        Ok(HttpClient::new(EitherClient {
            usual: usual_client(&trusting)?,
            exact: exact_client(options, bundle)?,
            needs_exact: AtomicBool::new(false),
        }))
    }
}

fn with_cas(
    options: ClientOptions,
    cas: &[CertificateDer<'_>],
) -> object_store::Result<ClientOptions> {
    cas.iter().try_fold(options, |options, der| {
        Ok(options.with_root_certificate(Certificate::from_der(der)?))
    })
}

/// Returns the crate's client. If the system has no CAs, it gets Mozilla's, unless the user has
/// chosen the empty list.
fn usual_client(options: &ClientOptions) -> object_store::Result<HttpClient> {
    let connector = ReqwestConnector::default();
    match connector.connect(options) {
        Err(error) if cause_of(&error).contains("No CA certificates") => {}
        built => return built,
    }
    let mut options = options.clone().with_no_system_certificates(true);
    if env::var_os("SSL_CERT_FILE").is_none() && env::var_os("SSL_CERT_DIR").is_none() {
        options = with_cas(options, webpki_root_certs::TLS_SERVER_ROOT_CERTS)?;
    }
    connector.connect(&options)
}

/// Returns a client that accepts only servers with one of these very certificates.
fn exact_client(
    options: &ClientOptions,
    bundle: &Arc<CaBundle>,
) -> object_store::Result<HttpClient> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = ExactVerifier {
        bundle: Arc::clone(bundle),
        algorithms: provider.signature_verification_algorithms,
    };
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for these versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let builder = reqwest::Client::builder().tls_backend_preconfigured(tls);
    let built = with_options(builder, options).and_then(reqwest::ClientBuilder::build);
    built
        .map(HttpClient::new)
        .map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: error.into(),
        })
}

/// Applies the options that say where a request goes, what it has, and how long it may take.
fn with_options(
    mut builder: reqwest::ClientBuilder,
    options: &ClientOptions,
) -> reqwest::Result<reqwest::ClientBuilder> {
    let text = |key| options.get_config_value(&key);
    let duration = |key| text(key).and_then(|it| parse_duration(&it));
    if let Some(headers) = options.get_default_headers() {
        builder = builder.default_headers(headers.clone());
    }
    if let Some(agent) = text(ClientConfigKey::UserAgent) {
        builder = builder.user_agent(agent);
    }
    if let Some(url) = text(ClientConfigKey::ProxyUrl) {
        let excludes = text(ClientConfigKey::ProxyExcludes).unwrap_or_default();
        let proxy = reqwest::Proxy::all(url)?;
        builder = builder.proxy(proxy.no_proxy(reqwest::NoProxy::from_string(&excludes)));
    }
    if let Some(limit) = duration(ClientConfigKey::Timeout) {
        builder = builder.timeout(limit);
    }
    if let Some(limit) = duration(ClientConfigKey::ConnectTimeout) {
        builder = builder.connect_timeout(limit);
    }
    if let Some(limit) = duration(ClientConfigKey::ReadTimeout) {
        builder = builder.read_timeout(limit);
    }
    Ok(builder)
}

fn parse_duration(text: &str) -> Option<Duration> {
    text.parse::<jiff::SignedDuration>().ok()?.try_into().ok()
}

/// Uses the crate's client, unless that refuses the certificate of the server. No request has been sent
/// then, so the other client can send it.
#[derive(Debug)]
struct EitherClient {
    usual: HttpClient,
    exact: HttpClient,
    needs_exact: AtomicBool,
}

#[async_trait::async_trait]
impl HttpService for EitherClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !self.needs_exact.load(Ordering::Relaxed) {
            match self.usual.execute(request.clone()).await {
                Err(error) if cause_of(&error).contains(BAD_CERTIFICATE) => {
                    let response = self.exact.execute(request).await;
                    self.needs_exact.store(response.is_ok(), Ordering::Relaxed);
                    return response.map_err(|second| clearer(error, second));
                }
                response => return response,
            }
        }
        let response = self.exact.execute(request).await;
        // After a failure, the next request tries the usual client first again, because the server
        // may have got a certificate that only that client accepts.
        self.needs_exact.store(response.is_ok(), Ordering::Relaxed);
        response
    }
}

/// If the bundle lacks the certificate, the usual client's error says better what is wrong with it.
fn clearer(usual: HttpError, exact: HttpError) -> HttpError {
    if cause_of(&exact).contains("UnknownIssuer") {
        usual
    } else {
        exact
    }
}

#[derive(Debug)]
struct ExactVerifier {
    bundle: Arc<CaBundle>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ExactVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.bundle.certificates().iter().any(|own| own == leaf) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        match self.bundle.check(leaf, &[], Some(name), now) {
            // The name is checked last, so this error means that all other checks have passed. As
            // with curl, a certificate that names no hosts is accepted if its common name matches.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))
                if hosts(leaf).is_empty()
                    && common_name(&parse(leaf)?).eq_ignore_ascii_case(&name.to_str()) => {}
            checked => checked?,
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
