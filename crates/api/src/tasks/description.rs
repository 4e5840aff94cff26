//! The input and the options that a task was submitted with.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_state::{TaskDefinition, TaskDetails, When};

use super::options::{plain_options, unless_default, with_options};
use crate::endpoint::Name;
use crate::types::{Delivery, Encoding, Jitter, Schema, encoded, millis};

endpoints! {
    group "tasks";

    /// Read the input of a task. The input is kept until the task is done, or longer if the task belongs to a job.
    INPUT: Endpoint<Name, (), TaskInput> = GET "/v1/tasks/{id}/input", "getTaskInput";
}

/// The input of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct TaskInput {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The id of the task, such as `t42`.
    pub id: String,
    /// The input, exactly as the task's handler receives it.
    pub input: Option<String>,
    /// The encoding of `input`.
    pub input_encoding: Option<Encoding>,
    /// The headers of the task, if it has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

impl From<&TaskDetails> for TaskInput {
    fn from(task: &TaskDetails) -> Self {
        let (input, input_encoding) = encoded(&task.definition.spec.payload);
        let headers = task.definition.options.headers.clone();
        Self { schema: Schema, id: task.task.to_string(), input, input_encoding, headers }
    }
}

with_options! {
    /// The options of a task. Options that the submission omitted are shown with their defaults.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(default)]
    #[non_exhaustive]
    pub struct TaskOptions {
        /// The delivery guarantee: at least once or at most once.
        pub delivery: Delivery,
        /// The number of retries after failed attempts.
        pub retries: u32,
        /// The delay before the first retry.
        pub backoff_ms: u64,
        /// The maximum retry delay, if one is set.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub backoff_max_ms: Option<u64>,
        /// The way in which the retry delay is randomized. Absent if it is the default, `quarter`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub jitter: Option<Jitter>,
        /// The time limit for each attempt. 0 means no limit.
        pub timeout_ms: u64,
        /// Tasks with a higher priority are assigned first.
        pub priority: i32,
        /// The retention period: how long the record is kept after the task has finished.
        pub keep_ms: u64,
        /// The labels that a node must have to run the task.
        pub needs: BTreeMap<String, String>,
        /// The resources that each attempt reserves on its worker. `memory` is in bytes.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub resources: BTreeMap<String, u64>,
        /// The names of the concurrency and rate limits that apply to the task. Empty if the task is done or cancelled.
        pub limits: Vec<String>,
        /// A mutual exclusion key: tasks with the same value run one at a time. Null if the task is done or cancelled.
        pub one_per: Option<String>,
        ..plain_options,
        /// The module that defines the task's function, if the submission has named one.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub module: Option<String>,
        /// For a schedule only: the delay before each run starts.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start_in_ms: Option<u64>,
        /// For a schedule only: the time within which each run must finish.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub deadline_in_ms: Option<u64>,
    }
}

impl From<&TaskDefinition> for TaskOptions {
    fn from(task: &TaskDefinition) -> Self {
        let (spec, limits, policy) = (&task.spec, &task.plan.limits, task.policy());
        let span_ms = |when: Option<When>| if let Some(When::In(span)) = when { Some(millis(span)) } else { None };
        Self {
            delivery: match spec.delivery {
                tenure_state::Delivery::AtLeastOnce => Delivery::AtLeastOnce,
                tenure_state::Delivery::AtMostOnce => Delivery::AtMostOnce,
            },
            retries: policy.retries,
            backoff_ms: millis(policy.backoff),
            backoff_max_ms: policy.backoff_max.map(millis),
            jitter: unless_default(&policy.jitter),
            timeout_ms: millis(policy.timeout),
            priority: spec.priority,
            keep_ms: millis(spec.keep),
            needs: spec.needs.clone(),
            resources: task.options.resources.to_map(),
            limits: limits.names.iter().cloned().collect(),
            one_per: limits.one_per.clone(),
            module: task.options.module.clone(),
            start_in_ms: span_ms(task.plan.start),
            deadline_in_ms: span_ms(task.plan.deadline),
            ..Self::with_plain_options(&task.options)
        }
    }
}
