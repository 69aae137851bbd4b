//! Reads the flags from the command line, the environment or a file. The syntax is that of Go's flag
//! package.

use super::aliases;
use super::builder::ConfigBuilder;
use super::error::{FlagError, FlagNotice};
use super::file;
use super::flags::{self, FLAGS, Flag, GivenFlag, Successor, Support, ValueType};
use super::ignored::{self, IgnoredSetting};
use super::lookup;
use super::settings::Config;
use super::spelling::edit_distance;
use super::temporary;
use super::value::{FlagValue, boolean};
use std::ffi::OsString;

/// The prefix of flags in the environment.
const PREFIX: &str = "ETCD_";

/// Known variables that begin with `ETCD_` and do not stand for a flag.
const OTHER_VARIABLES: &[&str] = &["ETCD_UNSUPPORTED_ARCH", "ETCD_VERSION"];

/// Returns the name of a flag's variable.
pub fn variable_name(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the variables that are text. Refuses the variable of a flag if it is not, because the
/// server would start without the setting.
pub fn decode_variables(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, FlagError> {
    let mut decoded = Vec::new();
    for (key, value) in variables {
        let key = key.to_string_lossy().into_owned();
        match value.into_string() {
            Ok(value) => decoded.push((key, value)),
            // The value may be a password.
            Err(_) if FLAGS.iter().any(|flag| variable_name(flag.name) == key) => {
                return Err(FlagError(format!("the value of {key} is not UTF-8")));
            }
            Err(_) => {}
        }
    }
    Ok(decoded)
}

/// The action that the command line requests.
#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    /// Run the server.
    Serve(Box<Config>),
    /// Print the version.
    Version,
    /// Print the flags.
    Help,
    /// Print the section of the page on troubleshooting that has this title, or the list of titles.
    Explain(String),
}

/// Parses a command line without the program's name. Flags that are not given are read from the
/// environment, from `ETCD_` followed by the flag's name in capitals with underscores. If the
/// command line or the environment names a configuration file, `read_file` returns its text, and
/// all other settings but `--temporary` are ignored, unless that would drop a protection.
pub fn parse(
    args: impl IntoIterator<Item = String>,
    variables: &[(String, String)],
    read_file: impl Fn(&str) -> std::io::Result<String>,
) -> Result<Command, FlagError> {
    let command_line = match read_args(args)? {
        Args::Prints(command) => return Ok(command),
        Args::Flags(flags) => flags,
    };
    let mut builder = ConfigBuilder::default();
    for flag in FLAGS.iter().filter(|flag| !flag.default.is_empty()) {
        if let Support::Supported(setter) = flag.support {
            setter(&mut builder, value_of(flag, flag.default))?;
        }
    }
    set_temporary(&mut builder, &command_line, variables)?;
    let given = command_line.iter().rev();
    let mut given = given.filter(|(flag, _)| flag.name == "config-file");
    let path = given.next().map(|(_, path)| path.as_str());
    let path = path.filter(|path| !path.is_empty());
    let config = match path.or_else(|| variable(variables, "config-file")) {
        Some(path) => {
            let text = read_file(path).map_err(|error| {
                FlagError(format!("--config-file: '{path}' cannot be read: {error}"))
            })?;
            set_from_file(&mut builder, path, &text)?;
            let mut config = builder.build()?;
            let ignored = changed_settings(&command_line, variables);
            ignored::check(&ignored, path, &mut config)?;
            config
        }
        None => {
            aliases::check_conflicts(&command_line, |name| format!("--{name}"))?;
            set_from_environment(&mut builder, variables, &command_line)?;
            for (flag, value) in former_first(&command_line) {
                set_flag(&mut builder, flag, value)?;
            }
            builder.build()?
        }
    };
    if config.is_temporary {
        temporary::check_values(&config)?;
    }
    Ok(Command::Serve(Box::new(config)))
}

/// Applies `--temporary` before all other settings, because it changes their defaults. Refuses the
/// flags and variables that contradict it, even if a configuration file overrides them.
fn set_temporary(
    builder: &mut ConfigBuilder,
    command_line: &[GivenFlag],
    variables: &[(String, String)],
) -> Result<(), FlagError> {
    let is_temporary = temporary::is_requested(command_line)?;
    for setting in changed_settings(command_line, variables) {
        temporary::check_flag(is_temporary, setting.value.name, &setting.spelling)?;
    }
    builder.config.is_temporary = is_temporary;
    builder.config.change_rules.is_temporary = is_temporary;
    if is_temporary {
        for (name, text) in temporary::DEFAULTS {
            let flag = lookup::find(name).expect("a test checks the defaults");
            set_flag(builder, flag, text)?;
        }
    }
    Ok(())
}

/// Returns the flags and variables that differ from their defaults, whatever a configuration file says.
fn changed_settings<'v>(
    command_line: &'v [GivenFlag],
    variables: &'v [(String, String)],
) -> Vec<IgnoredSetting<'v>> {
    let setting = |flag: &'static Flag| {
        let given = command_line.iter().rfind(|(it, _)| it.name == flag.name);
        let (spelling, text) = match given {
            Some((_, text)) => (format!("--{}", flag.name), text.as_str()),
            None => (variable_name(flag.name), variable(variables, flag.name)?),
        };
        let value = value_of(flag, text);
        (!flag.is_default(text)).then_some(IgnoredSetting { spelling, value })
    };
    FLAGS.iter().filter_map(setting).collect()
}

