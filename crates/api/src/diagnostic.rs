//! Error reports for users and programs, with the same structure on the command line and over HTTP.
//!
//! A [`Diagnostic`] describes the failure, its causes and a remedy, and carries a [`Code`] that programs compare. The
//! command line prints it as text (`error: … hint: … code: …`). HTTP sends it as a problem document (RFC 9457), which
//! the command line converts back into the same value. So users see the same text, whether the node or the command line
//! found the error.
//!
//! # Invariants
//!
//! * The code alone determines the exit code and the HTTP status, with one exception: the status is 504 if the
//!   request may have been executed and its token is still valid.
//! * A diagnostic fits on a screen, because the number of causes and the length of each text are limited.

use std::fmt::Write as _;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenure_protocol::text::abridged;

use crate::escaping::line;

/// An error report: what failed, why it failed, and how to fix it.
///
/// ```
/// use tenure::prelude::*;
///
/// # async fn example() {
/// if let Err(error) = Node::builder("orders").join(["nowhere"]).start().await {
///     let why = error.diagnostic();
///     eprintln!("{} ({})", why.message, why.code.as_str());
///     if let Some(what_to_do) = &why.hint {
///         eprintln!("{what_to_do}");
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The machine-readable error code.
    pub code: Code,
    /// The exact reason, if programs must tell it from other errors with the same code.
    pub reason: Option<ErrorReason>,
    /// The error message, in lower case and without a full stop.
    pub message: String,
    /// The causes, one per line, for example one for each address that was tried.
    pub causes: Vec<String>,
    /// A suggestion for how to fix the problem.
    pub hint: Option<String>,
    /// True if the request may have been executed despite the error.
    pub maybe_applied: bool,
    /// The master, if the responding node knows it.
    pub master: Option<String>,
}

/// A machine-readable error code. Programs should compare the code, because the wording of a message can change.
///
/// ```
/// use tenure::diagnostic::Code;
///
/// assert_eq!((Code::Fenced.as_str(), Code::Fenced.status(), Code::Fenced.exit()), ("fenced", 409, 6));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Code {
    /// The command line or the request is invalid.
    Usage,
    /// The request body is not valid JSON.
    MalformedJson,
    /// The request body is larger than allowed.
    TooLarge,
    /// The request contains invalid values, so a retry would fail too.
    Invalid,
    /// No live node has a handler for this task type, or hosts this actor type.
    UnknownKind,
    /// The task, key or route does not exist.
    NotFound,
    /// There is no such session: it has ended, or never existed.
    NoSession,
    /// The route does not support this method.
    MethodNotAllowed,
    /// The request comes from another web site or is addressed to an unknown host name.
    Foreign,
    /// A precondition on a key failed.
    Conflict,
    /// The requested changes are too old and no longer stored.
    Compacted,
    /// The fencing token is stale: the lock or other primitive was granted to a later holder.
    Fenced,
    /// The task has already finished.
    Ended,
    /// Another session holds the lock or other primitive, or is waiting for it.
    Held,
    /// The session has lost the lock or other primitive.
    Lost,
    /// An outcome has already been recorded, and will not change.
    Settled,
    /// A majority of the voters is not responding, or there is no master at the moment.
    NoQuorum,
    /// Too many calls or tasks are in progress.
    Busy,
    /// The quota or another limit of the cluster has been reached.
    Quota,
    /// No response arrived in time.
    Deadline,
    /// The client's session ended.
    SessionExpired,
    /// No node could be reached.
    Unreachable,
    /// The task failed, was cancelled or was lost.
    TaskFailed,
    /// The time limit that the user set with `--timeout` has expired.
    Timeout,
    /// The user interrupted the command.
    Interrupted,
    /// The address is in use.
    PortInUse,
    /// The data directory cannot be used.
    DataFolder,
    /// The node belongs to a different cluster than the nodes that it contacted, or than the client uses.
    WrongCluster,
    /// The configuration is invalid.
    Config,
    /// The node stopped because of an error.
    Fatal,
    /// A bug in Tenure.
    Internal,
    /// The request has no valid token.
    Unauthorized,
    /// The token does not allow the request.
    Forbidden,
}

