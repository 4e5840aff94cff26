//! Task effects: changes of keys and counters that are written together with the result of an attempt.
//!
//! An attempt has one `Effects`, and so has each workflow step whose code is running. A handler may call
//! `cx.effects().put(…)` inside a step, and that change must be committed with the step. So `divert` registers the step
//! while its code runs, and `gather`, which receives every new effect, asks `step_of_caller` where it belongs.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_protocol::wire::MAX_VALUE;
use tenure_state::bounds::{MAX_EFFECTS, MAX_KEY};
use tenure_state::{TaskEffect, key_hash};

use crate::handler::conversions::wrappable;
use crate::handler::slot::Slot;
use crate::handler::task_error::TaskError;

/// Changes to keys and counters that are committed together with the result of an attempt.
///
/// The changes take effect atomically when the result is recorded, and only then. Because the cluster records at most
/// one result per task, the changes happen **exactly once**, even if several attempts ran, died or finished too late.
///
/// ```
/// use tenure::prelude::*;
///
/// #[task]
/// async fn resize(cx: &TaskCx, image: String) -> Result<(), TaskError> {
///     let thumb = image.to_uppercase(); // the work
///     cx.effects().put(format!("thumbs/{image}"), thumb)?.add("resized", 1)?;
///     Ok(()) // the key and the counter change when this result is recorded
/// }
/// ```
///
/// Nothing is written before the result is recorded. Until then, all readers see the old values, including other
/// attempts and this attempt itself. An attempt that fails, is cancelled or has been replaced writes nothing. Setting a
/// key removes any time to live that the key had. If an attempt changes the same key twice, the last change wins.
///
/// The cluster may reject an effect when it records the result, because the cluster is full, the key belongs to a
/// session, or a counter would overflow 64 bits. In that case, none of the effects is written, and the **task** fails
/// without a retry, or pauses if it has steps. Errors that can be detected earlier are returned immediately; see
/// [`EffectError`].
#[derive(Debug)]
pub struct Effects {
    /// `None` after the attempt has ended.
    gathered: Mutex<Option<Vec<TaskEffect>>>,
    /// The separate effects of each workflow step whose code is running. They are committed with the step's value, and
    /// not with the result of the attempt (see `divert`).
    steps: Mutex<Vec<Arc<Self>>>,
}

// A panic leaves only whole effects in the lists.
impl RefUnwindSafe for Effects {}

tokio::task_local! {
    /// The effects of the step whose code is polled.
    static IN_STEP: Arc<Effects>;
}

/// The reason why an effect was rejected. The effects that the attempt added earlier are kept.
///
/// If a handler returns this error, the failure is [permanent](TaskError::fatal), because another attempt would fail in
/// the same way. A task with steps pauses instead. Like [`TaskError`], this type does not implement `Error`, because
/// `?` would then convert it into a retryable failure.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(cx: &TaskCx) -> Result<(), TaskError> {
/// # use tenure::EffectError;
/// cx.effects().put("a", "1")?;
/// assert!(cx.effects().put("", "2").is_err(), "a key has a name");
/// let _: Result<_, EffectError> = cx.effects().delete("b");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EffectError {
    /// The attempt already has the maximum number of effects.
    TooMany {
        /// The maximum number of effects of one attempt.
        limit: usize,
    },
    /// The total size of the attempt's effects would exceed the limit. The size includes the keys and a small overhead
    /// per effect. When the result is recorded, its size counts towards the same limit.
    TooLarge {
        /// The size with this effect, in bytes.
        len: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The name of a key or counter is empty or too long.
    Name {
        /// Its length, in bytes.
        len: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// This variant is never returned, because a second change of a key replaces the first.
    Twice(String),
    /// The attempt has ended: its result is being recorded, or the attempt was dropped.
    Ended,
    /// A thread or a spawned task added the effect while several steps were running, so it is unclear which step the
    /// effect belongs to. Use the [effects of the step](super::journal::StepCx::effects) instead.
    Ambiguous,
}

impl Effects {
    /// Sets a key, regardless of its current value. The total size of an attempt's effects is limited to 1 MiB.
    ///
    /// # Errors
    ///
    /// See [`EffectError`].
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<&Self, EffectError> {
        self.gather(TaskEffect::Put { key: key.into(), value: value.into() })
    }

    /// Deletes a key. It is not an error if the key does not exist.
    ///
    /// # Errors
    ///
    /// See [`EffectError`].
    pub fn delete(&self, key: impl Into<String>) -> Result<&Self, EffectError> {
        self.gather(TaskEffect::Delete(key.into()))
    }

    /// Adds to a counter.
    ///
    /// # Errors
    ///
    /// See [`EffectError`].
    pub fn add(&self, counter: impl AsRef<str>, by: i64) -> Result<&Self, EffectError> {
        self.gather(TaskEffect::Add { counter: counter.as_ref().into(), by })
    }

    /// Returns all effects. Later ones are refused.
    #[doc(hidden)]
    pub fn take(&self) -> Vec<TaskEffect> {
        self.gathered.lock().take().unwrap_or_default()
    }

    /// Runs the code of a step, and redirects the effects that it adds to the attempt into the effects of `step`. Later
    /// attempts skip that code, so these effects would otherwise be lost when this attempt is suspended or fails.
    pub(crate) async fn divert<T>(&self, step: &Arc<Self>, code: impl Future<Output = T>) -> T {
        self.steps.lock().push(Arc::clone(step));
        let returned = IN_STEP.scope(Arc::clone(step), code).await;
        self.steps.lock().retain(|other| !Arc::ptr_eq(other, step));
        returned
    }

    /// Drops the attempt's changes of the keys with these hashes, because a later step has written the same keys. The
    /// attempt's effects are committed last, and would otherwise overwrite the step's newer values.
    pub(crate) fn supersede(&self, written: &[u64]) {
        if let Some(gathered) = self.gathered.lock().as_mut() {
            gathered.retain(|effect| effect.key().is_none_or(|key| !written.contains(&key_hash(key))));
        }
    }

    /// Returns the size of all effects, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.gathered.lock().iter().flatten().map(TaskEffect::size).sum()
    }

    /// Returns the effects of the step that the caller is part of. A thread or a spawned task counts as part of the
    /// running step if there is exactly one. A future that the handler polls beside the step is not part of it, because
    /// each attempt runs that future again.
    fn step_of_caller(&self) -> Result<Option<Arc<Self>>, EffectError> {
        match self.steps.lock().as_slice() {
            [] => Ok(None),
            // `current_holder` is a task-local value that names the running attempt. It is set only in the handler's
            // own future, and not in a thread or a spawned task. There, `IN_STEP` tells exactly if the caller is in a
            // step.
            _ if Slot::current_holder().is_some() => Ok(IN_STEP.try_with(Arc::clone).ok()),
            [only] => Ok(Some(Arc::clone(only))),
            _ => Err(EffectError::Ambiguous),
        }
    }

    /// Checks an effect against the limits and adds it, to the caller's step if there is one.
    fn gather(&self, effect: TaskEffect) -> Result<&Self, EffectError> {
        if let Some(step) = self.step_of_caller()? {
            return step.gather(effect).map(|_| self);
        }
        let mut gathered = self.gathered.lock();
        let gathered = gathered.as_mut().ok_or(EffectError::Ended)?;

        let name_len = effect.name().len();
        if name_len == 0 || name_len > MAX_KEY {
            return Err(EffectError::Name { len: name_len, limit: MAX_KEY });
        }
        // An earlier effect stays unless the new one changes the same key. Additions to counters have no key.
        let stays = |other: &TaskEffect| effect.key().is_none() || other.key() != effect.key();
        if gathered.iter().filter(|other| stays(other)).count() == MAX_EFFECTS {
            return Err(EffectError::TooMany { limit: MAX_EFFECTS });
        }
        let len = gathered.iter().filter(|other| stays(other)).map(TaskEffect::size).sum::<usize>() + effect.size();
        if len > MAX_VALUE {
            return Err(EffectError::TooLarge { len, limit: MAX_VALUE });
        }

        gathered.retain(stays);
        gathered.push(effect);
        Ok(self)
    }
}

