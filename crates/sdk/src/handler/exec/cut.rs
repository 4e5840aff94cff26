//! The parts of a command's output that its result lacks.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A description of the parts of a command's output that are missing from its [`Report`](super::Report). This is the
/// field `cut` of the task's output.
///
/// ```
/// use tenure::builtin::exec::Cut;
///
/// let cut = Cut::parse(br#"{"exit_code": 0, "cut": {"stdout_bytes": 12}}"#).expect("it is cut");
/// assert_eq!(cut.to_string(), "the first 12 bytes of stdout are missing");
/// assert_eq!(Cut::parse(br#"{"exit_code": 0}"#), None);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Cut {
    /// The number of bytes that are missing at the beginning of stdout.
    pub stdout_bytes: u64,
    /// The number of bytes that are missing at the beginning of stderr.
    pub stderr_bytes: u64,
    /// True if a process in the background kept stdout open, so that its end may be missing.
    pub stdout_open: bool,
    /// True if a process in the background kept stderr open, so that its end may be missing.
    pub stderr_open: bool,
    /// True if a filter, such as `tee` or `gzip`, was killed before it had finished. It may have written to a file.
    pub filter_killed: bool,
}

impl Cut {
    /// Parses the output of an `exec` task. Returns `None` if the output is complete, or if the bytes are not such an
    /// output.
    ///
    /// ```
    /// # use tenure::builtin::exec::Cut;
    /// assert!(Cut::parse(br#"{"cut": {"stdout_open": true}}"#).is_some_and(|cut| cut.stdout_open));
    /// ```
    #[must_use]
    pub fn parse(output: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Output {
            cut: Option<Cut>,
        }
        serde_json::from_slice::<Output>(output).ok()?.cut
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let beginnings = [("stdout", self.stdout_bytes), ("stderr", self.stderr_bytes)]
            .map(|(name, bytes)| (bytes > 0).then(|| format!("the first {bytes} bytes of {name} are missing")));
        let open = match (self.stdout_open, self.stderr_open) {
            (true, true) => Some("stdout and stderr"),
            (true, false) => Some("stdout"),
            (false, true) => Some("stderr"),
            (false, false) => None,
        };
        let end = open.map(|names| format!("a background process kept {names} open, so the end may be missing"));
        let filter = self.filter_killed.then(|| "a filter was killed before it had finished".to_owned());
        f.write_str(&beginnings.into_iter().flatten().chain(end).chain(filter).collect::<Vec<_>>().join("; "))
    }
}
