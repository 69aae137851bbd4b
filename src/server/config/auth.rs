//! The settings for passwords and tokens. The files that they name are read when the server starts.
//!
//! No message quotes the value of an option, because an operator may have put a key in place of its file.

use super::error::{FlagError, FlagNotice};
use super::value::FlagValue;
use quoin_etcd::go_duration;
use quoin_front::login::jwt::SignMethod;
use quoin_front::login::passwords::{COST_DEFAULT, COSTS};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The life of a token unless the operator chooses another.
const TTL_MS_DEFAULT: u64 = 300_000;
/// The shortest life of a JSON Web Token, whose times are whole seconds.
const JWT_TTL_MS_MIN: u64 = 1_000;

/// How passwords are hashed, and how tokens are made.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuthSettings {
    /// The settings for JSON Web Tokens; `None` for simple tokens.
    pub jwt: Option<JwtSettings>,
    /// For how long a simple token stays valid after its last use.
    pub simple_ttl_ms: u64,
    /// The cost of new password hashes.
    pub bcrypt_cost: u32,
    /// Whether a new cluster refuses keys until authentication is first enabled.
    pub requires_setup: bool,
    /// Whether a user whose password is empty can log in.
    pub allows_empty_passwords: bool,
}

/// The options of `--auth-token=jwt`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    /// How tokens are signed.
    pub method: SignMethod,
    /// The file of the private key, or of the secret.
    pub private_key: Option<PathBuf>,
    /// The file of the public key.
    pub public_key: Option<PathBuf>,
    /// For how long a new token is valid.
    pub ttl_ms: u64,
}

/// The value of a flag that must not be printed.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(pub String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

type Notices = Vec<FlagNotice>;

impl AuthSettings {
    /// Reads `--auth-token`.
    pub(super) fn set_token(
        &mut self,
        value: FlagValue<'_>,
        notices: &mut Notices,
    ) -> Result<(), FlagError> {
        let mut parts = value.or_default().text.split(',');
        let kind = parts.next();
        let mut options = BTreeMap::new();
        for option in parts {
            let (name, value) = option
                .split_once('=')
                .ok_or_else(|| refusal("each option must have the form NAME=VALUE"))?;
            if options.insert(name, value).is_some() {
                return Err(refusal(&format!("the option '{name}' is given twice")));
            }
        }
        self.jwt = match kind {
            Some("simple") => None,
            Some("jwt") => Some(take_jwt(&mut options, notices)?),
            _ => return Err(refusal("it must begin with simple or jwt")),
        };
        let unknown = |name| format!("--auth-token: the unknown option '{name}' is ignored");
        notices.extend(options.into_keys().map(unknown).map(FlagNotice::warn));
        Ok(())
    }

    /// Reads `--auth-token-ttl`. As in etcd, 0 selects the default.
    pub(super) fn set_ttl(
        &mut self,
        value: FlagValue<'_>,
        notices: &mut Notices,
    ) -> Result<(), FlagError> {
        let seconds = value.number::<i128>()?;
        if seconds < 0 {
            let text = format!(
                "--auth-token-ttl: {seconds} is replaced by {}",
                value.default
            );
            notices.push(FlagNotice::warn(text));
        }
        self.simple_ttl_ms = match seconds {
            ..=0 => TTL_MS_DEFAULT,
            _ => u64::try_from(seconds.saturating_mul(1_000)).unwrap_or(u64::MAX),
        };
        Ok(())
    }

    /// Reads `--bcrypt-cost`. As in etcd, the default replaces a cost that bcrypt does not have.
    pub(super) fn set_cost(
        &mut self,
        value: FlagValue<'_>,
        notices: &mut Notices,
    ) -> Result<(), FlagError> {
        let given = value.number::<i128>()?;
        let cost = u32::try_from(given)
            .ok()
            .filter(|cost| COSTS.contains(cost));
        if cost.is_none() {
            notices.push(FlagNotice::warn(format!(
                "--bcrypt-cost: {given} is replaced by {COST_DEFAULT}, because costs range from {} to {}",
                COSTS.start(),
                COSTS.end()
            )));
        }
        self.bcrypt_cost = cost.unwrap_or(COST_DEFAULT);
        Ok(())
    }
}

fn refusal(why: &str) -> FlagError {
    FlagError(format!(
        "--auth-token: {why} (quoin explain 'The keys for tokens cannot be used')"
    ))
}

