//! Reads the keys with which tokens are signed and verified.

use crate::config::{AuthSettings, JwtSettings};
use quoin_data::start_error::StartError;
use quoin_front::login::jwt::{Jwt, KeyError};
use quoin_front::login::tokens::Tokens;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the kind of tokens that the operator has chosen.
pub fn open(settings: &AuthSettings) -> Result<Tokens, StartError> {
    match &settings.jwt {
        None => Ok(Tokens::Simple(settings.simple_ttl_ms)),
        Some(jwt) => {
            seed_random_generator()?;
            open_jwt(jwt)
                .map(Tokens::Jwt)
                .map_err(StartError::TokenKeys)
        }
    }
}

/// Signatures need random numbers, and AWS-LC computes for about 0.1 s before its first one. With the low priority
/// of a flood of logins on a busy core, that would take seconds of the first token's life.
fn seed_random_generator() -> Result<(), StartError> {
    let seeded = aws_lc_rs::rand::fill(&mut [0]).map_err(io::Error::other);
    seeded.map_err(StartError::system("the random generator cannot be seeded"))
}

fn open_jwt(settings: &JwtSettings) -> Result<Jwt, String> {
    let JwtSettings {
        method,
        private_key,
        public_key,
        ttl_ms,
    } = settings;
    let describe = |option: &str, path: &Option<PathBuf>| {
        let path = path.as_deref().unwrap_or(Path::new(""));
        format!("the file {} ({option})", path.display())
    };
    let private_file = describe("priv-key", private_key);
    let public_file = describe("pub-key", public_key);
    let private = private_key
        .as_deref()
        .map(read)
        .transpose()
        .map_err(|error| {
            // Nothing distinguishes a secret from a relative path.
            let may_be_secret = method.is_symmetric()
                && private_key
                    .iter()
                    .all(|path| path.is_relative() && !path.exists());
            if may_be_secret {
                format!("priv-key must name a file that contains the secret: {error}")
            } else {
                format!("{private_file} cannot be read: {error}")
            }
        })?;
    let public = public_key.as_deref().map(read).transpose();
    let public = public.map_err(|error| format!("{public_file} cannot be read: {error}"))?;
    let name = method.name();
    Jwt::new(*method, private.as_deref(), public.as_deref(), *ttl_ms).map_err(|error| match error {
        KeyError::Missing if method.is_symmetric() => {
            format!("{name} needs priv-key, a file with the secret")
        }
        KeyError::Missing => {
            format!("{name} needs priv-key, or pub-key if the server only verifies tokens")
        }
        KeyError::Private(what) => format!("{private_file} {what}"),
        KeyError::Public(what) => format!("{public_file} {what}"),
        KeyError::Mismatch => format!(
            "the keys in {private_file} and {public_file} do not match; priv-key alone is enough"
        ),
    })
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        Err(io::Error::other("it is longer than 1 MiB"))
    } else {
        Ok(bytes)
    }
}
