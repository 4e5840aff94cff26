//! The payload of an `exec` task with all its fields.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use tenure_api::types::from_base64;

use crate::handler::task_error::TaskError;
use crate::handler::word::Word;

/// An [`Exec`](super::Exec) whose arguments may be any bytes, with further fields for schedules and files.
///
/// A node refuses fields that it does not know. In the names of fields, `folder` means directory.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExecPayload {
    /// The program and its arguments.
    pub command: Vec<Word>,
    /// The name of the user as whom the program must run. A node that runs as another user declines the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The input of the program, as a string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin: Option<String>,
    /// The input of the program, as base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin_base64: Option<String>,
    /// The directory in which the program runs. A node that lacks it declines the attempt. Stored inputs and the
    /// clients of release 0.11.0 may call it `preferred_folder`.
    #[serde(alias = "preferred_folder", skip_serializing_if = "Option::is_none")]
    pub folder: Option<Word>,
    /// Additional environment variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, Word>,
    /// Time limit in milliseconds, or zero.
    #[serde(default)]
    pub timeout_ms: u64,
    /// The value of `HOME`. The program runs there unless `folder` is given. A node that lacks it declines the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<Word>,
    /// True if the processes that the program leaves behind continue, as under cron.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub keep_background: bool,
    /// The name of the crontab that the command was imported from. It is empty for a crontab without a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crontab: Option<String>,
    /// True if the result should contain only the last lines of stdout when the whole stdout is stored in a file.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub short_result: bool,
    /// True if the node also keeps a log of each stream, for a client that prints them live.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub split_log: bool,
    /// The path of `folder` with its symbolic links resolved, for nodes that lack the links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub real_folder: Option<Word>,
    /// Paths without which a node declines the attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_paths: Vec<Word>,
    /// Files that are removed if the program is stopped after it has changed them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<Word>,
    /// The hashes of the uploads that are unpacked into a private working directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<String>,
    /// The paths in that directory that are stored when the program has succeeded.
    #[serde(rename = "return", default, skip_serializing_if = "Vec::is_empty")]
    pub returned: Vec<Word>,
    /// The name of each upload in `send`, or nothing if the client has not named them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub send_names: Vec<SentName>,
}

/// The name under which an upload arrives in the working directory.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentName {
    /// The relative path, or `.` for the directory itself.
    pub name: Word,
    /// The modification time of a single file, in nanoseconds since 1970. It is not in the archive, so that the hash
    /// of a file depends only on its name, its mode and its content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified_ns: Option<u64>,
    /// The path on the client, if it differs from the name. The client looks there for edits when it fetches the results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Word>,
}

impl SentName {
    /// Creates the value from its fields.
    #[must_use]
    pub fn new(name: Word, modified_ns: Option<u64>, source: Option<Word>) -> Self {
        Self { name, modified_ns, source }
    }
}

impl ExecPayload {
    /// Returns the command of a task, if it is a valid `exec` task.
    #[must_use]
    pub fn of_task(kind: &str, payload: &[u8]) -> Option<Self> {
        (kind == super::KIND).then(|| serde_json::from_slice(payload).ok()).flatten()
    }

    /// Returns true if the command runs in a private directory.
    #[must_use]
    pub fn has_workspace(&self) -> bool {
        !self.send.is_empty() || !self.returned.is_empty()
    }

    /// Returns the names of the sent files, for display. An upload without a name is shown by the start of its hash.
    #[must_use]
    pub fn shown_sent(&self) -> Vec<String> {
        let shown = |(index, hash): (usize, &String)| match self.send_names.get(index) {
            Some(sent) => sent.name.0.to_string_lossy().into_owned(),
            None => format!("upload {hash:.12}"),
        };
        self.send.iter().enumerate().map(shown).collect()
    }

    /// Returns the returned paths, for display.
    #[must_use]
    pub fn shown_returned(&self) -> Vec<String> {
        self.returned.iter().map(|path| path.0.to_string_lossy().into_owned()).collect()
    }

    /// Returns this command without the directory of its submitter.
    #[must_use]
    pub fn without_directory(self) -> Self {
        Self { folder: None, real_folder: None, ..self }
    }

    pub(super) fn stdin(&self) -> Result<Vec<u8>, TaskError> {
        match (&self.stdin, &self.stdin_base64) {
            (Some(_), Some(_)) => Err(TaskError::fatal("give `stdin` or `stdin_base64`, not both")),
            (Some(text), None) => Ok(text.clone().into_bytes()),
            (None, Some(text)) => from_base64(text).map_err(|why| TaskError::fatal(format!("`stdin_base64`: {why}"))),
            (None, None) => Ok(Vec::new()),
        }
    }
}
