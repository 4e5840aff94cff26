//! Failure hooks as they appear in responses. In a request, a hook is described like any other new task.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};

use crate::parse::amount_text;

/// A failure hook: the task that the cluster submits after a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct Hook {
    /// The task type.
    pub kind: String,
    /// For an `exec` task, the command as a shell command line, truncated with `...` after 1,000 bytes. Hidden from the
    /// role `observer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The labels that a node must have to run the task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, String>,
    /// The resources that each attempt reserves on its worker. `memory` is in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub resources: BTreeMap<String, u64>,
}

impl Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.command.as_ref().unwrap_or(&self.kind))?;
        self.needs.iter().try_for_each(|(label, value)| write!(f, " (needs {label}={value})"))?;
        self.resources.iter().try_for_each(|(name, amount)| write!(f, " (asks for {})", amount_text(name, *amount)))
    }
}
