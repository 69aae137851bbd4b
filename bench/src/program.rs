//! What the programs quoin-bench and quoin-compare share: how they read their arguments, and how they end.

use std::process::ExitCode;

use clap::Parser;

/// Parses the command line, and runs `main`. The exit code is 1 if that returns false, and 2 after an error.
pub fn run<C: Parser>(main: impl FnOnce(C) -> Result<bool, String>) -> ExitCode {
    let args = std::env::args_os().skip(1).map(|arg| arg.into_string());
    let result = match args.collect::<Result<Vec<String>, _>>() {
        Ok(args) => main(parse(&args).unwrap_or_else(|error| error.exit())),
        Err(arg) => Err(format!("the argument {arg:?} is not UTF-8")),
    };
    match result {
        Ok(is_good) => ExitCode::from(u8::from(!is_good)),
        Err(message) => {
            eprintln!("{}: {message}", C::command().get_name());
            ExitCode::from(2)
        }
    }
}

/// Parses the arguments that follow the name of the program. Help and the version are errors, too.
pub fn parse<C: Parser>(args: &[String]) -> Result<C, clap::Error> {
    let program = C::command();
    let is_help = |arg: &String| arg == "--help" || arg == "-h";
    let mut line = vec![program.get_name().to_owned()];
    match args {
        // A request for help succeeds, whatever else is on the line.
        [help, rest @ ..] if help == "help" => {
            let command = rest
                .first()
                .filter(|name| program.find_subcommand(name).is_some());
            line.extend(command.cloned().into_iter().chain(["--help".into()]));
        }
        [command, rest @ ..] if rest.iter().any(is_help) => {
            line.extend([command.clone(), "--help".into()]);
        }
        _ => args.iter().for_each(|arg| push(&mut line, arg)),
    }
    C::try_parse_from(line)
}

/// Appends an argument. Flags have two dashes, so a word with one dash is the value of the flag
/// before it; clap accepts such a value only after `=`.
fn push(line: &mut Vec<String>, arg: &str) {
    let has_one_dash = arg.starts_with('-') && !arg.starts_with("--");
    match &mut line[..] {
        [_, _, .., flag] if has_one_dash && flag.starts_with("--") && !flag.contains('=') => {
            *flag = format!("{flag}={arg}");
        }
        _ => line.push(arg.to_owned()),
    }
}
