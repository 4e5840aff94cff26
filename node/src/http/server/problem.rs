//! Converts errors into HTTP responses.

use tenure_api::diagnostic::{Code, Diagnostic};

/// Adds the name of the missing object to a `not-found` error. `kind` is the sort of object, such as `limit`. Other
/// errors stay as they are.
pub(crate) fn naming(kind: &str, name: &str, problem: Diagnostic) -> Diagnostic {
    if problem.code != Code::NotFound {
        return problem;
    }
    // The name may be a token, which `new` removes.
    let message = Diagnostic::new(problem.code, format!("there is no {kind} `{}`", name.escape_debug())).message;
    let verb = if kind == "key" { "kv" } else { kind };
    Diagnostic { message, ..problem }.hint(format!("`tenure {verb} ls` lists the {kind}s"))
}
