//! Tests of the flags that have a second name.

use super::aliases::resolve;
use super::flags::{FLAGS, Support};
use super::parse::variable_name;
use super::{Command, FlagError, help, parse};

type Setting = (&'static str, &'static str);
type Parsed = Result<Command, FlagError>;

const SOURCES: [fn(&[Setting]) -> Parsed; 3] = [from_args, from_variables, from_file];

fn from_args_and_variables(args: &[Setting], variables: &[Setting]) -> Parsed {
    let args = args.iter().map(|(name, value)| format!("--{name}={value}"));
    let variables: Vec<_> = variables
        .iter()
        .map(|(name, value)| (variable_name(name), (*value).to_owned()))
        .collect();
    parse(args, &variables, |_| Ok(String::new()))
}

fn from_args(settings: &[Setting]) -> Parsed {
    from_args_and_variables(settings, &[])
}

fn from_variables(settings: &[Setting]) -> Parsed {
    from_args_and_variables(&[], settings)
}

fn from_file(settings: &[Setting]) -> Parsed {
    let lines: Vec<_> = settings
        .iter()
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    parse(
        ["--config-file=c".to_owned()],
        &[],
        |_| Ok(lines.join("\n")),
    )
}

#[test]
fn each_alias_matches_its_flag_and_is_left_out_of_the_help() {
    for alias in FLAGS {
        if matches!(alias.support, Support::Alias(_)) {
            let flag = resolve(alias);
            assert!(matches!(flag.support, Support::Supported(_)));
            assert_eq!(alias.value_type, flag.value_type);
            assert_eq!(alias.default, flag.default);
            assert!(!help().contains(alias.name));
        }
    }
}

#[test]
fn an_alias_gives_the_same_settings_and_no_warning() {
    for source in SOURCES {
        let restoring = |archive, restore| {
            source(&[
                ("initial-cluster-state", "auto"),
                ("initial-cluster", "default=http://localhost:2380"),
                (archive, "backup"),
                (restore, "true"),
            ])
        };
        let expected = restoring("bootstrap-archive", "bootstrap-restore").unwrap();
        assert_eq!(
            restoring("founding-archive", "founding-restore"),
            Ok(expected)
        );

        let expected = source(&[("bootstrap-with-majority", "true")]).unwrap();
        assert_ne!(source(&[("name", "default")]).unwrap(), expected);
        assert_eq!(source(&[("found-with-majority", "true")]), Ok(expected));
    }
}

#[test]
fn different_values_under_the_two_names_are_refused() {
    for source in SOURCES {
        for settings in [
            [("bootstrap-archive", "a"), ("founding-archive", "b")],
            [("founding-restore", "true"), ("bootstrap-restore", "false")],
        ] {
            let error = source(&settings).unwrap_err().0;
            assert!(error.contains("have different values"), "{error}");
        }
    }
}

#[test]
fn the_same_value_under_the_two_names_is_accepted() {
    for source in SOURCES {
        source(&[
            ("bootstrap-with-majority", "true"),
            ("found-with-majority", "True"),
        ])
        .unwrap();
    }
}

#[test]
fn the_command_line_overrides_the_variable_of_either_name() {
    for (arg, variable) in [
        ("bootstrap-with-majority", "found-with-majority"),
        ("found-with-majority", "bootstrap-with-majority"),
    ] {
        let args = [(arg, "true")];
        for value in ["false", "invalid"] {
            let parsed = from_args_and_variables(&args, &[(variable, value)]);
            assert_eq!(parsed.unwrap(), from_args(&args).unwrap());
        }
    }
}
