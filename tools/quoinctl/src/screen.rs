//! Keeps keys, values, names and the texts of servers from controlling a terminal. All output passes
//! through here. Pipes and files get the bytes unchanged.

use quoin_etcd::escapes::escape;
use std::borrow::Cow;
use std::fmt;
use std::io::{self, IsTerminal as _, Write};
use std::sync::LazyLock;

/// Replaces the standard macro in all modules, so that no message misses [`print_error`].
macro_rules! eprint {
    ($($text:tt)*) => {
        $crate::screen::print_error(format_args!($($text)*))
    };
}

/// Like `eprint`, with a line break.
macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($text:tt)*) => {
        eprint!("{}\n", format_args!($($text)*))
    };
}

/// The controls that values and quoinctl's own texts need for their layout.
const LAYOUT: [char; 2] = ['\n', '\t'];

/// The buffer of standard output has the capacity of a pipe.
const BUFFER_BYTES: usize = 64 << 10;

/// Whether standard output is a terminal.
static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Writes to standard error.
pub fn print_error(text: fmt::Arguments<'_>) {
    let mut to = io::stderr();
    let mut text = text.to_string();
    if to.is_terminal() {
        text = escape(text.as_bytes(), &LAYOUT);
    }
    // If standard error is closed, nobody reads the text.
    let _ = to.write_all(text.as_bytes());
}

/// Returns standard output, with a buffer.
pub fn output() -> impl Write {
    let to = io::stdout().lock();
    let to: Box<dyn Write> = if *IS_TERMINAL {
        Box::new(Escaping::new(to))
    } else {
        Box::new(to)
    };
    io::BufWriter::with_capacity(BUFFER_BYTES, to)
}

/// Returns a key or a name for standard output. On a terminal it cannot pass for several, because
/// its line breaks and tabs are escaped, too.
pub fn one_line(bytes: &[u8]) -> Cow<'_, [u8]> {
    if *IS_TERMINAL {
        escape(bytes, &[]).into_bytes().into()
    } else {
        bytes.into()
    }
}

/// Like [`one_line`], for text.
pub fn name(text: &str) -> String {
    String::from_utf8_lossy(&one_line(text.as_bytes())).into_owned()
}

/// Clears the screen, if `output` leads to one.
pub fn clear(output: &mut dyn Write) -> io::Result<()> {
    if *IS_TERMINAL {
        output.flush()?;
        io::stdout().write_all(b"\x1b[H\x1b[J")?;
    }
    Ok(())
}

/// Escapes the controls in what is written to it.
struct Escaping<W> {
    to: W,
    /// The first bytes of a character whose rest may come with the next write.
    begun: Vec<u8>,
}

impl<W: Write> Escaping<W> {
    fn new(to: W) -> Escaping<W> {
        let begun = Vec::new();
        Escaping { to, begun }
    }

    fn show(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.to.write_all(escape(bytes, &LAYOUT).as_bytes())
    }
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut all = std::mem::take(&mut self.begun);
        all.extend_from_slice(bytes);
        let last = all.utf8_chunks().last();
        self.begun = all.split_off(all.len() - last.map_or(0, |it| it.invalid().len()));
        self.show(&all).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let begun = std::mem::take(&mut self.begun);
        self.show(&begun)?;
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_does_not_depend_on_where_writes_end() {
        let bytes = ["ä😊\u{9b}\u{202e}\n".as_bytes(), b"\x9b\xe2\x80a\xf0\x9f"].concat();
        for size in 1..=bytes.len() {
            let mut screen = Escaping::new(Vec::new());
            for piece in bytes.chunks(size) {
                screen.write_all(piece).expect("memory");
            }
            screen.flush().expect("memory");
            let expected = "ä😊\\u009b\\u202e\n\\x9b\\xe2\\x80a\\xf0\\x9f";
            assert_eq!(String::from_utf8_lossy(&screen.to), expected, "{size}");
        }
    }
}
