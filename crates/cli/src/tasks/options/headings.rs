//! The headings under which the help pages of the task commands group their flags.
//!
//! Each flag names its own heading. With clap's `next_help_heading`, a flattened struct would pass its heading on to
//! the flags that follow it.

pub(crate) const INPUT: &str = "Input";
pub(crate) const TIMES: &str = "Scheduled times";
pub(crate) const RETRIES: &str = "Retries and time limits";
pub(crate) const SCHEDULING: &str = "Start time and order";
pub(crate) const RESOURCES: &str = "Placement and resources";
pub(crate) const RECORD: &str = "Headers and retention";
pub(crate) const ENVIRONMENT: &str = "Environment of the command";
pub(crate) const HOOK: &str = "Failure hook";
pub(crate) const OFFER: &str = "Offered labels and resources";
pub(crate) const SELECTION: &str = "Task selection";
pub(crate) const FILTERS: &str = "Filters";
pub(crate) const PAGING: &str = "Paging";
