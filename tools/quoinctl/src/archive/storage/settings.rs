//! The variables `AWS_*`. docs/reference/buckets.md lists them.

use super::connector::Connector;
use super::failure::io_error;
use super::profile::{Contents, Profile, ProfileKeys, Signing};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::{ClientOptions, RetryConfig};
use quoin_transport::tls::ca_bundle::CaBundle;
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

/// The variables for the endpoint, the strongest first.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// How to reach one bucket.
pub struct Settings {
    bucket: String,
    /// Those that are set, and not empty.
    variables: BTreeMap<String, String>,
    /// Present if a profile has the credentials.
    profile_keys: Option<Arc<ProfileKeys>>,
}

/// Leaves out the secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.variables.keys()).finish()
    }
}

impl Settings {
    /// Reads the environment and the profile. Refuses settings that would be ignored, or lead to another bucket.
    pub fn read(bucket: &str) -> Result<Settings, String> {
        if !is_name(bucket) {
            return Err("use s3://BUCKET/PREFIX, and set the server with AWS_ENDPOINT_URL".into());
        }
        let variables = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        let mut settings = Settings {
            bucket: bucket.to_owned(),
            variables: variables.collect(),
            profile_keys: None,
        };
        let profile = Profile::chosen_by(&settings.variables);
        let contents = profile.read()?;
        let added = settings.add_server_of(&contents);
        added
            .and_then(|()| settings.add_keys_of(&profile, &contents))
            .map_err(|fault| format!("{profile} {fault}"))?;
        for (name, setting, value) in settings.known() {
            check_form(setting, value).map_err(|form| format!("{name} must be {form}"))?;
        }
        settings.check_needs(&NEEDS)?;
        settings.check_credentials()?;
        settings.check_token_file()?;
        settings.check_virtual_host()?;
        Ok(settings)
    }

