//! The owner of each option, which decides if a client may set it, and if a task that runs again keeps it.

use super::Options;

/// The party to which an option belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OptionOwner {
    /// The template, which is the same whenever the task runs. A hook can have the option.
    Template,
    /// The work. Each task that repeats it has the option.
    Work,
    /// The submission. A retry keeps the option, because its job is still that submission, but a replay does not.
    Submission,
    /// This one task.
    Task,
    /// The state. A submission with the option is refused.
    State,
}

/// Declares the owners. It does not compile unless each option has one.
macro_rules! owners {
    ($($owner:ident: $($option:ident),+;)+) => {
        impl Options {
            /// Returns the options of this owner, and of those that come before it.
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
    Template: submitter, tenant, survive_outage, headers, chosen, resources, has_chosen_keep, uploads;
    Work: on_failure, hook_for, planned_at;
    Submission: trace, trace_state, attached_to, is_detached, parent;
    Task: replay_of, from_step, kept_steps, schedule, defaults, depth;
    State: job, has_steps, resumes, is_child, child_key, undoes_step, replayed_schedule, key_round, origin, is_lingering,
        granted_gpus, restarts, is_patient, is_begun_run, input_start, undone_step, declines, was_paused;
}
