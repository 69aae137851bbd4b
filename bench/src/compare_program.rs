//! Passes the commands `compare` and `chart` on to quoin-compare, which most builds leave out.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const NAME: &str = "quoin-compare";

/// Replaces this process with the quoin-compare beside it, or else with that on the PATH. Returns why it could not.
pub fn exec(command: &str, args: &[String]) -> String {
    let beside = std::env::current_exe().map(|own| own.with_file_name(NAME));
    let program = beside.ok().filter(|file| file.is_file());
    let program = program.unwrap_or_else(|| NAME.into());
    let error = Command::new(&program).arg(command).args(args).exec();
    if error.kind() == ErrorKind::NotFound {
        format!(
            "this command needs the program {NAME}, beside quoin-bench or on the PATH; in a checkout, build it \
             with 'cargo build --release -p {NAME}', or run tools/compare"
        )
    } else {
        format!("{} did not start: {error}", program.display())
    }
}
