//! Clearer wordings for the rejections that are stored as strings. Other rejections are stored as codes, and their
//! messages are in `refusal`.
//!
//! The message of a rejection is part of the replicated state, so all releases must produce exactly the same string.
//! The client therefore rewords the message when it converts the rejection into an `Error`. To improve such a message,
//! add a replacement here.

use tenure_protocol::text::{MAX_REFUSAL, abridged};

/// Returns a refusal as users read it.
pub(crate) fn reworded(stored: &str) -> String {
    // Returns the new wording if `stored` matches `old`, with the text in the place of `{}` carried over.
    let replacement = |(old, new): &(&str, &str)| {
        let Some((head, tail)) = old.split_once("{}") else { return (stored == *old).then(|| (*new).to_owned()) };
        Some(new.replace("{}", stored.strip_circumfix(head, tail)?))
    };
    let replaced = WORDINGS.iter().find_map(replacement);
    abridged(replaced.as_deref().unwrap_or(stored), MAX_REFUSAL).into_owned()
}

/// Whole stored messages with their replacements. `{}` stands for a part that is kept.
const WORDINGS: &[(&str, &str)] = &[
    (
        "the semaphore has {} permits for all who use it now",
        "the semaphore is in use with {} permits; use the same number",
    ),
    (
        "the barrier is for {} parties for all who use it now",
        "the barrier is in use with {} parties; use the same number",
    ),
    (
        "a claim takes at least one permit, and at most all",
        "a claim must take from one to all permits of the semaphore",
    ),
    ("a right of this kind is not held like this", "the mode of the claim is invalid for this type of primitive"),
    ("an item of a queue has no outcome", "an item of a queue cannot have an outcome; settle it without a value"),
    ("the run that hosts the session is over", "the process that hosts the session has ended"),
    ("a session owns {} together at most", "a session may own at most {} in total"),
    ("a session lives between {} without a renewal", "the time to live of a session must be between {}"),
    ("a key with a time to live lives between {}", "the time to live of a key must be between {}"),
    (
        "the cluster is full: all that is kept may take {} together",
        "the cluster is full: its data has reached the quota of {}",
    ),
    (
        "the cluster is full: tasks and the once keys of counters take {}, and 0 of the tasks have ended; keep tasks \
         for a shorter time, or set a higher quota",
        "the cluster is full: tasks and the once keys of counters take {}; remove jobs or tasks, or set a higher quota",
    ),
    ("a time of a task is {}", "the timeout and the backoff of a task may be {}"),
    (
        "a task has each option once, and a tenant has a name",
        "an option of the task is repeated, or its tenant is empty",
    ),
    ("a kind of task has a name", "the task type (`kind`) must not be empty"),
    ("a task shall wait for {}", "a task would wait for {}"),
    ("the time of a rate is between {}", "the period of a rate must be between {}"),
    ("a schedule has an interval between {}", "the interval of a schedule must be between {}"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_text_is_reworded_and_its_values_stay() {
        assert_eq!(reworded("the time of a rate is between 1 and 2"), "the period of a rate must be between 1 and 2");
        let quotation = "there is already a token `a kind of task has a name`";
        assert_eq!(reworded(quotation), quotation);
    }
}
