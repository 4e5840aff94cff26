//! `POST /v1/tasks:replay` and `POST /v1/tasks:drop`: submits dead tasks again, or removes their records.
//!
//! A request either names its tasks or gives conditions, and `select_tasks` handles both. A search returns a limited
//! number of tasks, so the client repeats the request.
//!
//! For example, a first request replays t1 to t100 as t901 to t1000. Its response has `next: t100` and `before: t901`,
//! and the client sends these as `after` and `before` in its second request. Without the upper bound, a replay that
//! fails quickly would itself be found and replayed, perhaps endlessly.

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::tasks::dead_tasks;
use tenure_api::types::{
    DroppedTasks, FailedUndoTask, LeftOutTask, RepeatedStep, ReplayedTask, ReplayedTasks, Schema, WantedDeadTasks,
};
use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::tasks::dead_tasks::{DeadTasks, find};
use tenure_sdk::tasks::replays::{self, ReplaySettings};
use tenure_security::audit;
use tenure_state::{Operation, ReplayChoice, Replayed, Submitted, TaskDefinition, TaskSpec};

use super::task::{parsed, task_id};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(dead_tasks::REPLAY, replay);
    routes.add(dead_tasks::DROP, drop);
}

async fn replay(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<WantedDeadTasks>,
) -> HandlerResult<ReplayedTasks> {
    let client = state.client(&headers);
    let wanted = wanted_tasks(body)?;
    let changes = wanted.changes.clone().unwrap_or_default().with_resources(wanted.resources.clone())?;
    let SelectedTasks { tasks, next, before, choice } = select_tasks(&state, &client, &wanted).await?;
    // A search skips the tasks that the client could not submit again, so that they do not fail the whole request.
    let dead = if choice == ReplayChoice::Found {
        let found = state.answer(client.describe(&tasks)).await?;
        found.into_iter().flatten().filter(|found| !uses_forbidden_names(&found.definition)).collect()
    } else {
        state.answer(replays::describe_dead(&client, &tasks)).await?
    };
    let is_preview = wanted.preview;
    let (kept_steps, repeated_steps) = (wanted.keep_steps, wanted.repeat_steps);
    let settings = ReplaySettings { choice, changes, from_step: wanted.from_step, kept_steps, repeated_steps };

    // A preview only reports what a replay would repeat and keep.
    if is_preview {
        let preview = state.answer(replays::preview(&client, &dead, &settings)).await?;
        // Convert the preview to the types of the response. It lists the steps that would run again, each with the dead
        // tasks that have it, and the undo tasks without a result, each with the task and the step that it undoes.
        let repeated_steps = preview.repeated.into_iter().map(|((name, is_in_child), tasks)| {
            let mut step = RepeatedStep::new(name, &tasks);
            step.is_in_child = is_in_child;
            step
        });
        let (repeated_steps, kept_in_children) = (repeated_steps.collect(), Vec::from_iter(preview.kept_in_children));
        let failed_undos = Vec::from_iter(preview.failed_undos.into_iter().map(|(id, (task, step))| {
            let mut undo = FailedUndoTask::default();
            (undo.id, undo.task, undo.step) = (id.to_string(), task.to_string(), step);
            undo
        }));
        let kept_after_failures = preview.kept_after_failures;
        return Ok(ReplayedTasks {
            next,
            repeated_steps,
            kept_in_children,
            kept_after_failures,
            failed_undos,
            ..ReplayedTasks::default()
        });
    }

    // Replay the tasks, and list each one in the response as replayed or left out.
    let keys = Vec::from_iter(dead.iter().map(|it| (it.task, it.definition.chosen_key().map(str::to_owned))));
    let results = state.answer(replays::replay(&client, dead, &settings)).await?;
    let mut answer = ReplayedTasks::default();
    let mut new_tasks = Vec::new();
    for (task, key) in keys {
        let id = task.to_string();
        // `need` is the task because of which this one was not replayed: a dependency without a result, its parent,
        // a rival (an unfinished task with the same idempotency key), or the task itself.
        let left_out =
            |need: TaskId| LeftOutTask { id: task.to_string(), needs: need.to_string(), ..Default::default() };
        match results[&task] {
            result @ (Replayed::Submitted(submitted) | Replayed::Without(submitted, _)) => {
                let Submitted { task: replay, fresh } = submitted;
                // `fresh` is false if the replay existed before this request.
                new_tasks.extend(fresh.then_some(replay));
                answer.tasks.push(ReplayedTask {
                    id,
                    replay: replay.to_string(),
                    fresh,
                    key,
                    warning: warning(task, result),
                });
            }
            Replayed::Needs(need) => answer.left_out.push(left_out(need)),
            Replayed::Child(parent) => answer.left_out.push(LeftOutTask { is_child: true, ..left_out(parent) }),
            Replayed::Rival(rival) => answer.left_out.push(LeftOutTask { is_rival: true, ..left_out(rival) }),
            Replayed::Closing => answer.left_out.push(LeftOutTask { is_closing: true, ..left_out(task) }),
            // `Replayed` is non-exhaustive.
            _ => answer.left_out.push(left_out(task)),
        }
    }

    // The client's next request must end before the first new task. Otherwise it could find the replays themselves.
    let next_before = before.into_iter().chain(new_tasks).min().filter(|_| next.is_some());
    Ok(ReplayedTasks { next, before: next_before.map(|task| task.to_string()), ..answer })
}

