//! The *owner* of a task option: the thing to which the option belongs. The owner decides whether a replay or a retry
//! keeps the option.
//!
//! For example, `headers` belong to the template, so every replay has them. `trace` belongs to one submission, so a
//! replay does not inherit it.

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
}

/// Declares `Options` as a numbered record, from one group of fields for each owner, and its facts as a part of it.
macro_rules! with_owners {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($owner:ident {
                $($(#[$doc:meta])* $number:literal $(, $since:ident)? => pub $option:ident: $type:ty,)+
            })+
        }
        $($facts:tt)+
    ) => {
        $crate::numbered::numbered! {
            $(#[$attribute])*
            pub struct $name {} and {
                $($($(#[$doc])* $number $(, $since)? => pub $option: $type,)+)+
            }
            $($facts)+
        }

        impl $name {
            /// Keeps the options of the owner `last` and of the owners that are declared before it. Clears the other
            /// options, and all facts.
            pub(crate) fn up_to(self, last: OptionOwner) -> Self {
                Self {
                    $($($option: if OptionOwner::$owner <= last { self.$option } else { Default::default() },)+)+
                    facts: Default::default(),
                    unknown: self.unknown,
                }
            }
        }
    };
}
pub(super) use with_owners;
