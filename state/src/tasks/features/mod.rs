//! The features around the [life](super::life) of a task.
//!
//! A feature owns a table with private fields. It changes that table, and then lets `life` settle the task.
//!
//! | module | table |
//! |---|---|
//! | `plans` | the times and tasks that tasks wait for, and the records that they pin |
//! | `limits` | the limits by name, and their permits |
//! | `jobs` | the numbered sets of tasks |
//! | `workflows` | the steps of tasks |
//! | `schedules` | the repeated submissions |
//! | `hooks` | the failure hooks of tasks that have failed themselves |
//! | `in_doubt_marks` | the tasks that wait for an operator after a restore or a recovery |
//! | `stopping` | the attempts that may outlast their grant |
//! | `undo` | the tasks that undo an attempt |
//! | `reports` | the checkpoints and the progress of attempts |
//! | `runners` | the outside workers of attempts |
//! | `lineages` | the tasks that have taken up the work of ended ones |
//! | `unmet` | the tasks that dead tasks waited for |
//! | `acknowledged` | the records whose outcome a client has used |
//! | `erasures` | the tasks of which no node may keep anything |
//! | `uploads` | the files that clients send with commands |
//! | `pauses` | the orders to start nothing |
//! | `effects` | none: the writes that come with a result |

pub(super) mod acknowledged;
pub(crate) mod effects;
pub(super) mod erasures;
pub(crate) mod hooks;
pub(super) mod in_doubt_marks;
pub(crate) mod jobs;
pub(super) mod limits;
pub(crate) mod lineages;
pub(crate) mod pauses;
pub(super) mod plans;
pub(crate) mod reports;
pub(super) mod runners;
pub(crate) mod schedules;
pub(super) mod stopping;
pub(super) mod undo;
pub(super) mod unmet;
pub(crate) mod uploads;
pub(crate) mod workflows;
