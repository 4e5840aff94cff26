//! A terminal for a view that is redrawn continually, with single keys as input.
//!
//! # Invariants
//!
//! * The terminal gets its earlier content and settings back when the [`LiveScreen`] is dropped.
//! * Ctrl-C stays a signal. Ctrl-Z is off, because the shell would get a terminal without an echo.

use std::io::{self, IsTerminal as _, Read as _, Write as _, stdin, stdout};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::shell::printable::printable;

/// The terminal, while a view has it.
pub(crate) struct LiveScreen {
    /// The settings that the terminal had before the view took it.
    before: Termios,
}

/// A key that a view understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyPress {
    Up,
    Down,
    PageUp,
    PageDown,
    Enter,
    Escape,
    Char(char),
}

impl LiveScreen {
    /// Takes the terminal of this process.
    pub(crate) fn open() -> io::Result<Self> {
        let before = tcgetattr(stdin())?;
        let mut settings = before.clone();
        // Each key arrives immediately and without an echo, and Ctrl-Z (`VSUSP`) is disabled.
        settings.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        settings.special_codes[SpecialCodeIndex::VSUSP] = 0;
        settings.special_codes[SpecialCodeIndex::VMIN] = 1;
        settings.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(stdin(), OptionalActions::Now, &settings)?;
        let screen = Self { before };
        write(ENTER)?;
        Ok(screen)
    }

    /// Replaces the content of the terminal. Lines below its end are left out.
    pub(crate) fn draw(&self, lines: &[String]) -> io::Result<()> {
        let lines: Vec<String> = lines.iter().take(rows()).map(|line| printable(line) + CLEAR_LINE).collect();
        write(&format!("{HOME}{}{CLEAR_REST}", lines.join("\r\n")))
    }
}

impl Drop for LiveScreen {
    fn drop(&mut self) {
        // If the terminal is closed, there is nothing to restore.
        let _ = write(LEAVE);
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.before);
    }
}

/// Returns true if stdin and stdout are a terminal that understands escape sequences.
pub(crate) fn is_possible() -> bool {
    stdin().is_terminal() && can_redraw()
}

/// Returns true if stdout is a terminal that understands escape sequences.
pub(crate) fn can_redraw() -> bool {
    stdout().is_terminal() && std::env::var_os("TERM").is_some_and(|term| term != "dumb")
}

/// Returns the number of lines that the terminal shows.
pub(crate) fn rows() -> usize {
    match tcgetwinsize(stdout()) {
        Ok(size) if size.ws_row > 0 => size.ws_row.into(),
        _ => 24,
    }
}

/// Redraws a few lines without a `LiveScreen`: prints `lines` in the place of the last `before` lines of the terminal.
/// Returns the number of printed lines, which is `before` for the next call. Lines that do not fit are left out.
pub(crate) fn replace(before: usize, lines: &[String]) -> io::Result<usize> {
    // The cursor stands below the last line.
    let lines: Vec<&String> = lines.iter().take(rows().saturating_sub(1)).collect();
    let up = if before == 0 { String::new() } else { format!("\x1b[{before}A") };
    let text: String = lines.iter().map(|line| printable(line) + "\n").collect();
    write(&format!("{up}\r{CLEAR_REST}{NO_WRAP}{text}{WRAP}"))?;
    Ok(lines.len())
}

/// Reads keys in a thread of its own. The channel ends with stdin.
pub(crate) fn keys() -> UnboundedReceiver<KeyPress> {
    let (sender, receiver) = unbounded_channel();
    std::thread::spawn(move || {
        let mut bytes = [0; 64];
        loop {
            match stdin().lock().read(&mut bytes) {
                Ok(count) if count > 0 => {
                    if parse(&bytes[..count]).into_iter().any(|key| sender.send(key).is_err()) {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => return,
            }
        }
    });
    receiver
}

/// Returns the keys that a terminal has sent. Unknown ones are left out.
fn parse(mut bytes: &[u8]) -> Vec<KeyPress> {
    let mut keys = Vec::new();
    while let Some((&first, rest)) = bytes.split_first() {
        let (key, rest) = match (first, rest) {
            (ESCAPE, [b'[' | b'O', rest @ ..]) => {
                // An escape sequence has optional parameters, and ends with the first byte from `@` to `~`.
                let len = rest.iter().position(|byte| (0x40..=0x7e).contains(byte)).map_or(rest.len(), |last| last + 1);
                let (sequence, rest) = rest.split_at(len);
                let key = match sequence {
                    b"A" => Some(KeyPress::Up),
                    b"B" => Some(KeyPress::Down),
                    b"5~" => Some(KeyPress::PageUp),
                    b"6~" => Some(KeyPress::PageDown),
                    _ => None,
                };
                (key, rest)
            }
            (ESCAPE, rest) => (Some(KeyPress::Escape), rest),
            (b'\r' | b'\n', rest) => (Some(KeyPress::Enter), rest),
            (byte, rest) => (byte.is_ascii_graphic().then_some(KeyPress::Char(byte.into())), rest),
        };
        keys.extend(key);
        bytes = rest;
    }
    keys
}

fn write(text: &str) -> io::Result<()> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

const ESCAPE: u8 = 0x1b;

/// Switches to the terminal's alternate screen, hides the cursor, and turns line wrapping off.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";

/// Undoes [`ENTER`].
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

const NO_WRAP: &str = "\x1b[?7l";
const WRAP: &str = "\x1b[?7h";
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_REST: &str = "\x1b[J";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_terminals_send_them() {
        assert_eq!(parse(b"q\x1b[A\x1bOB\r"), [KeyPress::Char('q'), KeyPress::Up, KeyPress::Down, KeyPress::Enter]);
        assert_eq!(parse(b"\x1b[5~\x1b[1;5C\x1b[6~s"), [KeyPress::PageUp, KeyPress::PageDown, KeyPress::Char('s')]);
        assert_eq!(parse(b"\x1b"), [KeyPress::Escape]);
        assert_eq!(parse(b"\x1b["), []);
        assert_eq!(parse("\u{1}ü".as_bytes()), []);
    }
}
