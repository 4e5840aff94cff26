//! The commands about jobs in scripts with a bare state. The script plays the master and the worker.

use bytes::Bytes;
use tenure_protocol::client::CallWork;
use tenure_protocol::{Attempt, Epoch, Fence, TaskId};
use tenure_state::{
    Command, HeldVerdict, JobQuery, JobRef, JobView, MasterCommand, MemberFilter, MemberRange, MemberView, Operation,
    Outcome, Purge, Query, ReleaseCause, StoppingAttempt, TaskFilter, TaskState, TaskView,
};

use super::laws::definition;
use super::words::{in_words, request};
use crate::bare_state::BareState;
use crate::script::Words;

impl BareState {
    /// Runs `job VERB NAME ...`, and returns its output.
    pub fn job(&mut self, words: &Words) -> String {
        let answer = match request(words) {
            CallWork::Write(operation) => self.execute(operation),
            CallWork::Read(query, _) => self.state.query(&query),
            other => panic!("{other:?} is about no job"),
        };
        format!("{}: {}", words.plain[1], in_words(&answer))
    }

    /// Runs `member VERB,... JOB NUMBER...`, and returns its output.
    pub fn member(&mut self, words: &Words) -> String {
        let mut answers = Vec::new();
        for number in &words.plain[3..] {
            for verb in words.plain[1].split(',') {
                let task = self.task_of(words.plain[2], number.parse().expect("the number of a member"));
                let answer = match self.decision(verb, &task) {
                    Some(decision) => in_words(&self.apply(&Command::Master(decision))),
                    None if verb == "priority" => {
                        definition(&self.state, task.id).expect("a member has a record").spec.priority.to_string()
                    }
                    None => in_words(&self.execute(self.operation(verb, task.id))),
                };
                answers.push(format!("{verb} {number}: {answer}"));
            }
        }
        answers.join("; ")
    }

    fn task_of(&self, job: &str, number: u64) -> TaskView {
        let query = JobQuery::Members(JobRef::new(job, None), MemberRange::new(number, 1, MemberFilter::All));
        let page = <(JobView, Vec<MemberView>)>::try_from(self.state.query(&Query::Jobs(query)));
        page.expect("a known job").1.remove(0).task
    }

    fn decision(&self, verb: &str, view: &TaskView) -> Option<MasterCommand> {
        let (task, master) = (view.id, self.state.master_view(Epoch(0)));
        let stopping = master.stopping.iter().find(|it| it.attempt.task == task);
        let fence = match (&view.state, stopping) {
            (TaskState::Assigned { fence, .. }, _) | (_, Some(StoppingAttempt { fence, .. })) => *fence,
            _ => Fence(0),
        };
        let finish = |outcome| MasterCommand::Finish { task, fence, outcome };
        let attempt = Attempt { task, number: view.attempts + 1 };
        Some(match verb {
            "grant" => MasterCommand::Assign { attempt, session: master.nodes[0].session },
            "finish" => finish(Outcome::done("result")),
            "fail" => finish(Outcome::Failed { message: "no".into(), retry: false, output: Bytes::new() }),
            "lose" => MasterCommand::Release { task, fence, cause: ReleaseCause::NotHeld },
            "stop" => MasterCommand::Stopped { task, fence },
            _ => return None,
        })
    }

    fn operation(&self, verb: &str, task: TaskId) -> Operation {
        let (after, before) = (TaskId(task.0 - 1), Some(task.next()));
        let purge = Purge { filter: TaskFilter::default(), after, before, reason: String::new() };
        let copy = definition(&self.state, task).expect("a member has a record");
        match verb {
            "cancel" => Operation::Cancel { task, reason: String::new() },
            "purge" => Operation::Purge(purge),
            "remove" => Operation::RemoveEnded(purge),
            "forget" => Operation::ForgetTasks(vec![task]),
            "acknowledge" => Operation::Acknowledge(vec![task]),
            "release" => Operation::DecideHeld(HeldVerdict::Release, [task].into()),
            "replay" => Operation::submit(vec![copy.into_replay(task)]),
            "copy" => Operation::submit(vec![copy]),
            other => panic!("a member cannot {other}"),
        }
    }
}
