//! The variables `AWS_*`. docs/reference/buckets.md lists them.

use super::connector::Connector;
use super::failure::io_error;
use super::profile::add_profile;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::{ClientOptions, RetryConfig};
use quoin_transport::tls::authorities::Authorities;
use quoin_transport::tls::pem::Source;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, fs, io};

/// Variables that the crate ignores without another one. It would take the machine's role instead.
const ROLE_NEEDS: [(&str, &str); 6] = [
    ("AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    ("AWS_ROLE_SESSION_NAME", "AWS_ROLE_ARN"),
    (
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ),
    (
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    ),
];

/// Further variables that the crate ignores without another one.
const NEEDS: [(&str, &str); 5] = [
    ("AWS_SSE_KMS_KEY_ID", "AWS_SERVER_SIDE_ENCRYPTION"),
    ("AWS_SSE_BUCKET_KEY_ENABLED", "AWS_SERVER_SIDE_ENCRYPTION"),
    ("AWS_SSE_CUSTOMER_KEY_BASE64", "AWS_SERVER_SIDE_ENCRYPTION"),
    ("AWS_PROXY_CA_CERTIFICATE", "AWS_PROXY_URL"),
    ("AWS_PROXY_EXCLUDES", "AWS_PROXY_URL"),
];

/// How to reach one bucket.
pub struct Settings {
    bucket: String,
    /// Those that are set, and not empty.
    variables: BTreeMap<String, String>,
    connector: Connector,
}

/// Leaves out the secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.variables.keys()).finish()
    }
}

impl Settings {
    /// Reads the environment. Refuses settings that would be ignored, or lead to another bucket.
    pub fn read(bucket: &str) -> Result<Settings, String> {
        if !is_name(bucket) {
            return Err("write s3://BUCKET/FOLDER, and name a server with AWS_ENDPOINT_URL".into());
        }
        let variables = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        let mut settings = Settings {
            bucket: bucket.to_owned(),
            variables: variables.collect(),
            connector: Connector::default(),
        };
        if !settings.has("AWS_ACCESS_KEY_ID")
            && (settings.has("AWS_PROFILE") || settings.has("AWS_SHARED_CREDENTIALS_FILE"))
        {
            add_profile(&mut settings.variables)?;
        }
        for (name, setting, value) in settings.known() {
            check_form(setting, value).map_err(|form| format!("{name} must be {form}"))?;
        }
        settings.check_needs(&NEEDS)?;
        settings.check_credentials()?;
        settings.check_token_file()?;
        settings.check_virtual_host()?;
        if let Some(path) = settings.variables.get("AWS_CA_BUNDLE") {
            let bundle = Authorities::read(&Source::File(path.into()))
                .map_err(|error| format!("AWS_CA_BUNDLE: {error}"))?;
            settings.connector.bundle = Some(Arc::new(bundle));
        }
        Ok(settings)
    }

    /// Builds a client; sends nothing.
    pub fn client(&self, options: ClientOptions, sends_checksums: bool) -> io::Result<AmazonS3> {
        let mut retry = RetryConfig {
            retry_timeout: Duration::from_secs(40),
            ..RetryConfig::default()
        };
        retry.backoff.max_backoff = Duration::from_secs(2);
        // Plain HTTP is used only if the endpoint names it.
        let mut builder = AmazonS3Builder::new()
            .with_client_options(options.with_allow_http(true))
            .with_http_connector(self.connector.clone())
            .with_retry(retry);
        if sends_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (_, setting, value) in self.known() {
            builder = builder.with_config(setting, value);
        }
        let builder = builder.with_bucket_name(&self.bucket);
        builder.build().map_err(io_error)
    }

    /// Returns the name, the meaning and the value of each variable that the crate knows.
    fn known(&self) -> impl Iterator<Item = (&str, Setting, &str)> {
        self.variables.iter().filter_map(|(name, value)| {
            let setting = name.to_ascii_lowercase().parse().ok()?;
            Some((name.as_str(), setting, value.as_str()))
        })
    }

