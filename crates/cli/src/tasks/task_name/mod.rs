//! A task as users name it: by its id, or by its idempotency key.

pub(super) mod lines;
pub(super) mod misses;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::history::{self, GapCause, HistoryGap, TaskHistoryQuery, WorkQuery};
use tenure_api::tasks::{jobs, schedules};
use tenure_api::text::quoted;
use tenure_api::types::TaskState;
use tenure_protocol::TaskId;

use crate::tasks::past_tasks::gap_in_words;

/// The argument of a command that takes a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskName {
    /// An id, such as `t42`.
    Id(TaskId),
    /// An idempotency key. It means the newest task that was submitted with it, or the last replay of that task.
    Key(String),
}

impl TaskName {
    /// Returns the id of the task, whose record may have expired.
    pub(crate) async fn id(&self, cluster: &Cluster) -> Result<TaskId, Diagnostic> {
        Ok(self.find(cluster).await?.0)
    }

    /// Returns the id of the task, and for a key its state, if that is known. An id costs no request.
    pub(crate) async fn find(&self, cluster: &Cluster) -> Result<(TaskId, Option<TaskState>), Diagnostic> {
        let key = match self {
            Self::Id(id) => return Ok((*id, None)),
            Self::Key(key) => key,
        };
        let mut query = WorkQuery { key: Some(key.clone()), ..WorkQuery::default() };
        loop {
            let found = cluster.call(history::FIND, (), &query).await?;
            if let Some(id) = found.id {
                return Ok((parse_response_id(&id)?, found.state));
            }
            let Some(next) = found.next else { return Err(Box::pin(unknown(key, cluster)).await) };
            query.after = Some(next);
        }
    }

    /// Returns the ids of all these tasks, in the same order.
    pub(crate) async fn ids(names: &[Self], cluster: &Cluster) -> Result<Vec<TaskId>, Diagnostic> {
        let mut ids = Vec::with_capacity(names.len());
        for name in names {
            ids.push(name.id(cluster).await?);
        }
        Ok(ids)
    }

    /// Returns the id for a flag that may be missing.
    pub(crate) async fn optional_id(name: Option<&Self>, cluster: &Cluster) -> Result<Option<TaskId>, Diagnostic> {
        let Some(name) = name else { return Ok(None) };
        name.id(cluster).await.map(Some)
    }
}

impl FromStr for TaskName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match parse::task(text) {
            Ok(id) => Ok(Self::Id(id)),
            Err(why) if resembles_id(text) => Err(format!("{why}, or `{KEY}{text}` for an idempotency key")),
            Err(_) => parse::name(text.strip_prefix(KEY).unwrap_or(text)).map(Self::Key),
        }
    }
}

/// Returns true for mistyped ids such as `42`, `T42`, `t42#1` and `t1,t2`. As keys, they could lead to the wrong task.
fn resembles_id(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_whitespace() || b"tT#,".contains(&byte))
}

/// Parses the id of a task in the response of a node.
pub(super) fn parse_response_id(text: &str) -> Result<TaskId, Diagnostic> {
    parse::task(text).map_err(|why| Diagnostic::new(Code::Internal, why))
}

/// Returns the error for a key without a task. The user may have named a job or a schedule.
async fn unknown(key: &str, cluster: &Cluster) -> Diagnostic {
    let name = quoted(key);
    let hint = if cluster.fetch(jobs::GET.at(key)).await.is_ok() {
        format!("that is a job: try `tenure job get {name}`, `tenure job logs {name}` or `tenure job cancel {name}`")
    } else if cluster.fetch(schedules::GET.at(key)).await.is_ok() {
        format!(
            "that is a schedule: try `tenure schedule get {name}` or `tenure schedule logs {name}`; \
             `tenure cancel --schedule {name}` stops its runs, and `tenure schedule pause {name}` prevents new ones"
        )
    } else if let Some(gap) = gap_for(key, cluster).await {
        format!(
            "name a task by its id, such as t42; the key of an older task may not be found, because the history has {}",
            gap_in_words(&gap)
        )
    } else {
        "name a task by its id, such as t42, or by the key with which it was submitted".to_owned()
    };
    Diagnostic::new(Code::NotFound, format!("no task has the idempotency key `{key}`")).hint(hint)
}

/// Returns a gap in the history that may hide a task with this key. The oldest files of every history are removed
/// sooner or later, so that gap is left out.
async fn gap_for(key: &str, cluster: &Cluster) -> Option<HistoryGap> {
    let query = TaskHistoryQuery { key: Some(key.to_owned()), limit: Some(1), ..TaskHistoryQuery::default() };
    let page = cluster.call(history::LIST, (), &query).await.ok()?;
    page.gaps.into_iter().find(|gap| gap.cause != GapCause::Removed)
}

/// The prefix that makes any text a key.
const KEY: &str = "key:";
