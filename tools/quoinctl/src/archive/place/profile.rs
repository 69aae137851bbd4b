//! Reads a profile from the files in `~/.aws`.

use ini::Ini;
use std::collections::BTreeMap;
use std::env;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The entries of a profile that are read, and the variables for which they stand.
const ENTRIES: [(&str, &str); 6] = [
    ("aws_access_key_id", "AWS_ACCESS_KEY_ID"),
    ("aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("aws_session_token", "AWS_SESSION_TOKEN"),
    ("region", "AWS_DEFAULT_REGION"),
    ("endpoint_url", "AWS_ENDPOINT"),
    ("ca_bundle", "AWS_CA_BUNDLE"),
];

/// The entries with which a profile gets its credentials or its endpoint from elsewhere.
const INDIRECT_ENTRIES: [&str; 5] = [
    "role_arn",
    "sso_session",
    "sso_start_url",
    "credential_process",
    "services",
];

/// Adds the variables of the profile that `variables` name, as far as they are not set.
pub fn add_profile(variables: &mut BTreeMap<String, String>) -> Result<(), String> {
    let name = variables.get("AWS_PROFILE").map_or("default", |it| it);
    let path_of = |variable: &str, file: &str| match variables.get(variable) {
        Some(path) => PathBuf::from(path),
        None => env::home_dir().unwrap_or_default().join(".aws").join(file),
    };
    let config = path_of("AWS_CONFIG_FILE", "config");
    let credentials = path_of("AWS_SHARED_CREDENTIALS_FILE", "credentials");

    let mut entries = read_section(&config, &format!("profile {name}"))?;
    if name == "default" {
        entries.extend(read_section(&config, name)?);
    }
    entries.extend(read_section(&credentials, name)?);

    if let Some(entry) = INDIRECT_ENTRIES
        .iter()
        .find(|it| entries.contains_key(**it))
    {
        return Err(format!(
            "the profile '{name}' has {entry}, which is not supported; \
             set the variables that 'aws configure export-credentials --format env' prints"
        ));
    }
    if !entries.contains_key("aws_access_key_id") {
        return Err(format!(
            "{} has no aws_access_key_id for the profile '{name}'; add one, or set AWS_ACCESS_KEY_ID",
            credentials.display()
        ));
    }
    for (entry, variable) in ENTRIES {
        if let Some(value) = entries.remove(entry) {
            variables.entry(variable.to_owned()).or_insert(value);
        }
    }
    Ok(())
}

/// Returns the entries of a section; none if the file or the section is missing.
fn read_section(path: &Path, section: &str) -> Result<BTreeMap<String, String>, String> {
    let file = match Ini::load_from_file_noescape(path) {
        Err(ini::Error::Io(error)) if error.kind() == ErrorKind::NotFound => Ini::new(),
        read => read.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let entries = file.section_all(Some(section)).flat_map(|it| it.iter());
    Ok(entries
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
        .collect())
}
