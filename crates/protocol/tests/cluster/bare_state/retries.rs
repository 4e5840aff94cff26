//! The commands of scripts that begin with `retry`. They are about the attempts of tasks of the kind `mail`.

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::types::{Attempt, Fence, NodeId, TaskId};
use tenure_state::{
    Answer, AttemptReport, ClusterChange, Command, Jitter, MasterCommand, Operation, Outcome, PolicyChoices, Query,
    TaskDefinition, TaskSpec, TaskState, TaskView, WorkerView,
};

use super::{BareState, restored};
use crate::jobs::laws::definition;
use crate::script::{Words, span};

impl BareState {
    pub(super) fn play_retry(&mut self, words: &Words) {
        let task = || TaskId(words.plain[2][1..].parse().expect("a task"));
        match words.plain[1] {
            "submit" => {
                let mut task = TaskDefinition::from(TaskSpec::new(KIND, ""));
                task.choose(|chosen| *chosen = choices(words));
                task.options.headers.extend(words.named.get("id").map(|&id| ("id".to_owned(), id.to_owned())));
                self.ask_aloud(Operation::submit(vec![task]));
            }
            "replay" => {
                let dead = definition(&self.state, task()).expect("a task");
                self.ask_aloud(Operation::submit(vec![dead.into_replay(task())]));
            }
            "declare" => {
                let defaults = [(KIND.to_owned(), choices(words))].into();
                self.ask_aloud(Operation::DeclareDefaults(NodeId(words.number("by", 1)), defaults));
            }
            "grant" => self.grant_next(task(), words.number("to", 1)),
            "fail" => self.fail_attempt(task(), time(words, "after")),
            "decline" => self.decline_attempt(task(), words.plain.contains(&"could-run")),
            other => panic!("unknown command: retry {other}"),
        }
    }

    /// Grants the next attempt, and prints the policy and the header `id` that the master learns.
    fn grant_next(&mut self, task: TaskId, node: u64) {
        let nodes = Vec::<WorkerView>::try_from(self.state.query(&Query::Nodes)).expect("a list of nodes");
        let session = nodes.iter().find(|view| view.node.0 == node).expect("an open node").session;
        let attempt = Attempt { task, number: self.view_of(task).attempts + 1 };
        let mut changes = Vec::new();
        self.state.apply(self.state.time(), &Command::Master(MasterCommand::Assign { attempt, session }), &mut changes);
        self.lines.push(match changes.first() {
            Some(ClusterChange::Assigned(live)) => {
                let id = live.options.unpack().headers.get("id").map(|id| format!(", id {id}")).unwrap_or_default();
                format!("{attempt}: retries {}, timeout {}s{id}", live.spec.retries, live.spec.timeout.as_secs())
            }
            _ => format!("{attempt} is refused"),
        });
    }

    /// Fails the live attempt, and prints the pause. Another master takes over between the delay and the failure.
    fn fail_attempt(&mut self, task: TaskId, delay: Option<Duration>) {
        let Some(TaskState::Assigned { fence, .. }) = self.state.task_state(task) else {
            panic!("{task} has no grant")
        };
        if let Some(delay) = delay {
            self.request(Operation::Report { task, fence, report: AttemptReport::RetryAfter(delay) });
            self.state = restored(self.state.image());
            self.state.begin_epoch(self.state.time(), &mut Vec::new());
        }
        self.end_attempt(task, fence, Outcome::Failed { message: "busy".into(), retry: true, output: Bytes::new() });
    }

    /// Declines the live attempt, and prints the pause.
    fn decline_attempt(&mut self, task: TaskId, could_run: bool) {
        let TaskState::Assigned { fence, .. } = self.view_of(task).state else { panic!("{task} has no grant") };
        self.end_attempt(
            task,
            fence,
            Outcome::Declined { message: "no folder".into(), output: Bytes::new(), could_run, cause: None },
        );
    }

    fn view_of(&self, task: TaskId) -> TaskView {
        match self.state.query(&Query::Task(task)) {
            Answer::Task(view) => *view,
            other => panic!("{task} is unknown: {other:?}"),
        }
    }

    fn end_attempt(&mut self, task: TaskId, fence: Fence, outcome: Outcome) {
        self.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
        self.lines.push(match self.state.task_state(task) {
            Some(TaskState::Pending { not_before }) => format!("{task} waits {}ms", not_before.0 - self.state.time().0),
            _ => format!("{task} has ended"),
        });
    }
}

fn choices(words: &Words) -> PolicyChoices {
    let mut choices = PolicyChoices::new();
    choices.retries = words.named.get("retries").map(|text| text.parse().expect("a number"));
    choices.timeout = time(words, "timeout");
    choices.backoff = time(words, "backoff");
    choices.backoff_max = time(words, "max");
    choices.jitter = words.plain.contains(&"exact").then_some(Jitter::None);
    choices
}

/// Returns the duration with this name.
pub(super) fn time(words: &Words, name: &str) -> Option<Duration> {
    words.named.get(name).map(|text| Duration::from_nanos(span(text)))
}

const KIND: &str = "mail";
