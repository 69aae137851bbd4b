//! Reads passwords, and keeps them from being printed.

use crate::error::{CommandError, exit, exit_code};
use crate::input::stdin_line;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::path::Path;

/// The exit code of a program that Ctrl-C has ended.
const INTERRUPTED: u8 = 130;
/// The longest password that a server accepts. A login ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;

/// A text that may contain a password or a token. `Debug` leaves it out.
#[derive(Clone, Default)]
pub struct Secret(pub String);

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// Prints a prompt and reads a password from standard input, without the white space around it. A
/// terminal does not show it.
pub fn ask(prompt: &str) -> Result<Secret, CommandError> {
    let line = if io::stdin().is_terminal() {
        read_hidden(prompt)
    } else {
        eprint!("{prompt}");
        next_line()
    };
    eprintln!();
    Ok(text(line)?.trim().into())
}

/// Reads a password without a prompt. etcdctl uses only the first word of the line, so a line with several is refused.
pub fn single_word() -> Result<Secret, CommandError> {
    let line = text(next_line())?;
    if line.trim().contains(char::is_whitespace) {
        return Err(exit(
            exit_code::INVALID_INPUT,
            "the password has several words; omit --interactive=false, and write it on two lines",
        ));
    }
    Ok(line.trim().into())
}

/// Reads a password from a file, without a final line break. An error begins with `setting`, the flag
/// or key that names the file.
pub fn read_file(setting: &str, path: &Path) -> Result<Secret, CommandError> {
    let invalid = |why: &str| {
        let message = format!("{setting} {}: {why}", path.display());
        exit(exit_code::INVALID_INPUT, message)
    };
    // One byte more than a password and its line break shows that the file is too long.
    let limit = PASSWORD_BYTES_MAX as u64 + 3;
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut bytes))
        .map_err(|error| invalid(&format!("{error}; specify a file that this user can read")))?;
    let line = bytes
        .strip_suffix(b"\r\n")
        .or_else(|| bytes.strip_suffix(b"\n"));
    match line.unwrap_or(&bytes) {
        [] => Err(invalid("the password is empty; write one into the file")),
        long if long.len() > PASSWORD_BYTES_MAX => Err(invalid(&format!(
            "the password has more than {PASSWORD_BYTES_MAX} bytes; choose a shorter one"
        ))),
        password => str::from_utf8(password)
            .map(Secret::from)
            .map_err(|_| invalid("the password is not UTF-8; write it as text")),
    }
}

fn next_line() -> io::Result<Vec<u8>> {
    Ok(stdin_line()?.map(|line| line.bytes).unwrap_or_default())
}

fn text(line: io::Result<Vec<u8>>) -> Result<String, CommandError> {
    let why = match line.map(String::from_utf8) {
        Ok(Ok(text)) => return Ok(text),
        Ok(Err(_)) => "it must be UTF-8".to_owned(),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {
            return Err(exit(INTERRUPTED, ""));
        }
        Err(error) => error.to_string(),
    };
    let message = format!("the password was not read: {why}");
    Err(exit(exit_code::INVALID_INPUT, message))
}

/// Reads a line from the terminal without its echo.
fn read_hidden(prompt: &str) -> io::Result<Vec<u8>> {
    let mut terminal = io::stdin().lock();
    let before = tcgetattr(&terminal)?;
    let mut hidden = before.clone();
    // A signal would leave the terminal without its echo, so Ctrl-C ends the line instead.
    let interrupt = before.special_codes[SpecialCodeIndex::VINTR];
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    hidden
        .local_modes
        .remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.local_modes.insert(LocalModes::ICANON);
    tcsetattr(&terminal, OptionalActions::Now, &hidden)?;
    eprint!("{prompt}");
    // A terminal returns one line for each read.
    let line = terminal.fill_buf().map(<[u8]>::to_vec);
    terminal.consume(line.as_ref().map_or(0, Vec::len));
    tcsetattr(&terminal, OptionalActions::Now, &before)?;
    match line? {
        line if line.ends_with(&[interrupt]) => Err(io::ErrorKind::Interrupted.into()),
        line => Ok(line),
    }
}
