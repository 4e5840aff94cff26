//! The options that can be changed when a task is replayed or a job is retried.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_state::TaskChanges;

use super::options::{attempt_options, with_options};
use crate::diagnostic::{Code, Diagnostic};
use crate::parse;
use crate::types::{AttemptSettings, Jitter};

with_options! {
    /// New options for tasks that run again. An option that is omitted keeps its current value.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    pub struct ChangedOptions {
        ..attempt_options,
        /// The priority.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub priority: Option<i32>,
        /// The labels that the worker must have. A `null` value removes that label. Labels that are not listed are kept.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub needs: BTreeMap<String, Option<String>>,
        /// The headers to set. A `null` value removes that header. Headers that are not listed are kept.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub headers: BTreeMap<String, Option<String>>,
        /// The tenant. An empty string removes the task from its tenant.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tenant: Option<String>,
        /// The retention period: how long the record is kept after the task has finished. A task that belongs to a job is
        /// kept as long as the job.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub keep_ms: Option<u64>,
    }
}

impl ChangedOptions {
    /// Converts these changes, together with the changed resources, into the form that the cluster accepts.
    pub fn with_resources(self, resources: BTreeMap<String, u64>) -> Result<TaskChanges, Diagnostic> {
        parse::resource_names(resources.keys()).map_err(|why| Diagnostic::new(Code::Invalid, why))?;
        let mut changes = TaskChanges::new().resources(resources);
        changes.policy = AttemptSettings::from(&self).choices()?;
        (changes.priority, changes.needs, changes.headers) = (self.priority, self.needs, self.headers);
        (changes.tenant, changes.keep) = (self.tenant, self.keep_ms.map(Duration::from_millis));
        Ok(changes)
    }
}
