//! `tenure task dead ls --by-error`: dead tasks in groups with the same task type and error.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::json;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::dead_groups;
use tenure_api::types::{DeadGroup, DeadGroupsQuery, TaskState};
use tenure_protocol::sorting::OrderBy as _;

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, or_dash};
use crate::tasks::states;
use crate::tasks::task_list::TaskFilterArgs;
use crate::tasks::task_list::since::SinceArg;
use crate::tasks::task_name::TaskName;

/// Prints the largest groups. With `-o name`, prints the ids of their tasks.
pub(super) async fn list(filter: TaskFilterArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let TaskFilterArgs { state, kind, since, after, limit, .. } = filter;
    let since = match since {
        Some(SinceArg::Date(_)) => {
            return Err(Diagnostic::new(Code::Usage, "with --by-error, --since takes only a duration, such as 12h"));
        }
        Some(SinceArg::Span(span)) => Some(span),
        None => None,
    };
    let after = TaskName::optional_id(after.as_ref(), &cluster).await?;
    let mut query = DeadGroupsQuery { kind, since, after: after.map(|task| task.to_string()) };
    let mut parts = Vec::new();
    loop {
        let page = cluster.call(dead_groups::LIST, (), &query).await?;
        parts.extend(page.groups.into_iter().filter(|group| state.is_empty() || state.contains(&group.state)));
        let Some(next) = page.next else { break };
        query.after = Some(next);
    }
    let groups = merged(parts);
    let (shown, omitted) = groups.split_at(groups.len().min(limit as usize));
    if output.format() == Format::Name {
        shown.iter().flat_map(|group| &group.tasks).for_each(|task| output.line(task));
    } else {
        let mut list = output.list("groups", &["TASKS", "KIND", "STATE", "NEWEST", "ERROR"]);
        list.page(shown, |group| &group.pattern, |group| row(group, output));
        list.end(json!({ "omitted": omitted.len() }));
    }
    if !omitted.is_empty() {
        output.note(format!("there are {} groups; --limit shows more of them", groups.len()));
    }
    Ok(())
}

/// Joins the parts that a group has on several pages. Returns the largest group first.
fn merged(parts: Vec<DeadGroup>) -> Vec<DeadGroup> {
    let mut groups: BTreeMap<(String, TaskState, String), DeadGroup> = BTreeMap::new();
    for part in parts {
        let group = groups.entry((part.kind.clone(), part.state.clone(), part.pattern.clone())).or_default();
        let mut tasks = std::mem::take(&mut group.tasks);
        tasks.extend(part.tasks);
        *group = DeadGroup { tasks, ended_ms: group.ended_ms.max(part.ended_ms), ..part };
    }
    let mut groups: Vec<DeadGroup> = groups.into_values().collect();
    groups.order_by_key(|group| Reverse(group.tasks.len()));
    groups
}

fn row(group: &DeadGroup, output: &Output) -> Vec<String> {
    vec![
        group.tasks.len().to_string(),
        group.kind.clone(),
        states::painted(&group.state, output),
        or_dash(group.tasks.last()),
        or_dash(group.example.lines().next()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_continues_on_a_later_page() {
        let part = |pattern: &str, task: &str| DeadGroup {
            pattern: pattern.into(),
            example: format!("error of {task}"),
            tasks: vec![task.into()],
            ..DeadGroup::default()
        };
        let groups = merged(vec![part("a", "t1"), part("b", "t2"), part("b", "t3")]);
        assert_eq!(groups, [DeadGroup { tasks: vec!["t2".into(), "t3".into()], ..part("b", "t3") }, part("a", "t1")]);
    }
}
