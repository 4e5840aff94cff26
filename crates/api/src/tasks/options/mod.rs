//! The options of a task that several requests and responses have, each declared once.
//!
//! An option is a row in one of the two tables below. This is the row of the maximum retry delay:
//!
//! ```text
//! /// The maximum retry delay.
//! BackoffMax = "backoff_max_ms", backoff_max_ms: u64 => backoff_max;
//! ```
//!
//! It has the description for `/openapi.json`, the `ScheduleSetting` that clears the option, the field in JSON, and the
//! field of the replicated state that stores it. A type gets the rows of a table by naming the table among its own
//! fields (`embedding`). The conversions to and from the state follow from the rows, too (`conversions`).

mod conversions;
mod embedding;
mod values;

pub(crate) use self::embedding::{with_options, words_with_options};
pub(crate) use self::values::unless_default;

/// The retries, their delays and the time limit, which `PolicyChoices` stores. A submission chooses them, a replay or a
/// retry may change them, and a worker may declare their defaults.
macro_rules! attempt_options {
    ($then:ident! { $($input:tt)* }) => { $then! { $($input)* [
        /// The number of retries after failed attempts. A new task has 3 by default, or 0 with `at-most-once`.
        Retries = "retries", retries: u32 => retries;
        /// The delay before the first retry. The delay doubles with each further retry. For a new task, the default is
        /// one second, which gives delays of about 1, 2 and 4 seconds.
        Backoff = "backoff_ms", backoff_ms: u64 => backoff;
        /// The maximum retry delay. Without it, the delay stops doubling at one hour.
        BackoffMax = "backoff_max_ms", backoff_max_ms: u64 => backoff_max;
        /// The way in which the retry delay is randomized. For a new task, the default is `quarter`.
        Jitter = "jitter", jitter: Jitter => jitter;
        /// The time limit for each attempt. 0 means no limit, which is the default for a new task.
        Timeout = "timeout_ms", timeout_ms: u64 => timeout;
    ] } };
}
pub(crate) use attempt_options;

/// The options that `Options` stores as they are. A submission chooses them, the settings of a schedule change them,
/// and responses show them unless they have their default.
macro_rules! plain_options {
    ($then:ident! { $($input:tt)* }) => { $then! { $($input)* [
        /// The time for which an attempt keeps running while the cluster has no master, at most one day. Cannot be
        /// combined with `limits`, `one_per` or `at-most-once`.
        SurviveOutage = "survive_outage_ms", survive_outage_ms: u64 => survive_outage;
    ] } };
}
pub(crate) use plain_options;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tenure_state::TaskDefinition;

    use crate::types::{AttemptSettings, ChangedOptions, NewTask, ScheduleSetting, ScheduleSettings, TaskOptions};

    fn samples() -> Value {
        json!({
            "retries": 7, "backoff_ms": 5, "backoff_max_ms": 9, "jitter": "full", "timeout_ms": 8,
            "survive_outage_ms": 6,
        })
    }

    fn new_task(mut options: Value) -> NewTask {
        options["kind"] = "mail".into();
        serde_json::from_str(&options.to_string()).unwrap()
    }

    fn definition(options: Value) -> TaskDefinition {
        new_task(options).definition().unwrap()
    }

    #[test]
    fn each_option_is_shown_as_submitted_and_is_reset_alone() {
        for (name, value) in samples().as_object().unwrap() {
            let mut task = definition(samples());
            assert_eq!(json!(TaskOptions::from(&task))[name], *value, "{name}");

            let mut others = samples();
            others.as_object_mut().unwrap().remove(name);
            assert!(ScheduleSetting::from(name.as_str()).reset_option(&mut task), "{name}");
            assert_eq!(task, definition(others), "{name}");
        }
        assert!(!ScheduleSetting::Overlap.reset_option(&mut definition(samples())));
    }

    #[test]
    fn a_change_sets_each_option_as_a_submission_does() {
        let (submitted, mut task) = (new_task(samples()), definition(json!({})));
        let changed = ChangedOptions::from(AttemptSettings::from(&submitted));
        changed.with_resources(Default::default()).unwrap().apply_to(&mut task);
        ScheduleSettings::with_plain_options(&submitted).set_plain_options(&mut task.options).unwrap();
        assert_eq!(task, definition(samples()));
    }

    /// The signature of a job that `tenure map` has stored contains a hash of this JSON.
    #[test]
    fn a_submission_keeps_the_order_of_its_fields() {
        let json = concat!(
            r#"{"kind":"mail","delivery":"at-least-once","retries":7,"backoff_ms":5,"backoff_max_ms":9,"#,
            r#""jitter":"full","timeout_ms":8,"priority":1,"one_per":"k","survive_outage_ms":6,"attached_to":"s1"}"#,
        );
        let task: NewTask = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&task).unwrap(), json);
    }
}
