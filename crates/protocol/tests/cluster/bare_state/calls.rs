//! The commands of scripts that begin with `call`. They are about the keys, modules and safeguards of tasks, whose kind
//! is `pay` by default.

use tenure_protocol::archive::{ArchiveCommand, ArchiveMode, ArchiveSettings};
use tenure_protocol::types::{Attempt, NodeId, TaskId};
use tenure_state::{
    Answer, Command, Limit, LimitOperation, MasterCommand, Operation, Outcome, PolicyChoices, Query, Refused,
    Safeguards, TaskDefinition, TaskLimits, TaskSpec, TaskState, TaskView, WorkerView,
};

use super::BareState;
use super::retries::time;
use crate::jobs::laws::definition;
use crate::script::Words;

impl BareState {
    pub(super) fn play_call(&mut self, words: &Words) {
        let task = || TaskId(words.plain[2][1..].parse().expect("a task"));
        match words.plain[1] {
            "submit" => self.submit_calls(words),
            "limit" if words.plain.contains(&"removed") => {
                self.request(Operation::Limit(LimitOperation::Remove(words.plain[2].to_owned())));
            }
            "limit" => {
                let limit = Limit { at_once: Some(words.number("at-once", 1) as u32), rate: None };
                self.request(Operation::Limit(LimitOperation::Set { name: words.plain[2].to_owned(), limit }));
            }
            "declare" => {
                let mut choices = PolicyChoices::new();
                let safeguards = Safeguards { is_at_most_once: words.plain.contains(&"once"), limits: limits(words) };
                choices.safeguards = Some(Box::new(safeguards));
                self.request(Operation::DeclareDefaults(NodeId(1), [(KIND.to_owned(), choices)].into()));
            }
            "archive" => {
                let settings = ArchiveSettings { mode: ArchiveMode::Eager, bytes: 1 << 20, ..Default::default() };
                self.apply(&Command::Archive(ArchiveCommand::Configure(settings)));
            }
            "grant" => self.grant_call(task(), words.number("to", 1)),
            "finish" => {
                let Some(TaskState::Assigned { fence, .. }) = self.state.task_state(task()) else { panic!("no grant") };
                self.apply(&Command::Master(MasterCommand::Finish { task: task(), fence, outcome: Outcome::done("") }));
            }
            "show" => {
                let TaskDefinition { spec, plan, .. } = definition(&self.state, task()).expect("a task");
                assert_eq!(tenure_state::bounds::check_spec(&spec), Ok(()), "its replay would be refused");
                let stage = self.state.task_stage(task()).expect("a task");
                self.lines.push(format!("{}: {stage:?}, {:?}, limits {:?}", task(), spec.delivery, plan.limits.names));
            }
            other => panic!("unknown command: call {other}"),
        }
    }

    /// Submits one task for each input in a batch, and prints their ids.
    fn submit_calls(&mut self, words: &Words) {
        let text = |name: &str| words.named.get(name).map(|text| (*text).to_owned());
        let tasks = words.plain[2..].iter().map(|input| {
            let kind = text("kind").unwrap_or_else(|| KIND.to_owned());
            let mut task = TaskDefinition::from(TaskSpec::new(kind, (*input).to_owned()));
            task.spec.keep = time(words, "keep").unwrap_or(task.spec.keep);
            (task.spec.once_key, task.options.module, task.plan.limits) = (text("key"), text("module"), limits(words));
            task
        });
        let line = match self.execute(Operation::submit(tasks.collect())) {
            Answer::Submitted(tasks) => Vec::from_iter(
                tasks.iter().map(|it| format!("{} {}", it.task, if it.fresh { "is new" } else { "exists" })),
            )
            .join(", "),
            Answer::Refused(Refused::Coded(why)) if !why.limit.is_empty() => format!("refused: no limit {}", why.limit),
            Answer::Refused(Refused::Coded(why)) => format!("refused: code {}, task {}", why.code, why.number),
            other => panic!("{other:?}"),
        };
        self.lines.push(line);
    }

    fn grant_call(&mut self, task: TaskId, node: u64) {
        let nodes = Vec::<WorkerView>::try_from(self.state.query(&Query::Nodes)).expect("a list of nodes");
        let session = nodes.iter().find(|view| view.node.0 == node).expect("an open node").session;
        let view = TaskView::try_from(self.state.query(&Query::Task(task))).expect("a task");
        let attempt = Attempt { task, number: view.attempts + 1 };
        let is_granted = self.apply(&Command::Master(MasterCommand::Assign { attempt, session })) == Answer::Ok;
        self.lines.push(format!("{attempt} is {}", if is_granted { "granted" } else { "refused" }));
    }
}

fn limits(words: &Words) -> TaskLimits {
    TaskLimits { names: words.named.get("limit").map(|name| (*name).to_owned()).into_iter().collect(), one_per: None }
}

const KIND: &str = "pay";
