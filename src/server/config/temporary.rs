//! The settings of `--temporary`: its defaults, and the settings that contradict it.

use super::aliases;
use super::error::FlagError;
use super::flags::GivenFlag;
use super::lookup;
use super::settings::Config;
use super::value::boolean;
use crate::logger::LogOutput;

/// The name of the flag.
pub const FLAG: &str = "temporary";

/// The flags that have another default with `--temporary`, so that many servers share a machine.
pub const DEFAULTS: [(&str, &str); 3] = [
    ("listen-client-urls", "http://127.0.0.1:0"),
    ("pin-threads", "false"),
    ("fronts", "0"),
];

/// Checks whether the flag `name` may differ from its default. `spelling` says how the operator has
/// given it.
pub fn check_flag(is_temporary: bool, name: &str, spelling: &str) -> Result<(), FlagError> {
    let name = lookup::find(name).map_or(name, |flag| aliases::resolve(flag).name);
    let why = match name {
        // A forgotten variable or key would make a durable server lose its data.
        FLAG if !is_temporary => {
            return Err(FlagError(format!(
                "{spelling} is refused, because a temporary server deletes its data: pass \
                 --temporary on the command line, or remove the setting"
            )));
        }
        _ if !is_temporary => return Ok(()),
        "data-dir" | "wal-dir" => "keeps its data in a new directory below TMPDIR, and deletes it",
        "socket-reuse-port" => "shares its port with no other server",
        "listen-peer-urls"
        | "initial-advertise-peer-urls"
        | "initial-cluster"
        | "initial-cluster-state"
        | "initial-cluster-file"
        | "discovery-srv"
        | "discovery-endpoints"
        | "discovery-token"
        | "force-new-cluster"
        | "force-new-cluster-on"
        | "bootstrap-archive"
        | "bootstrap-restore"
        | "bootstrap-with-majority" => "starts alone with an empty store",
        _ => return Ok(()),
    };
    Err(contradiction(spelling, why))
}

/// Returns whether the last value of the flag on the command line is true.
pub fn is_requested(command_line: &[GivenFlag]) -> Result<bool, FlagError> {
    let given = command_line.iter().rfind(|(flag, _)| flag.name == FLAG);
    given.map_or(Ok(false), |(_, text)| {
        boolean(text)
            .ok_or_else(|| FlagError(format!("--{FLAG} must be true or false, not '{text}'")))
    })
}

/// Refuses the values of other flags with which a temporary server cannot keep its promises.
pub fn check_values(config: &Config) -> Result<(), FlagError> {
    for (name, urls) in [
        ("listen-client-urls", &config.listen_client),
        ("listen-client-http-urls", &config.listen_http),
        ("listen-metrics-urls", &config.listen_metrics),
    ] {
        // At a known address, clients could take it for a durable server.
        if let Some(url) = urls.iter().find(|url| url.port() != Some(0)) {
            let why = "listens only on free ports, as with http://127.0.0.1:0";
            return Err(contradiction(&format!("'{url}' in --{name}"), why));
        }
    }
    if config.log_outputs.contains(&LogOutput::Stdout) {
        let why = "prints only its URL there";
        return Err(contradiction("'stdout' in --log-outputs", why));
    }
    Ok(())
}

fn contradiction(setting: &str, why: &str) -> FlagError {
    FlagError(format!(
        "{setting} contradicts --temporary, because a temporary server {why}; remove one of the two"
    ))
}

#[cfg(test)]
mod tests {
    use crate::config::parse::variable_name;
    use crate::config::{Command, Config, FlagError, parse, texts};