/// Returns the warning for a replay that runs without the result of a task on which the dead task depended.
fn warning(dead: TaskId, result: Replayed) -> Option<String> {
    let Replayed::Without(Submitted { task: replay, .. }, need) = result else { return None };
    Some(format!(
        "{replay} runs without the result of {need}, which {dead} needed, so it may have to run again after that work; \
         dead tasks keep their order if they are replayed together, as in `tenure task replay {need} {dead}`"
    ))
}

async fn drop(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<WantedDeadTasks>,
) -> HandlerResult<DroppedTasks> {
    let client = state.client(&headers);
    let wanted = wanted_tasks(body)?;
    let fields = [
        ("resources", !wanted.resources.is_empty()),
        ("changes", wanted.changes.is_some()),
        ("from_step", wanted.from_step.is_some()),
        ("keep_steps", !wanted.keep_steps.is_empty()),
        ("repeat_steps", !wanted.repeat_steps.is_empty()),
        ("preview", wanted.preview),
    ];
    if let Some((field, _)) = fields.into_iter().find(|(_, is_given)| *is_given) {
        return Err(Diagnostic::new(Code::Usage, format!("`{field}` is only for a replay; it does not choose tasks")));
    }
    let SelectedTasks { tasks, next, .. } = select_tasks(&state, &client, &wanted).await?;
    let dropped = state.answer(client.drop_tasks(&tasks)).await?;
    if dropped > 0 {
        let named = tasks.iter().map(TaskId::to_string).collect();
        audit::record(&audit::AuditEvent::TasksDropped { named, count: dropped, by: admission::client_name() });
    }
    // Some tasks are not dropped. The response counts those that belong to a job and those that are still closing.
    let remaining = state.answer(client.describe(&tasks)).await.map_err(|why| why.maybe_applied(true))?;
    let in_jobs = remaining.iter().flatten().filter(|task| task.definition.options.facts.job.is_some()).count() as u64;
    let closing = remaining.iter().flatten().filter(|task| task.is_closing).count() as u64;
    let [in_jobs, closing] = [in_jobs, closing].map(|count| (count > 0).then_some(count));
    Ok(DroppedTasks { schema: Schema, dropped, in_jobs, closing, next })
}