/// Returns the variable of a flag. As in etcd, an empty variable counts as unset.
fn variable<'v>(variables: &'v [(String, String)], flag: &str) -> Option<&'v str> {
    let key = variable_name(flag);
    let found = variables.iter().find(|(known, _)| *known == key);
    let value = found.map(|(_, value)| value.as_str());
    value.filter(|value| !value.is_empty())
}

fn set_from_file(builder: &mut ConfigBuilder, path: &str, text: &str) -> Result<(), FlagError> {
    let contents = file::read(text)?;
    aliases::check_conflicts(&contents.flags, |name| format!("'{name}'"))
        .map_err(|error| FlagError(format!("--config-file: {error}")))?;
    builder.add_notice(FlagNotice::info(format!(
        "all settings come from the file '{path}'; flags and variables are ignored"
    )));
    for key in contents.unknown_keys {
        builder.add_notice(FlagNotice::warn(format!(
            "the unknown key '{key}' in the configuration file is ignored"
        )));
    }
    for ambiguity in contents.ambiguities {
        builder.add_notice(FlagNotice::warn(ambiguity));
    }
    for (flag, value) in former_first(&contents.flags) {
        if !flag.is_default(value) {
            let spelling = format!("'{}' in the file '{path}'", flag.name);
            temporary::check_flag(builder.config.is_temporary, flag.name, &spelling)?;
        }
        set_or_ignore_former(builder, flag, value)?;
    }
    builder.config.unmerged_data_dir = contents.unmerged_data_dir.map(Into::into);
    builder.prefer_discovery_to_default_cluster();
    Ok(())
}

/// Sets the flags that are in the environment and not on the command line.
fn set_from_environment(
    builder: &mut ConfigBuilder,
    variables: &[(String, String)],
    command_line: &[GivenFlag],
) -> Result<(), FlagError> {
    let is_given = |name: &str| {
        command_line
            .iter()
            .any(|(flag, _)| aliases::resolve(flag).name == name)
    };
    let mut from_variables = Vec::new();
    for flag in lookup::all().filter(|flag| flag.is_setting()) {
        if !is_given(aliases::resolve(flag).name)
            && let Some(value) = variable(variables, flag.name)
        {
            set_or_ignore_former(builder, flag, value)
                .map_err(|error| FlagError(format!("{}: {error}", variable_name(flag.name))))?;
            from_variables.push((flag, value.to_owned()));
        }
    }
    aliases::check_conflicts(&from_variables, variable_name)?;
    for (key, value) in variables.iter().filter(|(key, _)| key.starts_with(PREFIX)) {
        let is_flag = lookup::all().any(|flag| variable_name(flag.name) == *key);
        if !is_flag && !OTHER_VARIABLES.contains(&&**key) {
            if !value.is_empty() {
                refuse_if_misspelled(key)?;
            }
            builder.add_notice(FlagNotice::warn(format!(
                "the variable {key} is ignored, because there is no such flag"
            )));
        }
    }
    Ok(())
}

/// Refuses an unknown variable that is one typing mistake away from one which protects or locates the data. Others may belong to other
/// software: Kubernetes sets `ETCD_PORT` and more for a Service named etcd.
fn refuse_if_misspelled(key: &str) -> Result<(), FlagError> {
    const SUBJECTS: [&str; 9] = [
        "cert", "key-file", "ca-file", "crl", "tls", "cipher", "auth", "audit", "-dir",
    ];
    let is_vital = |flag: &&Flag| SUBJECTS.iter().any(|it| flag.name.contains(it));
    let is_near =
        |name: &String| name.len().abs_diff(key.len()) <= 1 && edit_distance(key, name) == 1;
    let mut names = FLAGS
        .iter()
        .filter(is_vital)
        .map(|it| variable_name(it.name));
    match names.find(is_near) {
        Some(near) => Err(FlagError(format!(
            "unknown variable {key}; did you mean {near}? Correct it, or unset it"
        ))),
        None => Ok(()),
    }
}

/// The content of a command line.
enum Args {
    Prints(Command),
    Flags(Vec<GivenFlag>),
}