    fn has(&self, name: &str) -> bool {
        self.variables.contains_key(name)
    }

    fn is_on(&self, name: &str) -> bool {
        let value = self.variables.get(name).map(|it| it.to_ascii_lowercase());
        matches!(value.as_deref(), Some("1" | "true" | "on" | "yes" | "y"))
    }

    fn check_needs(&self, needs: &[(&str, &str)]) -> Result<(), String> {
        match (needs.iter()).find(|(name, needed)| self.has(name) && !self.has(needed)) {
            Some((name, needed)) => Err(format!("{name} works only together with {needed}")),
            None => Ok(()),
        }
    }

    /// Without credentials, the crate takes those of the machine, even if the user has asked for others.
    fn check_credentials(&self) -> Result<(), String> {
        let has_source = self.has("AWS_ACCESS_KEY_ID")
            || self.has("AWS_WEB_IDENTITY_TOKEN_FILE") && self.has("AWS_ROLE_ARN")
            || self.has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            || self.has("AWS_CONTAINER_CREDENTIALS_FULL_URI")
                && self.has("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
            || self.is_on("AWS_SKIP_SIGNATURE");
        if has_source {
            return Ok(());
        }
        self.check_needs(&ROLE_NEEDS)?;
        if self.is_on("AWS_EC2_METADATA_DISABLED") {
            return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE".into());
        }
        Ok(())
    }

    /// The crate panics if this file cannot be the value of a header. It reports a missing one itself.
    fn check_token_file(&self) -> Result<(), String> {
        let path = self.variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let token = path.and_then(|path| fs::read_to_string(path).ok());
        if token.is_some_and(|it| it.contains(char::is_control)) && !self.has("AWS_ACCESS_KEY_ID") {
            return Err("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE must have no line break".into());
        }
        Ok(())
    }

    /// With this style, the crate sends no name of the bucket besides the endpoint. If that lacks it,
    /// the server takes the first folder for the bucket.
    fn check_virtual_host(&self) -> Result<(), String> {
        let endpoint = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]
            .into_iter()
            .find_map(|name| self.variables.get(name)?.parse::<hyper::Uri>().ok());
        let Some(url) = endpoint.filter(|_| self.is_on("AWS_VIRTUAL_HOSTED_STYLE_REQUEST")) else {
            return Ok(());
        };
        let (bucket, host) = (&self.bucket, url.host().unwrap_or_default());
        if format!("{host}.").starts_with(&format!("{bucket}."))
            || url.path().trim_matches('/') == bucket
        {
            return Ok(());
        }
        Err(format!(
            "with AWS_VIRTUAL_HOSTED_STYLE_REQUEST, the endpoint must name the bucket, as in {bucket}.{host}"
        ))
    }
}

/// Refuses values with which the crate would panic when it signs or sends a request.
fn check_form(setting: Setting, value: &str) -> Result<(), &'static str> {
    let is_url = |url: hyper::Uri| {
        let has_port = url
            .authority()
            .is_some_and(|it| !it.as_str().ends_with(it.host()));
        matches!(url.scheme_str(), Some("http" | "https")) && has_port == url.port_u16().is_some()
    };
    match setting {
        Setting::Endpoint
        | Setting::S3Endpoint
        | Setting::StsEndpoint
        | Setting::MetadataEndpoint
        | Setting::ContainerCredentialsFullUri
            if !value.parse().is_ok_and(is_url) =>
        {
            Err("a URL such as https://host:9000")
        }
        Setting::Region | Setting::DefaultRegion if !is_name(value) => {
            Err("a name such as us-east-1")
        }
        Setting::AccessKeyId | Setting::SecretAccessKey | Setting::Token
            if value.contains(char::is_control) =>
        {
            Err("a single line")
        }
        _ => Ok(()),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}
