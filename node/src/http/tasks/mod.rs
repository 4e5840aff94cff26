//! The HTTP routes for tasks and for everything around them: jobs, steps, schedules, limits and external workers.

mod acknowledgements;
mod dead_groups;
pub(crate) mod dead_tasks;
pub(crate) mod drains;
pub(crate) mod ended;
mod error_pattern;
mod held_tasks;
mod history;
mod hooks;
mod jobs;
pub(crate) mod kinds;
pub(crate) mod limits;
mod outputs;
pub(crate) mod pauses;
pub(crate) mod schedules;
mod steps;
pub(crate) mod task;
mod task_answer;
mod task_dates;
mod task_details;
pub(crate) mod task_input;
pub(crate) mod task_logs;
mod uploads;
mod withdrawal;
mod worker_sessions;
pub(crate) mod workers;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    task::routes(routes);
    task_input::routes(routes);
    task_logs::routes(routes);
    outputs::routes(routes);
    uploads::routes(routes);
    withdrawal::routes(routes);
    acknowledgements::routes(routes);
    dead_tasks::routes(routes);
    dead_groups::routes(routes);
    held_tasks::routes(routes);
    history::routes(routes);
    worker_sessions::routes(routes);
    workers::routes(routes);
    steps::routes(routes);
    schedules::routes(routes);
    jobs::routes(routes);
    limits::routes(routes);
    pauses::routes(routes);
    drains::routes(routes);
}
