//! Reads the variables that `quoinctl certs` prints, for the flags that are not given.

use std::ffi::OsString;

/// As for quoinctl, the first prefix wins if both variables are set.
const PREFIXES: [&str; 2] = ["QUOINCTL_", "ETCDCTL_"];

/// The variables that a load may use, and those that it has used.
pub struct Environment {
    variable: fn(&str) -> Option<OsString>,
    /// The variables that were used, each as `NAME=VALUE`.
    pub used: Vec<String>,
}

impl Environment {
    /// Creates an environment in which `variable` returns the value of a variable.
    pub fn new(variable: fn(&str) -> Option<OsString>) -> Environment {
        Environment {
            variable,
            used: Vec::new(),
        }
    }

    /// Returns the value of a flag, or else that of the variable whose name ends with `suffix`. An empty
    /// variable counts as not set.
    pub fn flag_or_variable(
        &mut self,
        flag: Option<impl Into<OsString>>,
        suffix: &str,
    ) -> Option<OsString> {
        flag.map(Into::into).or_else(|| {
            PREFIXES.iter().find_map(|prefix| {
                let name = format!("{prefix}{suffix}");
                let value = (self.variable)(&name).filter(|value| !value.is_empty())?;
                self.used.push(format!("{name}={}", value.display()));
                Some(value)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_precedes_the_variables_of_quoinctl_and_then_of_etcdctl() {
        let mut environment = Environment::new(|name| match name {
            "QUOINCTL_KEY" => Some("".into()),
            "QUOINCTL_CERT" | "ETCDCTL_CERT" | "ETCDCTL_KEY" => Some("file".into()),
            _ => None,
        });
        for (flag, suffix, value) in [
            (Some("typed"), "CERT", Some("typed")),
            (None, "CERT", Some("file")),
            (None, "KEY", Some("file")),
            (None, "CACERT", None),
        ] {
            let found = environment.flag_or_variable(flag, suffix);
            assert_eq!(found, value.map(OsString::from));
        }
        assert_eq!(environment.used, ["QUOINCTL_CERT=file", "ETCDCTL_KEY=file"]);
    }
}
