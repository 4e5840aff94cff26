//! Questions that an operator answers with yes or no.

use std::io::{self, IsTerminal as _, Write as _};

/// Returns true if a person can see a question and answer it.
pub(crate) fn can_be_asked() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question on stderr, and blocks until stdin has a line. Returns true if the answer is yes.
///
/// # Errors
///
/// If the question cannot be written, or the answer cannot be read.
pub fn ask(question: &'static str) -> io::Result<bool> {
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