/// A machine-readable reason, which tells an error from others with the same [`Code`].
///
/// ```
/// use tenure::diagnostic::{Code, Diagnostic, ErrorReason};
///
/// let full = Diagnostic::new(Code::Quota, "512 MiB are in use").because(ErrorReason::ClusterFull);
/// assert_eq!(full.to_problem()["reason"], "cluster-full");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ErrorReason {
    /// The cluster or a prefix has reached a quota. The request may succeed when data is removed or has expired.
    ClusterFull,
    /// The task already has the maximum number of steps.
    TooManySteps,
    /// The request has used plain HTTP at an address that requires HTTPS.
    HttpsRequired,
    /// An HTTP request has reached the port for links between nodes.
    LinkPort,
}

impl Diagnostic {
    /// Creates a diagnostic with a message and no further details. A message above 8 KiB is cut in the middle.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// let full = Diagnostic::new(Code::Quota, "512 MiB are in use");
    /// assert_eq!((full.status(), full.code.exit()), (507, 6));
    /// ```
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let message = bounded(message);
        Self { code, reason: None, message, causes: Vec::new(), hint: None, maybe_applied: false, master: None }
    }

    /// Sets the reason.
    #[must_use]
    pub fn because(mut self, reason: ErrorReason) -> Self {
        self.reason = Some(reason);
        self
    }

    /// Returns true if a node has refused the request because it requires HTTPS or a token.
    #[doc(hidden)]
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.code == Code::Unauthorized || self.reason == Some(ErrorReason::HttpsRequired)
    }

    /// Adds a cause. At most 16 causes are kept.
    #[must_use]
    pub fn cause(mut self, cause: impl Into<String>) -> Self {
        if self.causes.len() < CAUSES_MAX {
            self.causes.push(bounded(cause));
        }
        self
    }

    /// Sets the hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(bounded(hint));
        self
    }

    /// Sets whether the request may have been executed.
    #[must_use]
    pub fn maybe_applied(mut self, maybe: bool) -> Self {
        self.maybe_applied = maybe;
        self
    }

    /// Sets the master.
    #[must_use]
    pub fn master(mut self, master: Option<String>) -> Self {
        self.master = master;
        self
    }

    /// Returns the text for a terminal. `paint` may add colour to a word. Control characters are escaped.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// let full = Diagnostic::new(Code::Quota, "512 MiB are in use").hint("delete some keys");
    /// let text = full.render(|_tone, word| word.to_uppercase());
    /// assert_eq!(text, "ERROR: 512 MiB are in use\nHINT: delete some keys\nCODE: quota (exit 6)\n");
    /// ```
    #[must_use]
    pub fn render(&self, paint: impl Fn(Tone, &str) -> String) -> String {
        let mut out = format!("{} {}\n", paint(Tone::Error, "error:"), line(&self.message));
        for cause in &self.causes {
            let _ = writeln!(out, "  {}", line(cause));
        }
        if self.maybe_applied {
            let _ = writeln!(out, "{} the request may have been executed nevertheless", paint(Tone::Hint, "note:"));
        }
        if let Some(hint) = &self.hint {
            let _ = writeln!(out, "{} {}", paint(Tone::Hint, "hint:"), line(hint));
        }
        let _ = writeln!(out, "{} {} (exit {})", paint(Tone::Hint, "code:"), self.code.as_str(), self.code.exit());
        out
    }

    /// Returns the HTTP status.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// let silence = Diagnostic::new(Code::NoQuorum, "no master answered");
    /// assert_eq!(silence.status(), 503);
    /// assert_eq!(silence.maybe_applied(true).status(), 504);
    /// ```
    #[must_use]
    pub fn status(&self) -> u16 {
        // A request may also have been executed if its token became invalid while it was in progress. The status then
        // stays 401, because the client needs another token first.
        if self.maybe_applied && self.code != Code::Unauthorized { 504 } else { self.code.status() }
    }

    /// Returns true if the same request may succeed later. It is false if the request may have been executed, because a
    /// retry could repeat it.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// assert!(Diagnostic::new(Code::Busy, "too many calls are in progress").is_retryable());
    /// assert!(!Diagnostic::new(Code::Conflict, "the key is at revision 7").is_retryable());
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.code.is_retryable() && !self.maybe_applied
    }

    /// Returns the problem document.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// let full = Diagnostic::new(Code::Quota, "512 MiB are in use").to_problem();
    /// assert_eq!((&full["status"], &full["detail"]), (&507.into(), &"512 MiB are in use".into()));
    /// ```
    #[must_use]
    pub fn to_problem(&self) -> Value {
        json!({
            "type": format!("about:blank#{}", self.code.as_str()),
            "title": self.code.title(),
            "status": self.status(),
            "detail": self.message,
            "code": self.code.as_str(),
            "reason": self.reason,
            "causes": self.causes,
            "hint": self.hint,
            "retryable": self.is_retryable(),
            "maybe_applied": self.maybe_applied,
            "master": self.master,
        })
    }

    /// Reads a problem document. Any other body is quoted in an internal error.
    ///
    /// ```
    /// use tenure::diagnostic::{Code, Diagnostic};
    ///
    /// let full = Diagnostic::new(Code::Quota, "512 MiB are in use");
    /// let body = full.to_problem().to_string();
    /// assert_eq!(Diagnostic::from_problem(507, body.as_bytes()), full);
    /// assert_eq!(Diagnostic::from_problem(502, b"<html>").code, Code::Internal);
    /// ```
    #[must_use]
    pub fn from_problem(status: u16, body: &[u8]) -> Self {
        let Ok(problem) = serde_json::from_slice::<Value>(body) else {
            let quote: String = String::from_utf8_lossy(body).chars().take(QUOTE_MAX).collect();
            return Self::new(Code::Internal, format!("the node answered {status}: {quote}"));
        };
        let text = |key: &str| problem.get(key).and_then(Value::as_str).map(str::to_owned);
        let code = text("code").and_then(|code| Code::parse(&code)).unwrap_or(Code::Internal);
        let causes = problem.get("causes").and_then(Value::as_array).into_iter().flatten();
        Self {
            code,
            // A later release may have further reasons.
            reason: problem.get("reason").and_then(|reason| ErrorReason::deserialize(reason).ok()),
            message: text("detail").unwrap_or_else(|| format!("the node answered {status}")),
            causes: causes.filter_map(Value::as_str).take(CAUSES_MAX).map(str::to_owned).collect(),
            hint: text("hint"),
            maybe_applied: problem.get("maybe_applied").and_then(Value::as_bool).unwrap_or(false),
            master: text("master"),
        }
    }

    /// Returns the problem, its causes and the remedy as one line.
    #[doc(hidden)]
    pub fn in_a_line(&self) -> String {
        let causes = self.causes.iter().map(|cause| format!("; {cause}"));
        let hint = self.hint.iter().map(|hint| format!("; {hint}"));
        std::iter::once(self.message.clone()).chain(causes).chain(hint).collect()
    }
}

