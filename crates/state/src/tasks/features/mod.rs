//! The features around the [life](super::life) of a task.
//!
//! Each feature owns a table with private fields. After it has changed that table, it calls `settle` in `life`, which
//! moves the task to the queue in which it now belongs.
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
//! | `runners` | the external workers of attempts |
//! | `lineages` | the replays and retries that have taken over the work of finished tasks |
//! | `unmet` | the dependencies that dead tasks still waited for when they ended |
//! | `acknowledged` | the records whose outcome a client has used |
//! | `erasures` | the ids of the erased tasks, of which no node may keep any data |
//! | `uploads` | the files that clients send with commands |
//! | `pauses` | the paused task types and the drained workers |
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
