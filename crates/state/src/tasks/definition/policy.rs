//! The policy for the attempts of a task: its retries, the delays between them, and its time limit.
//!
//! Each value comes from the submitter if it has chosen one, otherwise from the worker's defaults, and otherwise from
//! the *standard*, which is the value that `TaskSpec::new` sets. But a [`TaskSpec`] has no way to say "not chosen". So
//! a value there counts as chosen if it differs from the standard value, or if [`Options::chosen`] repeats it. For
//! example, `retries: 5` needs no option, but an explicit `retries: 3` does, because 3 is the standard.
//!
//! The retry delay is the backoff, doubled for each earlier failure, with a jitter, and never exceeds the task's
//! maximum delay. If the live attempt has reported a delay and then fails, that delay replaces it. A reported delay
//! adds no retry, and applies only to the grant under which it was reported.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Options, TaskDefinition};
use crate::bounds::{MAX_BACKOFF, MAX_SPAN};
use crate::digest::{Tag, fingerprint};
use crate::numbered::{Numbered as _, numbered};
use crate::types::Attempt;
use crate::{Refusal, RefusalCode, Refused, TaskLimits, TaskSpec};

/// The values that hold for the attempts of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttemptPolicy {
    /// The number of failed attempts that are followed by another one.
    pub retries: u32,
    /// The time limit of one attempt; zero means no limit.
    pub timeout: Duration,
    /// The delay before the first retry. It doubles with every further retry.
    pub backoff: Duration,
    /// The longest delay, including its jitter. Without it, the doubling ends at an hour.
    pub backoff_max: Option<Duration>,
    /// The random part of a delay.
    pub jitter: Jitter,
}

numbered! {
    /// The chosen values of an [`AttemptPolicy`].
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct PolicyChoices {} and {
        /// The number of retries.
        1 => pub retries: Option<u32>,
        /// The time limit of one attempt.
        2 => pub timeout: Option<Duration>,
        /// The delay before the first retry.
        3 => pub backoff: Option<Duration>,
        /// The longest delay.
        4 => pub backoff_max: Option<Duration>,
        /// The random part of a delay.
        5 => pub jitter: Option<Jitter>,
        /// The safeguards of a handler. Only the defaults of a worker have them.
        6, V12 => pub safeguards: Option<Box<Safeguards>>,
    }
}

/// The restrictions that a worker declares for a task kind. Unlike its other defaults, they hold whatever the submitter
/// has chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Safeguards {
    /// True if the tasks run at most once.
    pub is_at_most_once: bool,
    /// The limits that the tasks count against. The `one_per` key is for the tasks that have none.
    pub limits: TaskLimits,
}

/// The random part of the delay before a retry. It keeps tasks that failed together from retrying together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Jitter {
    /// Up to a quarter of the delay is added.
    #[default]
    Quarter,
    /// The task waits for any time between zero and the delay.
    Full,
    /// The delay is exact.
    None,
}

impl AttemptPolicy {
    /// Returns the policy of a task: the submitter's choices, then the worker's defaults, then the standard.
    pub fn of(spec: &TaskSpec, options: &Options) -> Self {
        let chosen = PolicyChoices::of_submitter(spec, options);
        let mut defaults = options.facts.defaults.as_deref().cloned().unwrap_or_default();
        // `is_patient` marks the undo task of a step, which retries for much longer unless its retries were chosen.
        if options.facts.is_patient && chosen.retries.or(defaults.retries).is_none() {
            defaults.retries = Some(PATIENT_RETRIES);
            defaults.backoff_max.get_or_insert(PATIENT_BACKOFF_MAX.max(defaults.backoff.unwrap_or_default()));
        }
        // The maximum of a worker must not shorten the backoff that the submitter has chosen.
        let default_max = defaults.backoff_max.map(|longest| longest.max(chosen.backoff.unwrap_or_default()));
        Self {
            retries: chosen.retries.or(defaults.retries).unwrap_or(spec.retries),
            timeout: chosen.timeout.or(defaults.timeout).unwrap_or(spec.timeout),
            backoff: chosen.backoff.or(defaults.backoff).unwrap_or(spec.backoff),
            backoff_max: chosen.backoff_max.or(default_max),
            jitter: chosen.jitter.or(defaults.jitter).unwrap_or_default(),
        }
    }

    /// Returns the retry delay after a failed attempt. `failures` includes that attempt.
    ///
    /// The random part is a hash of the attempt, because all replicas must compute the same value.
    pub fn pause(&self, attempt: Attempt, failures: u32) -> Duration {
        let cap = self.backoff_max.unwrap_or(MAX_BACKOFF.max(self.backoff));
        // The backoff doubles with each failure after the first, at most 20 times.
        let doubled = self.backoff.saturating_mul(1u32 << failures.saturating_sub(1).min(20)).min(cap);
        let doubled_ms = u64::try_from(doubled.as_millis()).unwrap_or(u64::MAX);
        let random_up_to = |most: u64| fingerprint(Tag::Jitter, &attempt) % most.saturating_add(1);
        let pause_ms = match self.jitter {
            Jitter::Quarter => doubled_ms.saturating_add(random_up_to(doubled_ms / 4)),
            Jitter::Full => random_up_to(doubled_ms),
            Jitter::None => doubled_ms,
        };
        Duration::from_millis(pause_ms).min(self.backoff_max.unwrap_or(Duration::MAX))
    }
}