/// Shortens a string that quotes a long input, and removes any token that a user has put in the wrong place.
fn bounded(text: impl Into<String>) -> String {
    let text = tenure_security::without_secrets(&text.into());
    if text.len() > TEXT_MAX { abridged(&text, TEXT_MAX).into_owned() } else { text }
}

/// Maximum length of a message, a cause or a hint, in bytes. It is large enough for the message of a failed task.
const TEXT_MAX: usize = 8 * 1024;

/// Maximum length of a quoted response, in characters. It is enough for the full response of `/readyz`.
const QUOTE_MAX: usize = 1000;

/// The role of a word in a printed diagnostic, which determines its colour.
///
/// ```
/// use tenure::diagnostic::{Code, Diagnostic, Tone};
///
/// let full = Diagnostic::new(Code::Quota, "512 MiB are in use");
/// let red = |tone, word: &str| if tone == Tone::Error { format!("\x1b[31m{word}\x1b[0m") } else { word.to_owned() };
/// assert!(full.render(red).starts_with("\x1b[31merror:\x1b[0m 512 MiB are in use"));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// The word `error:`.
    Error,
    /// The words `note:`, `hint:` and `code:`.
    Hint,
}

impl Code {
    /// Returns the name that programs compare.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.facts().0
    }

    /// Returns the HTTP status of a failure that certainly had no effect.
    ///
    /// ```
    /// # use tenure::diagnostic::Code;
    /// assert_eq!(Code::NotFound.status(), 404);
    /// ```
    #[must_use]
    pub fn status(self) -> u16 {
        self.facts().1
    }

    /// Returns the exit code of the command line.
    #[must_use]
    pub fn exit(self) -> u8 {
        self.facts().2
    }

    /// Returns a short title.
    #[must_use]
    pub fn title(self) -> &'static str {
        self.facts().3
    }

    /// Returns true if a later retry may succeed.
    ///
    /// ```
    /// # use tenure::diagnostic::Code;
    /// assert!(Code::Busy.is_retryable() && !Code::Usage.is_retryable());
    /// ```
    #[must_use]
    pub fn is_retryable(self) -> bool {
        matches!(self, Self::NoQuorum | Self::Busy | Self::Deadline | Self::SessionExpired | Self::Unreachable)
    }

    /// Returns the code with this name.
    ///
    /// ```
    /// # use tenure::diagnostic::Code;
    /// assert_eq!(Code::parse("fenced"), Some(Code::Fenced));
    /// assert_eq!(Code::parse("unknown-code"), None);
    /// ```
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        CODES.into_iter().find(|code| code.as_str() == name)
    }

    /// Returns the name, the HTTP status, the exit code and the title.
    fn facts(self) -> (&'static str, u16, u8, &'static str) {
        match self {
            Self::Usage => ("usage", 400, 2, "Invalid request"),
            Self::MalformedJson => ("malformed-json", 400, 2, "Invalid JSON"),
            Self::TooLarge => ("too-large", 413, 2, "Larger than allowed"),
            Self::Invalid => ("invalid", 422, 2, "Invalid values"),
            Self::UnknownKind => ("unknown-kind", 422, 2, "Unknown task type or actor type"),
            Self::NotFound => ("not-found", 404, 5, "Not found"),
            Self::NoSession => ("no-session", 404, 5, "No such session"),
            Self::MethodNotAllowed => ("method-not-allowed", 405, 2, "Method not allowed"),
            Self::Foreign => ("foreign", 403, 2, "Origin or host not allowed"),
            Self::Conflict => ("conflict", 412, 6, "Precondition failed"),
            Self::Compacted => ("compacted", 410, 6, "No longer stored"),
            Self::Fenced => ("fenced", 409, 6, "Replaced by a later holder"),
            Self::Ended => ("ended", 409, 6, "The task has already finished"),
            Self::Held => ("held", 409, 6, "The lock or other primitive is not free"),
            Self::Lost => ("lost", 409, 75, "The lock or other primitive was lost"),
            Self::Settled => ("settled", 409, 6, "The outcome is already recorded"),
            Self::NoQuorum => ("no-quorum", 503, 4, "No quorum"),
            Self::Busy => ("busy", 503, 4, "Too many calls or tasks in progress"),
            Self::Quota => ("quota", 507, 6, "The cluster is full"),
            Self::Deadline => ("deadline", 504, 4, "No response in time"),
            Self::SessionExpired => ("session-expired", 503, 4, "The session has expired"),
            Self::Unreachable => ("unreachable", 502, 3, "No node could be reached"),
            Self::TaskFailed => ("task-failed", 200, 1, "The task did not succeed"),
            Self::Timeout => ("timeout", 504, 124, "The time limit has expired"),
            Self::Interrupted => ("interrupted", 503, 130, "Interrupted"),
            Self::PortInUse => ("port-in-use", 500, 1, "The address is in use"),
            Self::DataFolder => ("data-folder", 500, 1, "The data directory cannot be used"),
            Self::WrongCluster => ("wrong-cluster", 500, 1, "Wrong cluster"),
            Self::Config => ("config", 500, 2, "Invalid configuration"),
            Self::Fatal => ("fatal", 500, 1, "The node stopped because of an error"),
            Self::Internal => ("internal", 500, 1, "Internal error"),
            Self::Unauthorized => ("unauthorized", 401, 77, "No valid token"),
            Self::Forbidden => ("forbidden", 403, 77, "Not allowed with this token"),
        }
    }
}

