//! The *owner* of each task option: the thing to which the option belongs. The owner decides whether a client may set
//! the option, and whether a replay or a retry keeps it.
//!
//! For example, `headers` belong to the template, so every replay has them. `trace` belongs to one submission, so a
//! replay does not inherit it. `job` belongs to the state, so no client may set it.

use super::Options;

/// The thing to which an option belongs, from the longest-lived to the shortest-lived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OptionOwner {
    /// The template: a definition from which any number of tasks can be submitted, such as the task of a hook.
    Template,
    /// The piece of work, which is a task together with its replays and retries. Each replay and retry keeps the
    /// option.
    Work,
    /// The submission. A retry of a job keeps the option, because the job is still the same submission, but a replay
    /// does not.
    Submission,
    /// This one task.
    Task,
    /// The replicated state, which alone sets the option. A submission with the option is refused.
    State,
}

/// Declares the owners. It does not compile unless each option has one.
macro_rules! owners {
    ($($owner:ident: $($option:ident),+;)+) => {
        impl Options {
            /// Keeps the options of the owner `last` and of the owners that are declared before it, and clears the
            /// others.
            pub(crate) fn up_to(self, last: OptionOwner) -> Self {
                let unset = Self::new();
                Self {
                    $($($option: if OptionOwner::$owner <= last { self.$option } else { unset.$option },)+)+
                    unknown: self.unknown,
                }
            }

            /// Returns true if an option of this owner is set.
            pub(crate) fn has_any_of(&self, owner: OptionOwner) -> bool {
                let unset = Self::new();
                match owner {
                    $(OptionOwner::$owner => $(self.$option != unset.$option)||+,)+
                }
            }
        }
    };
}

owners! {
    Template: submitter, tenant, survive_outage, headers, chosen, resources, has_chosen_keep, uploads, module;
    Work: on_failure, hook_for, planned_at;
    Submission: trace, trace_state, attached_to, is_detached, parent;
    Task: replay_of, from_step, kept_steps, schedule, defaults, depth;
    State: job, has_steps, resumes, is_child, child_key, undoes_step, replayed_schedule, key_round, origin, is_lingering,
        granted_gpus, restarts, is_patient, is_begun_run, input_start, undone_step, declines, was_paused,
        inherits_key, has_crashed;
}