    /// Sets the variables for which a profile has entries, unless they or stronger ones are set.
    fn add_server_of(&mut self, contents: &Contents) -> Result<(), String> {
        let ignores_endpoint = match self.variables.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS") {
            Some(variable) => Some(variable.as_str()),
            None => contents.get("ignore_configured_endpoint_urls"),
        };
        let needs_endpoint = !ENDPOINTS.iter().any(|name| self.has(name))
            && !ignores_endpoint.is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if needs_endpoint && let Some(url) = contents.endpoint()? {
            check_form(Setting::Endpoint, url)
                .map_err(|form| format!("has an endpoint_url that is not {form}"))?;
            self.variables.insert("AWS_ENDPOINT".into(), url.into());
        }
        let needs_region = !self.has("AWS_REGION") && !self.has("AWS_DEFAULT_REGION");
        if needs_region && let Some(region) = contents.get("region") {
            check_form(Setting::Region, region)
                .map_err(|form| format!("has a region that is not {form}"))?;
            self.variables.insert("AWS_REGION".into(), region.into());
        }
        if let Some(path) = contents.get("ca_bundle") {
            // An error about the file would quote the further lines, which may be secret.
            if path.contains('\n') {
                return Err("has a ca_bundle that is not a single line".into());
            }
            let variable = self.variables.entry("AWS_CA_BUNDLE".into());
            variable.or_insert_with(|| path.into());
        }
        Ok(())
    }

    /// Takes the credentials of a profile, unless a stronger source is set.
    fn add_keys_of(&mut self, profile: &Profile, contents: &Contents) -> Result<(), String> {
        if self.has("AWS_ACCESS_KEY_ID")
            || self.is_on("AWS_SKIP_SIGNATURE")
            || self.has("AWS_WEB_IDENTITY_TOKEN_FILE") && !profile.is_requested
        {
            return Ok(());
        }
        match contents.signing()? {
            Signing::Keys(keys) => {
                self.profile_keys = Some(Arc::new(ProfileKeys::new(profile.clone(), keys)));
            }
            Signing::Indirect(entry) if profile.is_requested => {
                return Err(format!(
                    "has {entry}, which is not supported; \
                     set the variables that 'aws configure export-credentials --format env' prints"
                ));
            }
            Signing::Indirect(entry) => eprintln!(
                "Warning: {profile} has {entry}, which is not supported, so its credentials are not used"
            ),
            Signing::Unspecified if self.has("AWS_SHARED_CREDENTIALS_FILE") => {
                return Err("has no aws_access_key_id; add one, or set AWS_ACCESS_KEY_ID".into());
            }
            Signing::Unspecified => {}
        }
        Ok(())
    }

    /// Reads the CAs anew, because they may have been renewed.
    fn connector(&self) -> io::Result<Connector> {
        let read = |path: &String| CaBundle::read(&Source::File(path.into())).map(Arc::new);
        let bundle = self.variables.get("AWS_CA_BUNDLE").map(read).transpose();
        let bundle = bundle.map_err(|error| io::Error::other(format!("AWS_CA_BUNDLE: {error}")))?;
        Ok(Connector { bundle })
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
            .with_http_connector(self.connector()?)
            .with_retry(retry);
        if let Some(keys) = self.profile_keys.clone() {
            builder = builder.with_credentials(keys);
        }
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

    /// Returns whether the bucket is one of S3 Express.
    pub fn is_directory_bucket(&self) -> bool {
        self.is_on("AWS_S3_EXPRESS")
    }

    fn is_on(&self, name: &str) -> bool {
        let value = self.variables.get(name).map(|it| it.to_ascii_lowercase());
        matches!(value.as_deref(), Some("1" | "true" | "on" | "yes" | "y"))
    }

    fn check_needs(&self, needs: &[(&str, &str)]) -> Result<(), String> {
        match needs
            .iter()
            .find(|(name, needed)| self.has(name) && !self.has(needed))
        {
            Some((name, needed)) => Err(format!("{name} works only together with {needed}")),
            None => Ok(()),
        }
    }

    /// Refuses incomplete credentials. `object_store` would ignore them and use those of the
    /// machine, although the user has asked for others, or has disabled the machine's.
    fn check_credentials(&self) -> Result<(), String> {
        let has_source = self.has("AWS_ACCESS_KEY_ID")
            || self.profile_keys.is_some()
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
            return Err(
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE must not contain a line break".into(),
            );
        }
        Ok(())
    }

    /// With virtual-hosted requests, `object_store` does not add the name of the bucket to a
    /// configured endpoint. So this refuses an endpoint that lacks the name: the server would take
    /// the first directory of each path for the bucket.
    fn check_virtual_host(&self) -> Result<(), String> {
        let endpoint = ENDPOINTS
            .into_iter()
            .find_map(|name| self.variables.get(name)?.parse::<hyper::Uri>().ok());
        let Some(url) = endpoint.filter(|_| self.is_on("AWS_VIRTUAL_HOSTED_STYLE_REQUEST")) else {
            return Ok(());
        };
        let bucket = &self.bucket;
        let host = url.host().unwrap_or_default();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// No client is built, because one without an endpoint would turn to Amazon.
    #[test]
    fn the_endpoint_of_a_profile_can_be_switched_off() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config").display().to_string();
        for (entry, variable, has_endpoint) in [
            ("", None, true),
            ("True", None, false),
            ("", Some("true"), false),
            ("true", Some("false"), true),
        ] {
            let entries = "endpoint_url = http://127.0.0.1:1\nignore_configured_endpoint_urls =";
            fs::write(&path, format!("[default]\n{entries} {entry}")).unwrap();
            let files = ["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];
            let mut variables = BTreeMap::from(files.map(|name| (name.into(), path.clone())));
            let switch = "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS";
            variables.extend(variable.map(|value| (switch.into(), value.into())));
            let contents = Profile::chosen_by(&variables).read().unwrap();
            let mut settings = Settings {
                bucket: "backups".into(),
                variables,
                profile_keys: None,
            };
            settings.add_server_of(&contents).unwrap();
            assert_eq!(settings.has("AWS_ENDPOINT"), has_endpoint);
        }
    }
}