/// All codes.
#[doc(hidden)]
pub const CODES: [Code; 33] = [
    Code::Usage,
    Code::MalformedJson,
    Code::TooLarge,
    Code::Invalid,
    Code::UnknownKind,
    Code::NotFound,
    Code::NoSession,
    Code::MethodNotAllowed,
    Code::Foreign,
    Code::Conflict,
    Code::Compacted,
    Code::Fenced,
    Code::Ended,
    Code::Held,
    Code::Lost,
    Code::Settled,
    Code::NoQuorum,
    Code::Busy,
    Code::Quota,
    Code::Deadline,
    Code::SessionExpired,
    Code::Unreachable,
    Code::TaskFailed,
    Code::Timeout,
    Code::Interrupted,
    Code::PortInUse,
    Code::DataFolder,
    Code::WrongCluster,
    Code::Config,
    Code::Fatal,
    Code::Internal,
    Code::Unauthorized,
    Code::Forbidden,
];

/// Maximum number of causes. A longer list would explain nothing.
const CAUSES_MAX: usize = 16;

/// The suggested retry delay. It is enough for an election, and for a full queue of calls to drain.
#[doc(hidden)]
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn no_quorum() -> Diagnostic {
        Diagnostic::new(Code::NoQuorum, "no quorum: 1 of 3 voters answered (n3); need 2")
            .cause("n1 127.0.0.1:7401  connection refused")
            .hint("writes wait until one of them is back")
    }

    #[test]
    fn the_text_says_what_why_what_to_do_and_the_code_last() {
        let text = no_quorum().render(|_, word| word.to_owned());
        assert_eq!(
            text,
            "error: no quorum: 1 of 3 voters answered (n3); need 2\n  n1 127.0.0.1:7401  connection refused\n\
             hint: writes wait until one of them is back\ncode: no-quorum (exit 4)\n"
        );
    }

    #[test]
    fn a_problem_document_comes_back_as_the_same_diagnostic() {
        let before = no_quorum().master(Some("n2".into())).because(ErrorReason::ClusterFull);
        let body = serde_json::to_vec(&before.to_problem()).unwrap();
        assert_eq!(Diagnostic::from_problem(before.status(), &body), before);
    }

    #[test]
    fn what_may_have_been_done_is_504_and_not_retryable() {
        let certain = no_quorum();
        assert_eq!((certain.status(), certain.is_retryable()), (503, true));
        let maybe = no_quorum().maybe_applied(true);
        assert_eq!((maybe.status(), maybe.is_retryable()), (504, false));
        assert_eq!(maybe.to_problem()["maybe_applied"], true);
    }

    #[test]
    fn no_text_grows_with_the_input_that_it_quotes() {
        let long = "x".repeat(1 << 20);
        let diagnostic = Diagnostic::new(Code::Usage, &long).cause(&long).hint(&long);
        assert!(diagnostic.in_a_line().len() <= 3 * (TEXT_MAX + 2));
    }

    #[test]
    fn no_text_quotes_a_token() {
        let text = format!("no file `{}`, see tenure-token-file", tenure_security::Token::generate().as_str());
        let Diagnostic { message, causes, hint, .. } = Diagnostic::new(Code::Usage, &text).cause(&text).hint(&text);
        let shown = "no file `tenure-token-...`, see tenure-token-file";
        assert_eq!([&message, &causes[0], &hint.unwrap()], [shown; 3]);
    }

    #[test]
    fn every_code_has_a_name_of_its_own() {
        for code in CODES {
            assert_eq!(Code::parse(code.as_str()), Some(code));
        }
    }

    #[test]
    fn an_answer_that_is_no_problem_document_is_quoted() {
        let diagnostic = Diagnostic::from_problem(502, b"<html>bad gateway");
        assert_eq!(diagnostic.code, Code::Internal);
        assert!(diagnostic.message.contains("502") && diagnostic.message.contains("bad gateway"));
    }
}
