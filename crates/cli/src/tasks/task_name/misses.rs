//! The errors of a verb for several tasks that concern only one of them.

use tenure_api::diagnostic::{Code, Diagnostic};

use crate::shell::output::Output;

/// The last error about a task that is unknown or in the wrong state. Earlier ones are printed.
#[derive(Default)]
pub(crate) struct Misses(Option<Diagnostic>);

impl Misses {
    /// Notes such an error, and returns any other one.
    pub(crate) fn add(&mut self, error: Diagnostic, output: &Output) -> Result<(), Diagnostic> {
        if !matches!(error.code, Code::NotFound | Code::Ended | Code::Conflict) {
            return Err(error);
        }
        if let Some(earlier) = self.0.replace(error) {
            output.error(&earlier);
        }
        Ok(())
    }

    /// Returns the result of the verb.
    pub(crate) fn end(self) -> Result<(), Diagnostic> {
        self.0.map_or(Ok(()), Err)
    }
}
