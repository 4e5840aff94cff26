//! Changes to the options of a task, which a client requests when it replays a task or retries a job.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::answer::require;
use crate::bounds::{LABEL_BYTES, MAX_HEADERS, MAX_LABELS, check_size};
use crate::numbered::{Numbered as _, numbered};
use crate::{Jitter, PolicyChoices, RefusalCode, Refused, Resources, TaskDefinition};

numbered! {
    /// New options for a replay or a retry. Options that are not set here stay as they are.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct TaskChanges {} and {
        /// Resource amounts by name. Zero removes a resource.
        1 => pub resources: BTreeMap<String, u64>,
        /// The retries, their delays and the time limit.
        2 => pub policy: PolicyChoices,
        /// The priority.
        3 => pub priority: Option<i32>,
        /// The labels that a worker must have. `None` removes one.
        4 => pub needs: BTreeMap<String, Option<String>>,
        /// The headers. `None` removes one.
        5 => pub headers: BTreeMap<String, Option<String>>,
        /// The tenant.
        6 => pub tenant: Option<String>,
        /// The retention period of the record.
        7 => pub keep: Option<Duration>,
    }
}

impl TaskChanges {
    /// Sets the number of retries after failed attempts.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.policy.retries = Some(retries);
        self
    }

    /// Sets the time limit of one attempt. Zero removes it.
    #[must_use]
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.policy.timeout = Some(timeout);
        self
    }

    /// Sets the delay before the first retry.
    #[must_use]
    pub fn backoff(mut self, backoff: Duration) -> Self {
        self.policy.backoff = Some(backoff);
        self
    }

    /// Sets the longest delay before a retry.
    #[must_use]
    pub fn backoff_max(mut self, longest: Duration) -> Self {
        self.policy.backoff_max = Some(longest);
        self
    }

    /// Sets the random part of the retry delay.
    #[must_use]
    pub fn jitter(mut self, jitter: Jitter) -> Self {
        self.policy.jitter = Some(jitter);
        self
    }

    /// Sets the priority.
    #[must_use]
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets amounts, such as `[("memory", 16 << 30)]`. Zero removes one.
    #[must_use]
    pub fn resources(mut self, amounts: impl IntoIterator<Item = (impl Into<String>, u64)>) -> Self {
        self.resources.extend(amounts.into_iter().map(|(name, amount)| (name.into(), amount)));
        self
    }

    /// Sets a label that the worker must have.
    #[must_use]
    pub fn needs(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.needs.insert(key.into(), Some(value.into()));
        self
    }

    /// Removes the need for a label.
    #[must_use]
    pub fn without_label(mut self, key: impl Into<String>) -> Self {
        self.needs.insert(key.into(), None);
        self
    }

    /// Sets a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), Some(value.into()));
        self
    }

    /// Removes a header.
    #[must_use]
    pub fn without_header(mut self, name: impl Into<String>) -> Self {
        self.headers.insert(name.into(), None);
        self
    }

    /// Sets the tenant. An empty name removes it.
    #[must_use]
    pub fn tenant(mut self, tenant: impl Into<String>) -> Self {
        self.tenant = Some(tenant.into());
        self
    }

    /// Sets the time for which the record stays after the end.
    #[must_use]
    pub fn keep(mut self, keep: Duration) -> Self {
        self.keep = Some(keep);
        self
    }

    /// Changes a definition. The result may be invalid.
    #[doc(hidden)]
    pub fn apply_to(&self, task: &mut TaskDefinition) {
        self.resources.iter().for_each(|(name, amount)| task.options.resources.set(name, *amount));
        if self.policy != PolicyChoices::new() {
            task.choose(|chosen| *chosen = self.policy.or(chosen));
        }
        task.spec.priority = self.priority.unwrap_or(task.spec.priority);
        apply_map_changes(&mut task.spec.needs, &self.needs);
        apply_map_changes(&mut task.options.headers, &self.headers);
        if let Some(tenant) = &self.tenant {
            task.options.tenant = (!tenant.is_empty()).then(|| tenant.clone());
        }
        if let Some(keep) = self.keep {
            task.choose_keep(keep);
        }
    }

    /// Refuses changes with more entries than it takes to replace all labels, headers and resources of a task. That is
    /// twice the limit for a task: one entry removes each old name, and one sets each new name.
    pub(in crate::tasks) fn check(&self) -> Result<(), Refused> {
        self.check_known()?;
        self.policy.check()?;
        require(self.resources.len() <= 2 * Resources::MAX_NAMES, RefusalCode::MANY_RESOURCES, 0)?;
        check_size(self.needs.len(), 2 * MAX_LABELS).and(check_size(self.headers.len(), 2 * MAX_HEADERS))
    }

    /// Returns an upper bound of what the labels, the headers and the tenant add to a task, in bytes.
    pub(in crate::tasks) fn text_bytes(&self) -> u64 {
        let added =
            self.needs.iter().chain(&self.headers).filter_map(|(name, text)| Some(name.len() + text.as_ref()?.len()));
        added.chain(self.tenant.as_ref().map(String::len)).map(|len| LABEL_BYTES + len as u64).sum()
    }
}

/// Applies changes to the labels or the headers of a task. A change of `None` removes the entry.
fn apply_map_changes(texts: &mut BTreeMap<String, String>, changes: &BTreeMap<String, Option<String>>) {
    for (name, text) in changes {
        match text {
            Some(text) => texts.insert(name.clone(), text.clone()),
            None => texts.remove(name),
        };
    }
}