impl PolicyChoices {
    /// Refuses choices that no cluster would record.
    ///
    /// # Errors
    ///
    /// [`Refused`] for a time of more than 30 days, and for invalid limits.
    pub fn check(&self) -> Result<(), Refused> {
        self.check_known()?;
        self.safeguards.iter().try_for_each(|safeguards| safeguards.limits.check())?;
        let is_long = [self.timeout, self.backoff, self.backoff_max].into_iter().flatten().any(|time| time > MAX_SPAN);
        if is_long { Err(Refusal::new(RefusalCode::LONG_POLICY).into()) } else { Ok(()) }
    }

    /// Returns the choices as an option of a task.
    pub(crate) fn into_option(self) -> Option<Box<Self>> {
        (self != Self::new()).then(|| Box::new(self))
    }

    /// Returns these choices, with each missing value taken from `others`.
    pub(super) fn or(&self, others: &Self) -> Self {
        Self {
            retries: self.retries.or(others.retries),
            timeout: self.timeout.or(others.timeout),
            backoff: self.backoff.or(others.backoff),
            backoff_max: self.backoff_max.or(others.backoff_max),
            jitter: self.jitter.or(others.jitter),
            safeguards: None,
            unknown: self.unknown.clone(),
        }
    }

    /// Returns the values that the submitter has chosen, by the rule in the module comment.
    fn of_submitter(spec: &TaskSpec, options: &Options) -> Self {
        let (stored, standard) = (options.chosen.as_deref().cloned().unwrap_or_default(), TaskSpec::new("", ""));
        Self {
            retries: (stored.retries.is_some() || spec.retries != standard.retries).then_some(spec.retries),
            timeout: (stored.timeout.is_some() || spec.timeout != standard.timeout).then_some(spec.timeout),
            backoff: (stored.backoff.is_some() || spec.backoff != standard.backoff).then_some(spec.backoff),
            ..stored
        }
    }
}

impl TaskDefinition {
    /// Returns the policy for its attempts.
    #[must_use]
    pub fn policy(&self) -> AttemptPolicy {
        AttemptPolicy::of(&self.spec, &self.options)
    }

    /// Records choices of the submitter. Values that `change` does not set stay as they are.
    pub fn choose(&mut self, change: impl FnOnce(&mut PolicyChoices)) {
        let (mut chosen, standard) = (PolicyChoices::of_submitter(&self.spec, &self.options), TaskSpec::new("", ""));
        change(&mut chosen);
        let spec = &mut self.spec;
        spec.retries = chosen.retries.unwrap_or(spec.retries);
        spec.timeout = chosen.timeout.unwrap_or(spec.timeout);
        spec.backoff = chosen.backoff.unwrap_or(spec.backoff);
        // The spec already shows a choice that differs from the standard. Only a choice that equals the standard must
        // be repeated in the options.
        let stored = PolicyChoices {
            retries: chosen.retries.filter(|retries| *retries == standard.retries),
            timeout: chosen.timeout.filter(|timeout| *timeout == standard.timeout),
            backoff: chosen.backoff.filter(|backoff| *backoff == standard.backoff),
            ..chosen
        };
        self.options.chosen = stored.into_option();
    }

    /// Withdraws the choices that `remove` sets to `None`, so that a worker's defaults apply to them again.
    pub fn withdraw(&mut self, remove: impl FnOnce(&mut PolicyChoices)) {
        let (mut kept, standard) = (PolicyChoices::of_submitter(&self.spec, &self.options), TaskSpec::new("", ""));
        remove(&mut kept);
        let spec = &mut self.spec;
        (spec.retries, spec.timeout, spec.backoff) = (standard.retries, standard.timeout, standard.backoff);
        self.choose(|chosen| *chosen = kept);
    }
}

/// The default retries of the undo task of a step. With their delays, they outlast an outage of about eight hours.
const PATIENT_RETRIES: u32 = 100;

/// The longest delay between two retries of the undo task of a step, by default.
const PATIENT_BACKOFF_MAX: Duration = Duration::from_mins(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TaskId;

    #[test]
    fn pauses_fill_the_range_of_their_jitter_up_to_the_maximum() {
        for (jitter, failures, range_ms) in [
            (Jitter::Quarter, 2, (16, 20)),
            (Jitter::Quarter, 3, (32, 36)),
            (Jitter::Full, 2, (0, 16)),
            (Jitter::Full, u32::MAX, (0, 36)),
            (Jitter::None, 3, (32, 32)),
        ] {
            let (backoff, backoff_max) = (Duration::from_millis(8), Some(Duration::from_millis(36)));
            let policy = AttemptPolicy { retries: 3, timeout: Duration::ZERO, backoff, backoff_max, jitter };
            let pauses =
                (1..2_000).map(|id| policy.pause(Attempt { task: TaskId(id), number: 1 }, failures).as_millis());
            assert_eq!(pauses.clone().min().zip(pauses.max()), Some(range_ms), "{jitter:?} after {failures}");
        }
    }
}