impl Default for Effects {
    fn default() -> Self {
        Self { gathered: Mutex::new(Some(Vec::new())), steps: Mutex::default() }
    }
}

impl fmt::Display for EffectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany { limit } => write!(f, "an attempt can have at most {limit} effects"),
            Self::TooLarge { len, limit } => {
                write!(f, "the effects would have {len} bytes, more than the {limit} allowed")
            }
            Self::Name { len: 0, .. } => write!(f, "the name of a key or counter must not be empty"),
            Self::Name { len, limit } => {
                write!(f, "the name of a key or counter has {len} bytes, more than the {limit} allowed")
            }
            Self::Twice(key) => write!(f, "an effect writes the key {key:?} already"),
            Self::Ended => write!(f, "the attempt has ended"),
            Self::Ambiguous => write!(f, "several steps are running, so a thread must use `step.effects()`"),
        }
    }
}

impl From<EffectError> for TaskError {
    fn from(error: EffectError) -> Self {
        Self::mistake(error.to_string())
    }
}

// Lets `?` convert this error into the error types of applications, such as `anyhow::Error`.
wrappable!(EffectError);

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn effects_are_taken_in_order_until_the_attempt_ends() {
        let effects = Effects::default();
        effects.put("a", "1").unwrap().delete("b").unwrap().add("n", 2).unwrap().add("n", -1).unwrap();
        let taken = effects.take();
        assert_eq!(taken.len(), 4);
        assert_eq!(taken[0], TaskEffect::Put { key: "a".into(), value: "1".into() });
        assert_eq!(effects.put("c", "1").unwrap_err(), EffectError::Ended);
        assert_eq!(effects.take(), []);
    }

    #[test]
    fn the_last_change_of_a_key_counts() {
        let effects = Effects::default();
        effects.put("a", "1").unwrap().put("b", "1").unwrap().add("b", 1).unwrap().delete("a").unwrap();
        effects.supersede(&[key_hash("b")]);
        assert_eq!(effects.take(), [TaskEffect::Add { counter: "b".into(), by: 1 }, TaskEffect::Delete("a".into())]);
    }

    #[test]
    fn invalid_effects_are_rejected_immediately_and_permanently() {
        let effects = Effects::default();
        effects.put("a", "1").unwrap();
        assert_eq!(effects.add("", 1).unwrap_err(), EffectError::Name { len: 0, limit: 512 });
        assert_eq!(effects.put("k".repeat(513), "1").unwrap_err(), EffectError::Name { len: 513, limit: 512 });
        let refused = effects.put("b", vec![0; MAX_VALUE]).unwrap_err();
        assert_matches!(refused, EffectError::TooLarge { limit: MAX_VALUE, .. });
        assert!(!TaskError::from(refused).is_retryable());
        for _ in 1..MAX_EFFECTS {
            effects.add("n", 1).unwrap();
        }
        assert_eq!(effects.add("n", 1).unwrap_err(), EffectError::TooMany { limit: 128 });
        assert_eq!(effects.take().len(), MAX_EFFECTS);
    }
}