    /// Parses these flags and variables; `file` is the text of any configuration file.
    fn given(flags: &str, variables: &[(String, String)], file: &str) -> Result<Config, FlagError> {
        let args = flags.split_whitespace().map(str::to_owned);
        match parse(args, variables, |_| Ok(file.to_owned()))? {
            Command::Serve(config) => Ok(*config),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn assert_refused(result: Result<Config, FlagError>, what: &str) {
        let refusal = result.expect_err(what).0;
        assert!(refusal.contains(what), "{refusal}");
    }

    #[test]
    fn it_has_defaults_of_its_own_which_other_settings_override() {
        let config = given("--temporary", &[], "").unwrap();
        assert!(config.is_temporary && !config.pins_threads && !config.polls);
        assert_eq!(texts(&config.listen_client), ["http://127.0.0.1:0"]);
        assert_eq!(config.data_dir.to_str(), Some(""));

        let flags = "--pin-threads --temporary --listen-client-urls=http://[::1]:0 --name=a/b";
        let fronts = [(variable_name("fronts"), "2".to_owned())];
        let config = given(flags, &fronts, "").unwrap();
        assert_eq!((config.pins_threads, config.fronts), (true, Some(2)));
        assert_eq!(texts(&config.listen_client), ["http://[::1]:0"]);

        let config = given("--temporary --config-file=f", &[], "max-txn-ops: 7").unwrap();
        assert_eq!((config.is_temporary, config.txn_ops_max), (true, 7));
        assert_eq!(texts(&config.listen_client), ["http://127.0.0.1:0"]);

        let durable = given("--temporary --temporary=false", &[], "");
        assert_eq!(durable, given("", &[], ""));
    }

    #[test]
    fn only_the_command_line_makes_a_server_temporary() {
        let variable = [(variable_name("temporary"), "true".to_owned())];
        for flags in ["", "--config-file=f"] {
            assert_refused(given(flags, &variable, ""), "ETCD_TEMPORARY is refused");
        }
        let in_file = given("--config-file=f", &[], "temporary: true");
        assert_refused(in_file, "'temporary' in the file 'f' is refused");
        let misspelt = given("--temporary=ture --config-file=f", &[], "");
        assert_refused(misspelt, "must be true or false");
    }

    #[test]
    fn a_contradicting_setting_is_refused_from_every_source() {
        for (name, value) in [
            ("data-dir", "d"),
            ("wal-dir", "d"),
            ("socket-reuse-port", "true"),
            ("listen-peer-urls", "http://a:1"),
            ("initial-advertise-peer-urls", "http://a:1"),
            ("initial-cluster", "default=http://localhost:2380"),
            ("initial-cluster-state", "existing"),
            ("initial-cluster-file", "list"),
            ("discovery-srv", "example.org"),
            ("discovery-token", "token"),
            ("force-new-cluster", "true"),
            ("force-new-cluster-on", "default"),
            ("bootstrap-archive", "archive"),
            ("found-with-majority", "true"),
        ] {
            let variable = [(variable_name(name), value.to_owned())];
            for flags in ["--temporary", "--temporary --config-file=f"] {
                let as_flag = given(&format!("{flags} --{name}={value}"), &[], "");
                assert_refused(as_flag, &format!("--{name} contradicts"));
                let as_variable = given(flags, &variable, "");
                assert_refused(as_variable, &format!("{} contradicts", variable[0].0));
            }
            let file = format!("{name}: {value}");
            let as_key = given("--temporary --config-file=f", &[], &file);
            assert_refused(as_key, &format!("'{name}' in the file 'f' contradicts"));
        }
    }

    #[test]
    fn fixed_addresses_and_a_log_on_standard_output_are_refused() {
        for (name, value) in [
            ("listen-client-urls", "http://localhost:2379"),
            ("listen-client-urls", "unix:///run/quoin.sock"),
            ("listen-client-http-urls", "http://127.0.0.1:1"),
            ("listen-metrics-urls", "http://127.0.0.1:1"),
            ("log-outputs", "stdout"),
        ] {
            let refused = given(&format!("--temporary --{name}={value}"), &[], "");
            assert_refused(refused, &format!("'{value}' in --{name} contradicts"));
        }
    }
}
