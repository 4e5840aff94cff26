//! The options that a replay or the retry of a job changes.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::state::TaskChanges;
use serde::{Deserialize, Serialize};

use crate::diagnostic::{Code, Diagnostic};
use crate::parse;
use crate::types::{AttemptSettings, Jitter};

/// New options for tasks that run again. Those that it does not name stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangedOptions {
    /// The number of retries after failed attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// The time limit for one attempt. 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The wait before the first retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// The longest wait before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_max_ms: Option<u64>,
    /// The random part of that wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Jitter>,
    /// The priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// Labels that the worker must have. `null` removes one, and the others stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, Option<String>>,
    /// Headers. `null` removes one, and the others stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, Option<String>>,
    /// The tenant. An empty name removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The time for which the record stays after the end. A task of a job stays as long as its job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

impl ChangedOptions {
    /// Returns these changes and those of the resources as the cluster takes them.
    pub fn with_resources(self, resources: BTreeMap<String, u64>) -> Result<TaskChanges, Diagnostic> {
        parse::resource_names(resources.keys()).map_err(|why| Diagnostic::new(Code::Invalid, why))?;
        let Self { retries, timeout_ms, backoff_ms, backoff_max_ms, jitter, priority, needs, headers, tenant, keep_ms } =
            self;
        let mut changes = TaskChanges::new().resources(resources);
        changes.policy = AttemptSettings { retries, timeout_ms, backoff_ms, backoff_max_ms, jitter }.choices()?;
        (changes.priority, changes.needs, changes.headers) = (priority, needs, headers);
        (changes.tenant, changes.keep) = (tenant, keep_ms.map(Duration::from_millis));
        Ok(changes)
    }
}
