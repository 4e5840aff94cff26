//! The command that shows what remains of the input of a done task.

use tenure_protocol::{Attempt, Epoch};
use tenure_state::{
    Answer, Command, MasterCommand, Operation, Outcome, Query, TaskDetails, TaskPart, TaskSpec, TaskState,
};

use super::{BareState, restored};
use crate::script::Words;

impl BareState {
    /// Runs `complete KIND INPUT`: a new task succeeds on the first node, and a snapshot is restored.
    pub(super) fn play_complete(&mut self, words: &Words) {
        let spec = TaskSpec::new(words.plain[1], words.plain[2].as_bytes().to_vec());
        let Answer::Submitted(submitted) = self.execute(Operation::Submit(vec![spec])) else { panic!("no task") };
        let (task, session) = (submitted[0].task, self.state.master_view(Epoch(0)).nodes[0].session);
        self.apply(&Command::Master(MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session }));
        let Some(TaskState::Assigned { fence, .. }) = self.state.task_state(task) else { panic!("no grant") };
        self.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome: Outcome::done("") }));
        self.state = restored(self.state.image());

        let found = Vec::<Option<TaskDetails>>::try_from(self.state.query(&Query::Details(vec![task], TaskPart::View)));
        self.lines.push(match found.expect("the answer fits").remove(0).expect("a record").input_start {
            Some(start) => format!("{task} keeps {}", String::from_utf8_lossy(&start)),
            None => format!("{task} keeps nothing"),
        });
    }
}
