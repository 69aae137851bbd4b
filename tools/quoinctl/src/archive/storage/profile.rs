//! A profile in the files of `~/.aws`, with the meaning that it has to the AWS command line.

use super::aws_file::{self, Entries, Section};
use crate::input::read_text;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{env, fmt};

/// The entries with which a profile gets its credentials from elsewhere, even if it has keys.
const SOURCES_BEFORE_KEYS: [&str; 3] = ["role_arn", "sso_account_id", "sso_role_name"];
/// Further entries with which a profile gets its credentials from elsewhere. Keys in the file of
/// credentials take precedence over them, but keys in the config file do not.
const SOURCES_BETWEEN_FILES: [&str; 2] = ["login_session", "credential_process"];

/// Where a profile is.
#[derive(Debug, Clone)]
pub struct Profile {
    /// `None` stands for `default`, which need not exist.
    name: Option<String>,
    config: PathBuf,
    credentials: PathBuf,
    /// Whether a variable names the profile or the file of credentials. Otherwise, the profile is optional.
    pub is_requested: bool,
}

/// What the files say about a profile.
pub struct Contents {
    in_config: Entries,
    in_credentials: Entries,
    config_sections: Vec<Section>,
}

/// How a profile signs.
pub enum Signing {
    Keys(AwsCredential),
    /// With credentials from what this entry names.
    Indirect(&'static str),
    Unspecified,
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let config = self.config.display();
        let credentials = self.credentials.display();
        let name = self.name();
        write!(f, "the profile '{name}' of {credentials} and {config}")
    }
}

impl Profile {
    /// Returns the profile that the variables choose.
    pub fn chosen_by(variables: &BTreeMap<String, String>) -> Profile {
        let path_of = |variable: &str, usual: &str| {
            let path = variables.get(variable).map_or(usual, |it| it);
            let path = shellexpand::env_with_context_no_errors(path, |name| env::var(name).ok());
            match path.strip_prefix("~/") {
                Some(in_home) => env::home_dir().unwrap_or_default().join(in_home),
                None => PathBuf::from(&*path),
            }
        };
        let name = variables
            .get("AWS_PROFILE")
            .or(variables.get("AWS_DEFAULT_PROFILE"));
        Profile {
            name: name.cloned(),
            config: path_of("AWS_CONFIG_FILE", "~/.aws/config"),
            credentials: path_of("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
            is_requested: name.is_some() || variables.contains_key("AWS_SHARED_CREDENTIALS_FILE"),
        }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("default")
    }

    /// Reads both files.
    pub fn read(&self) -> Result<Contents, String> {
        let name = self.name();
        let config_sections = self.read_file(&self.config)?;
        let in_config = config_sections.iter().rfind(|section| {
            is_heading(section, "profile", name) || name == "default" && section.heading == name
        });
        let credentials_sections = self.read_file(&self.credentials)?;
        let in_credentials = credentials_sections.iter().find(|it| it.heading == name);
        if self.name.is_some() && in_config.or(in_credentials).is_none() {
            return Err(format!(
                "{self} does not exist; correct AWS_PROFILE or AWS_DEFAULT_PROFILE"
            ));
        }
        let entries = |section: Option<&Section>| section.map(|it| it.entries.clone());
        Ok(Contents {
            in_config: entries(in_config).unwrap_or_default(),
            in_credentials: entries(in_credentials).unwrap_or_default(),
            config_sections,
        })
    }

    fn read_file(&self, path: &Path) -> Result<Vec<Section>, String> {
        let text = read_text(path).or_else(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
                Ok(String::new())
            }
            // A system service often may not read its home directory. Unless a variable asks for a
            // profile, an unreadable file therefore counts as empty, and other credentials are
            // used.
            ErrorKind::PermissionDenied if !self.is_requested => Ok(String::new()),
            _ => Err(error.to_string()),
        });
        let sections = text.and_then(|text| aws_file::parse(&text));
        sections.map_err(|fault| format!("{}: {fault}", path.display()))
    }
}