/// The tasks that one request is about.
struct SelectedTasks {
    tasks: Vec<TaskId>,
    /// The value of `after` for the next request, if there may be more.
    next: Option<String>,
    /// The exclusive upper bound on the ids, if the request has one.
    before: Option<TaskId>,
    /// The way in which the tasks were selected: one id (`Named`), several ids (`Listed`), or a search (`Found`).
    choice: ReplayChoice,
}

fn wanted_tasks(body: UnparsedBody<WantedDeadTasks>) -> Result<WantedDeadTasks, Diagnostic> {
    parsed(body::counted(body, &shapes::DEAD_TASKS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]}, or {"all": true}"#))
}

/// Returns the tasks that the request names, or the first ones that meet its conditions.
async fn select_tasks(
    state: &HttpState,
    client: &Client,
    wanted: &WantedDeadTasks,
) -> Result<SelectedTasks, Diagnostic> {
    let WantedDeadTasks { tasks, kind, since_ms, after, before, lost, all, .. } = wanted;
    let after = after.as_deref().map(task_id).transpose()?.filter(|after| *after != TaskId(0));
    let before = before.as_deref().map(task_id).transpose()?;
    let has_conditions = kind.is_some() || since_ms.is_some() || after.is_some() || before.is_some();

    // The request names its tasks.
    if !tasks.is_empty() {
        if has_conditions || *lost || *all {
            return Err(Diagnostic::new(Code::Usage, "`tasks` cannot be combined with conditions"));
        }
        let choice = if tasks.len() > 1 { ReplayChoice::Listed } else { ReplayChoice::Named };
        let tasks = tasks.iter().map(|task| task_id(task)).collect::<Result<_, _>>()?;
        return Ok(SelectedTasks { tasks, next: None, before: None, choice });
    }

    // Otherwise they are searched for. `lost` alone does not count as a condition.
    if !has_conditions && !*all {
        return Err(Diagnostic::new(Code::Usage, "there is no condition, so the request would affect all dead tasks")
            .hint("name the tasks, or select all of them, as in `tenure task dead replay --all` (`\"all\": true`)"));
    }
    let conditions =
        DeadTasks { kind: kind.clone(), since: since_ms.map(Duration::from_millis), after, before, lost: *lost };
    // The response must arrive before the client gives up.
    let timeout = SEARCH_MAX.min(client.call_timeout() / 4);
    let found = state.answer(find(client, &conditions, FOUND_MAX, timeout)).await?;
    let tasks = found.tasks.iter().map(|task| task.id).collect();
    Ok(SelectedTasks { tasks, next: found.next.map(|last| last.to_string()), before, choice: ReplayChoice::Found })
}

/// Returns true if a search must skip this task, because its definition has a name that the client's token does not
/// allow: a limit, the task type of its failure hook, or, if the task is itself a hook, its schedule or its job.
fn uses_forbidden_names(TaskDefinition { spec, plan, options, .. }: &TaskDefinition) -> bool {
    // The permissions are tested with a dummy submission that has only the type, the limits and the hook.
    let mut parts = TaskDefinition::from(TaskSpec::new(&spec.kind, ""));
    (parts.plan.limits, parts.options.on_failure) = (plan.limits.clone(), options.on_failure.clone());
    // `hook_for` is set if the task is a hook. `covers` compares a name with the token's prefix.
    let mut owners = options.hook_for.iter().flat_map(|notice| notice.schedule.iter().chain(&notice.job));
    let may_use_names =
        owners.all(|name| admission::covers(name)) && admission::allow_write(&Operation::submit(vec![parts])).is_ok();
    // If the client may not use the task type at all, the task is not skipped, so that the client gets a refusal.
    !may_use_names && admission::allow_running(&spec.kind).is_ok()
}

/// Maximum number of tasks that one request finds by conditions. Their inputs are read and written again.
const FOUND_MAX: u32 = 100;

/// Time limit for the search.
const SEARCH_MAX: Duration = Duration::from_secs(1);
