//! The conversions that follow from the tables of options: between the types that embed a table, and to and from the
//! replicated state.

use tenure_state::{Options, PolicyChoices, TaskDefinition};

use super::values::{stored, unless_default};
use super::{attempt_options, plain_options};
use crate::diagnostic::Diagnostic;
use crate::types::{AttemptSettings, ChangedOptions, NewTask, ScheduleSetting, ScheduleSettings, TaskOptions};

impl ScheduleSetting {
    /// Resets this setting in a task, if it is an option in one of the tables. Returns true if it is.
    pub fn reset_option(&self, task: &mut TaskDefinition) -> bool {
        self.reset_attempt_option(task) || self.reset_plain_option(task)
    }
}

macro_rules! attempt_conversions {
    ([$($(#[$doc:meta])* $variant:ident = $word:literal, $field:ident: $type:ty => $stored:ident;)*]) => {
        attempt_conversions!(NewTask: $($field)*);
        attempt_conversions!(ChangedOptions: $($field)*);

        impl AttemptSettings {
            /// Returns the settings as the cluster records them. Fails for an unknown jitter.
            pub fn choices(&self) -> Result<PolicyChoices, Diagnostic> {
                let mut choices = PolicyChoices::new();
                $(choices.$stored = stored(self.$field.as_ref())?;)*
                Ok(choices)
            }
        }

        impl ScheduleSetting {
            fn reset_attempt_option(&self, task: &mut TaskDefinition) -> bool {
                match self {
                    $(Self::$variant => task.withdraw(|chosen| chosen.$stored = None),)*
                    _ => return false,
                }
                true
            }
        }
    };
    ($request:ident: $($field:ident)*) => {
        impl From<&$request> for AttemptSettings {
            fn from(request: &$request) -> Self {
                Self { $($field: Clone::clone(&request.$field),)* }
            }
        }

        impl From<AttemptSettings> for $request {
            fn from(settings: AttemptSettings) -> Self {
                Self { $($field: settings.$field,)* ..Self::default() }
            }
        }
    };
}
attempt_options! { attempt_conversions! {} }

macro_rules! plain_conversions {
    ([$($(#[$doc:meta])* $variant:ident = $word:literal, $field:ident: $type:ty => $stored:ident;)*]) => {
        impl ScheduleSettings {
            /// Returns the settings that have the plain options of this task, and nothing else.
            #[must_use]
            pub fn with_plain_options(task: &NewTask) -> Self {
                Self { $($field: Clone::clone(&task.$field),)* ..Self::default() }
            }
        }

        plain_conversions!(NewTask: $($field => $stored)*);
        plain_conversions!(ScheduleSettings: $($field => $stored)*);

        impl TaskOptions {
            /// Returns a response that has these plain options, and nothing else.
            pub(crate) fn with_plain_options(options: &Options) -> Self {
                Self { $($field: unless_default(&options.$stored),)* ..Self::default() }
            }
        }

        impl ScheduleSetting {
            fn reset_plain_option(&self, task: &mut TaskDefinition) -> bool {
                match self {
                    $(Self::$variant => task.options.$stored = Default::default(),)*
                    _ => return false,
                }
                true
            }
        }
    };
    ($request:ident: $($field:ident => $stored:ident)*) => {
        impl $request {
            /// Stores the plain options that the request sets. The others stay as they are.
            pub fn set_plain_options(&self, options: &mut Options) -> Result<(), Diagnostic> {
                $(if let Some(value) = stored(self.$field.as_ref())? {
                    options.$stored = value;
                })*
                Ok(())
            }
        }
    };
}
plain_options! { plain_conversions! {} }