/// Returns whether a section has a heading such as `profile "my work"`.
fn is_heading(section: &Section, kind: &str, name: &str) -> bool {
    let words = shlex::split(&section.heading).unwrap_or_default();
    section.heading.starts_with(kind) && words.len() == 2 && words[1] == name
}

impl Contents {
    /// Returns an entry, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.in_credentials.get(name).or(self.in_config.get(name))?;
        Some(value.as_str()).filter(|it| !it.is_empty())
    }

    /// Returns the endpoint for S3. An error completes a sentence whose subject is the profile.
    pub fn endpoint(&self) -> Result<Option<&str>, String> {
        let Some(name) = self.get("services") else {
            return Ok(self.get("endpoint_url"));
        };
        let services = self
            .config_sections
            .iter()
            .rfind(|section| is_heading(section, "services", name))
            .ok_or("names services for which there is no section [services NAME]")?;
        let own = services.entries.get("s3");
        let own = own.and_then(|it| aws_file::nested(it, "endpoint_url"));
        Ok(own.filter(|it| !it.is_empty()).or(self.get("endpoint_url")))
    }

    /// Returns the credentials. An error completes a sentence whose subject is the profile.
    pub fn signing(&self) -> Result<Signing, String> {
        for (sources, entries) in [
            (&SOURCES_BEFORE_KEYS[..], &self.in_credentials),
            (&SOURCES_BETWEEN_FILES[..], &self.in_config),
        ] {
            if let Some(source) = sources.iter().find(|it| self.get(it).is_some()) {
                return Ok(Signing::Indirect(source));
            }
            if entries.contains_key("aws_access_key_id") {
                return keys_of(entries).map(Signing::Keys);
            }
        }
        Ok(Signing::Unspecified)
    }
}

/// The keys belong together, so all come from one file.
fn keys_of(entries: &Entries) -> Result<AwsCredential, String> {
    let optional = |name: &str| match entries.get(name) {
        // The crate would panic when it signs with these.
        Some(value) if value.contains(char::is_control) => Err(format!(
            "has an {name} that is not a single line; the line after it must not be indented"
        )),
        value => Ok(value.filter(|it| !it.is_empty()).cloned()),
    };
    let needed = |name: &str| optional(name)?.ok_or_else(|| format!("lacks {name}"));
    Ok(AwsCredential {
        key_id: needed("aws_access_key_id")?,
        secret_key: needed("aws_secret_access_key")?,
        token: optional("aws_security_token")?.or(optional("aws_session_token")?),
    })
}

/// The keys of a profile. They are read for each request, because other programs renew those that expire.
#[derive(Debug)]
pub struct ProfileKeys {
    profile: Profile,
    last: Mutex<LastRead>,
}

#[derive(Debug)]
struct LastRead {
    /// The last keys that could be read. They stay in use while the files have none, as when
    /// another program is in the middle of renewing them.
    keys: Arc<AwsCredential>,
    fault: Option<String>,
}

impl ProfileKeys {
    /// Begins with the keys that the profile has now.
    pub fn new(profile: Profile, keys: AwsCredential) -> ProfileKeys {
        let keys = Arc::new(keys);
        let last = Mutex::new(LastRead { keys, fault: None });
        ProfileKeys { profile, last }
    }

    fn read(&self) -> Result<AwsCredential, String> {
        match self.profile.read()?.signing() {
            Ok(Signing::Keys(keys)) => Ok(keys),
            Ok(_) => Err(format!("{} has no keys", self.profile)),
            Err(fault) => Err(format!("{} {fault}", self.profile)),
        }
    }
}

#[async_trait::async_trait]
impl CredentialProvider for ProfileKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut last = lock(&self.last);
        match self.read() {
            Ok(keys) => (last.keys, last.fault) = (Arc::new(keys), None),
            Err(fault) if last.fault.as_ref() == Some(&fault) => {}
            Err(fault) => {
                eprintln!("Warning: {fault}; the last keys that were read stay in use");
                last.fault = Some(fault);
            }
        }
        Ok(Arc::clone(&last.keys))
    }
}
