//! The sources of a node's settings: a flag, an environment variable, the configuration file or the default.
//!
//! A *key* is the name of a setting: its flag without the dashes.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

/// The source of a value.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "source", rename_all = "lowercase")]
pub(crate) enum SettingSource {
    Flag,
    Environment { variable: String },
    File { file: String, line: usize },
    Default,
}

/// The settings that the user has given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// The source and the first value of each such key, as it was written.
    pub(crate) given: BTreeMap<String, (SettingSource, String)>,
    /// The global flags, such as `--node`, that were given to `tenure node`, although they are meant for clients.
    pub(crate) client_flags: Vec<String>,
}

impl Sources {
    /// Returns the source of a key.
    pub(crate) fn source_of(&self, key: &str) -> &SettingSource {
        self.given.get(key).map_or(&SettingSource::Default, |(source, _)| source)
    }

    /// Returns the value of a key as it was written, unless it is the default.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.given.get(key).map(|(_, text)| text.as_str())
    }

    /// Returns true if the user has given a key.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    /// Returns the name of a setting as the user has written it, for messages.
    pub(crate) fn name(&self, key: &str) -> String {
        match self.source_of(key) {
            SettingSource::Flag | SettingSource::Default => format!("--{key}"),
            SettingSource::Environment { variable } => variable.clone(),
            SettingSource::File { file, line } => format!("`{key}` in {file}:{line}"),
        }
    }
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("flag"),
            Self::Environment { variable } => write!(f, "environment variable {variable}"),
            Self::File { file, line } => write!(f, "{file}:{line}"),
            Self::Default => f.write_str("default"),
        }
    }
}