fn read_args(args: impl IntoIterator<Item = String>) -> Result<Args, FlagError> {
    let mut flags: Vec<GivenFlag> = Vec::new();
    let mut args = args.into_iter().peekable();
    if let Some((name, instead)) = args.peek().and_then(|first| flags::program(first)) {
        return Err(FlagError(format!(
            "etcd's subcommand '{name}' is not part of quoin: {instead} (docs/reference/etcd/flags.md)"
        )));
    }
    if args.next_if(|first| first == "explain").is_some() {
        let title: Vec<String> = args.collect();
        return Ok(Args::Prints(Command::Explain(title.join(" "))));
    }
    while let Some(arg) = args.next() {
        // `--` ends the flags, and there are no other arguments.
        if arg == "--" {
            return args.next().map_or(Ok(Args::Flags(flags)), |arg| {
                Err(FlagError(format!(
                    "'{arg}' is not a flag, because it follows '--'"
                )))
            });
        }
        let Some(flag) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
            return Err(not_a_flag(&arg, flags.last()));
        };
        let (name, inline) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (flag, None),
        };
        match name {
            "version" if inline.as_deref().and_then(boolean) == Some(false) => continue,
            "version" => return Ok(Args::Prints(Command::Version)),
            "help" | "h" => return Ok(Args::Prints(Command::Help)),
            _ => {}
        }
        let flag = lookup::find(name).ok_or_else(|| flags::unknown(name))?;
        let value = match (flag.value_type, inline) {
            (_, Some(value)) => value,
            (ValueType::Bool, None) => "true".to_owned(),
            (_, None) => match args.next() {
                Some(value) => value,
                None => return Err(FlagError(format!("--{name} needs a value"))),
            },
        };
        flags.push((flag, value));
    }
    Ok(Args::Flags(flags))
}

/// Returns the error for an argument that is not a flag; `before` is the flag before it.
fn not_a_flag(arg: &str, before: Option<&GivenFlag>) -> FlagError {
    let is_switch = |(flag, _): &&GivenFlag| flag.value_type == ValueType::Bool;
    FlagError(match before.filter(is_switch) {
        Some((flag, _)) if boolean(arg).is_some() => {
            format!("'{arg}' is not a flag; write --{}={arg}", flag.name)
        }
        _ => format!("'{arg}' is not a flag; quoin accepts only flags (see quoin --help)"),
    })
}

/// Returns flags in the order in which successors override former flags.
fn former_first(flags: &[GivenFlag]) -> Vec<&GivenFlag> {
    let mut flags = Vec::from_iter(flags);
    flags.sort_by_key(|(flag, _)| !lookup::is_former(flag));
    flags
}

/// Like [`set_flag`], but only warns if the value of a former flag is refused: etcd 3.7 starts with
/// any such variable or key.
fn set_or_ignore_former(
    builder: &mut ConfigBuilder,
    flag: &'static Flag,
    text: &str,
) -> Result<(), FlagError> {
    match set_flag(builder, flag, text) {
        Err(error) if lookup::is_former(flag) => {
            builder.add_notice(FlagNotice::warn(format!("{error}; the setting is ignored")));
            Ok(())
        }
        result => result,
    }
}

/// Gives the value of the flag `name` to its successor.
fn set_successor(
    builder: &mut ConfigBuilder,
    name: &str,
    successor: Successor,
    text: &str,
) -> Result<(), FlagError> {
    let (flag, text) = match successor {
        Successor::Flag(flag) => (flag, text.to_owned()),
        Successor::Gate(gate) => ("feature-gates", format!("{gate}={text}")),
    };
    builder.add_notice(FlagNotice::warn(format!(
        "--{name} is outdated; use --{flag}={text}, which has the same effect"
    )));
    let flag = lookup::find(flag).expect("a test checks the successors");
    set_flag(builder, flag, &text)
}

/// Stores, ignores or refuses the value of a flag, depending on the flag's [`Support`].
fn set_flag(builder: &mut ConfigBuilder, flag: &'static Flag, text: &str) -> Result<(), FlagError> {
    let name = flag.name;
    let value = value_of(flag, text);
    // As in etcd, the type of a value is checked even if the flag has no effect here; an empty
    // value is not a number, duration or boolean.
    match flag.value_type {
        ValueType::Bool if boolean(text).is_none() => return Err(value.error("true or false")),
        ValueType::Duration => {
            value.duration()?;
        }
        ValueType::Number => {
            value.number::<i128>()?;
        }
        ValueType::Bool | ValueType::Text | ValueType::List => {}
    }
    match flag.support {
        Support::Supported(setter) => return setter(builder, value),
        Support::Rejected(why) if !flag.is_default(text) => {
            return Err(FlagError(format!("--{name} {why}")));
        }
        Support::Replaced(successor) => return set_successor(builder, name, successor, text),
        Support::Alias(_) => return set_flag(builder, aliases::resolve(flag), text),
        Support::Ignored(why) => {
            builder.add_notice(FlagNotice::info(format!("--{name} has no effect: {why}")))
        }
        Support::Unsupported(what) if !flag.is_default(text) => {
            builder.add_notice(FlagNotice::warn(format!(
                "--{name} is not supported: {what}"
            )));
        }
        Support::Rejected(_) | Support::Unsupported(_) => {}
    }
    Ok(())
}

fn value_of<'v>(flag: &'static Flag, text: &'v str) -> FlagValue<'v> {
    FlagValue {
        name: flag.name,
        text,
        default: flag.default,
    }
}