/// Removes the known options, and returns what they say.
fn take_jwt(
    options: &mut BTreeMap<&str, &str>,
    notices: &mut Notices,
) -> Result<JwtSettings, FlagError> {
    let mut take = |name: &str| options.remove(name).filter(|value| !value.is_empty());
    let name = take("sign-method").unwrap_or_default();
    let method = SignMethod::find(name).ok_or_else(|| {
        let names = SignMethod::ALL.map(SignMethod::name).join(", ");
        refusal(&match name {
            "ES512" => format!("ES512 is not supported; create a key for one of {names}"),
            _ => format!("jwt needs the option sign-method, which must be one of {names}"),
        })
    })?;
    let private_key = take("priv-key");
    let public_key = take("pub-key");
    if private_key
        .iter()
        .chain(&public_key)
        .any(|path| path.contains("-----"))
    {
        return Err(refusal(
            "priv-key and pub-key must name files, not contain the keys",
        ));
    }
    let ttl_ms = match take("ttl").map(go_duration::parse) {
        None => TTL_MS_DEFAULT,
        Some(Some(nanos)) => u64::try_from(nanos / 1_000_000).unwrap_or(0),
        Some(None) => return Err(refusal("ttl must be a duration such as 90s or 5m")),
    };
    if ttl_ms < JWT_TTL_MS_MIN {
        notices.push(FlagNotice::warn(
            "--auth-token: ttl is raised to 1s, the minimum".to_owned(),
        ));
    }
    Ok(JwtSettings {
        method,
        private_key: private_key.map(PathBuf::from),
        public_key: public_key.map(PathBuf::from),
        ttl_ms: ttl_ms.max(JWT_TTL_MS_MIN),
    })
}

#[cfg(test)]
mod tests {
    use crate::config::{Command, Config, parse};

    fn config(line: &str) -> Result<Config, String> {
        let no_file = |_: &str| Err(std::io::ErrorKind::NotFound.into());
        match parse(line.split(' ').map(str::to_owned), &[], no_file) {
            Ok(Command::Serve(config)) => Ok(*config),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.0),
        }
    }

    #[test]
    fn every_number_is_accepted_and_a_replaced_one_is_logged() {
        for (line, expected) in [
            ("--auth-token=", (300_000, 10, 0)),
            (
                "--auth-token=simple --auth-token-ttl=7 --bcrypt-cost=4",
                (7_000, 4, 0),
            ),
            ("--auth-token-ttl=0 --bcrypt-cost=31", (300_000, 31, 0)),
            ("--auth-token-ttl=-1 --bcrypt-cost=3", (300_000, 10, 2)),
            (
                "--auth-token-ttl=18446744073709551615 --bcrypt-cost=32",
                (u64::MAX, 10, 1),
            ),
            ("--auth-token=simple,ttl=1s", (300_000, 10, 1)),
        ] {
            let Config { auth, notices, .. } = config(line).unwrap();
            assert_eq!(auth.jwt, None);
            assert_eq!(
                (auth.simple_ttl_ms, auth.bcrypt_cost, notices.len()),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn the_options_of_jwt_are_read() {
        for (more, expected) in [
            ("", (300_000, 0)),
            (",ttl=1h30m,pub-key=", (5_400_000, 0)),
            (",ttl=-5s,other=x", (1_000, 2)),
        ] {
            let config = config(&format!(
                "--auth-token=jwt,priv-key=a,sign-method=PS384{more}"
            ))
            .unwrap();
            let jwt = config.auth.jwt.unwrap();
            assert_eq!(jwt.method.name(), "PS384");
            assert_eq!((jwt.private_key, jwt.public_key), (Some("a".into()), None));
            assert_eq!((jwt.ttl_ms, config.notices.len()), expected, "{more}");
        }
    }

    #[test]
    fn invalid_options_are_refused_without_their_values() {
        for (value, why) in [
            ("hidden", "simple or jwt"),
            ("jwt,hidden", "NAME=VALUE"),
            ("jwt,ttl=1s,ttl=hidden", "'ttl' is given twice"),
            ("jwt,priv-key=hidden", "needs the option sign-method"),
            ("jwt,sign-method=none", "one of RS256, "),
            ("jwt,sign-method=ES512", "ES512 is not supported"),
            ("jwt,sign-method=HS256,ttl=hidden", "must be a duration"),
            (
                "jwt,sign-method=RS256,priv-key=-----BEGIN\nhidden==",
                "must name files",
            ),
        ] {
            let refusal = config(&format!("--auth-token={value}")).unwrap_err();
            assert!(
                refusal.contains(why) && !refusal.contains("hidden"),
                "{refusal}"
            );
        }
    }

    #[test]
    fn the_user_of_a_discovery_service_needs_a_password() {
        let service = "--discovery-endpoints=127.0.0.1:1 --discovery-token=t";
        let [apart, joined] = ["a --discovery-password=hid:den", "a:hid:den"]
            .map(|user| config(&format!("{service} --discovery-user={user}")).unwrap());
        assert_eq!(apart, joined);
        assert!(!format!("{apart:?}").contains("hid:den"));
        for half in ["--discovery-user=a", "--discovery-password=b"] {
            assert!(config(half).is_ok());
            assert!(
                config(&format!("{service} {half}"))
                    .unwrap_err()
                    .contains("must be set together")
            );
        }
    }
}
