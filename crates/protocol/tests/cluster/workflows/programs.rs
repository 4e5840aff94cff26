//! The programs of workflows, and the tasks and requests that they consist of.
//!
//! A header of each task names its program, so its attempts and its replays run the same one. No task has an input,
//! because the oracle expects each input to be recorded once.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::{Fence, TaskId};
use tenure_state::bounds::MIN_KEEP;
use tenure_state::dice::Dice;
use tenure_state::{
    Limit, LimitOperation, Operation, Options, Outcome, Restart, State, StepAction, Suspension, TaskDefinition,
    TaskEffect, TaskSpec,
};

use crate::jobs::laws::definition;

/// The work of a handler.
#[derive(Default)]
pub struct Program {
    pub steps: VecDeque<Instruction>,
    /// True if the task fails permanently after its last step.
    fails: bool,
    /// The number of restarts that come before its end.
    restarts_left: u32,
}

/// One step of a program.
#[derive(Clone)]
pub struct Instruction {
    pub name: String,
    pub action: Action,
    /// True if its code or its children have an undo task.
    pub has_undo: bool,
    /// True if the program continues after a stored error, or after a child without a result.
    pub is_caught: bool,
    /// True if it begins although earlier steps still wait.
    pub is_beside: bool,
    /// True if the handler stores that it has beaten the steps that still wait.
    pub is_winner: bool,
}

/// The kind of an instruction.
#[derive(Clone)]
pub enum Action {
    Run,
    Sleep(Duration),
    /// A wait for a signal, with its timeout.
    Signal(Duration),
    Children(Vec<TaskDefinition>),
    /// A wait for the first of these sources, with its timeout. The program does not wait for the losers.
    First(Vec<String>, Duration),
}

impl Program {
    /// Returns the program that a task names: `order`, `race`, or a level in a tree and a seed. Any other is empty.
    pub fn of(options: &Options) -> Self {
        let text = options.headers.get(PROGRAM).map_or("", String::as_str);
        match text.split_once('/') {
            Some((level, seed)) => {
                Self::draw(level.parse().expect("a level"), seed.parse().expect("a seed"), options.facts.restarts)
            }
            None if text == "order" => Self::order(),
            None if text == "race" => Self::race(),
            None => Self::default(),
        }
    }

    /// Removes a step or adds one, like a deployment.
    pub fn change(&mut self, dice: &mut Dice) {
        let place = dice.between(0, self.steps.len() as u64) as usize;
        if dice.happens(500) {
            self.steps.remove(place);
        } else {
            self.steps.insert(place, Instruction::new("added", Action::Run));
        }
    }

    /// Returns the outcome of an attempt that has passed all steps.
    pub fn outcome(&self) -> Outcome {
        match self.restarts_left {
            0 if self.fails => failure(false),
            0 => Outcome::done(""),
            _ => restart(Bytes::new()),
        }
    }

    fn order() -> Self {
        let steps = [
            Instruction { has_undo: true, ..Instruction::new("charge", Action::Run) },
            Instruction::new("approval", Action::Signal(Duration::from_hours(1))),
            Instruction::new("pack", Action::Children(vec![workflow("parcel"); 2])),
            Instruction::new("rest", Action::Sleep(Duration::from_secs(1))),
            Instruction::new("ship", Action::Run),
        ];
        Self { steps: steps.into(), ..Self::default() }
    }

    fn race() -> Self {
        let steps = [
            Instruction::new("limit", Action::Sleep(Duration::from_secs(10))),
            Instruction { is_beside: true, is_winner: true, ..Instruction::new("quote", Action::Run) },
        ];
        Self { steps: steps.into(), ..Self::default() }
    }

    fn draw(level: u64, seed: u64, restarts: u32) -> Self {
        let dice = &mut Dice(seed);
        let count = if level == 0 { dice.between(1, 5) } else { dice.between(0, 2) };
        let mut steps = Vec::new();
        for _ in 0..count {
            steps.push(Instruction::draw(level, &steps, dice));
        }
        let all_restarts = if dice.happens(250) { dice.between(0, LAST_LEVEL - level) as u32 } else { 0 };
        Self { steps: steps.into(), fails: dice.happens(200), restarts_left: all_restarts.saturating_sub(restarts) }
    }
}

impl Instruction {
    fn new(name: &str, action: Action) -> Self {
        Self { name: name.to_owned(), action, has_undo: false, is_caught: false, is_beside: false, is_winner: false }
    }

    fn draw(level: u64, earlier: &[Self], dice: &mut Dice) -> Self {
        let (name, action) = match dice.between(0, 99) {
            0..15 => ("sleep", Action::Sleep(Duration::from_millis(dice.pick(&[0, 10, 400, 2_000])))),
            15..30 => {
                let waits = earlier.iter().filter(|step| matches!(step.action, Action::Sleep(_) | Action::Children(_)));
                let of = waits.map(|step| step.name.clone()).chain(SIGNALS.map(str::to_owned)).collect();
                ("first", Action::First(of, Duration::from_millis(dice.pick(&[0, 400, 2_500]))))
            }
            30..42 => ("signal", Action::Signal(Duration::from_millis(dice.pick(&[100, 800, 2_500])))),
            42..64 if level < LAST_LEVEL => {
                let total = dice.between(0, 4 - 2 * level);
                ("children", Action::Children((0..total).map(|_| draw_workflow(level + 1, dice)).collect()))
            }
            _ => ("run", Action::Run),
        };
        let is_beside = dice.happens(400);
        let name = format!("{name}{}", earlier.len());
        Self { name, action, has_undo: dice.happens(400), is_caught: dice.happens(600), is_beside, is_winner: false }
    }
}

/// Returns the header that names a program.
pub fn program_header(program: &str) -> (String, String) {
    (PROGRAM.to_owned(), program.to_owned())
}

/// Returns a task that runs a program.
pub fn workflow(program: &str) -> TaskDefinition {
    with_header(KIND, program_header(program))
}

/// Draws a task for this level of a tree. The root has level zero.
pub fn draw_workflow(level: u64, dice: &mut Dice) -> TaskDefinition {
    let mut task = workflow(&format!("{level}/{}", dice.any()));
    task.plan.limits.names.extend(dice.happens(250).then(|| LIMIT.to_owned()));
    task.plan.limits.one_per = dice.happens(100).then(|| "one workflow".to_owned());
    task
}

/// Returns a task of this kind that undoes a step.
pub fn undo_task(kind: &str, task: TaskId, name: &str) -> TaskDefinition {
    with_header(kind, (UNDOES.to_owned(), format!("{} {name}", task.0)))
}

/// Returns the task and the name of the step that a task with these options undoes, unless it is a replay.
pub fn undone_step(options: &Options) -> Option<(TaskId, &str)> {
    let (task, name) = options.headers.get(UNDOES).filter(|_| options.replay_of.is_none())?.split_once(' ')?;
    Some((TaskId(task.parse().ok()?), name))
}

/// Returns a new task, if it undoes a step. No submission describes such a task.
pub fn undo_of_step(state: &State, id: TaskId) -> Option<TaskSpec> {
    definition(state, id).filter(|task| undone_step(&task.options).is_some()).map(|task| task.spec)
}

/// Returns the request that stores a value. Its effect adds one to [`COUNTER`].
pub fn store(fence: Fence, value: String) -> StepAction {
    let effects = vec![TaskEffect::Add { counter: COUNTER.into(), by: 1 }];
    StepAction::Store { fence, value: value.into(), effects, took: Duration::ZERO }
}

/// Returns the request that stores a fatal error.
pub fn store_error(fence: Fence) -> StepAction {
    StepAction::Fail { fence, message: "declined".into(), took: Duration::ZERO }
}

/// Returns the request that counts a failed try.
pub fn retry(fence: Fence, tries: u32, pause: Duration) -> StepAction {
    StepAction::Retry { fence, tries, message: "busy".into(), pause }
}

/// Returns the outcome of an attempt after which its task begins anew.
pub fn restart(input: Bytes) -> Outcome {
    Outcome::Suspended(Suspension::Restart(Box::new(Restart::new(input))))
}

/// Returns the outcome of an attempt that has failed.
pub fn failure(retry: bool) -> Outcome {
    Outcome::Failed { message: "it went wrong".into(), retry, output: Bytes::new() }
}

/// Returns the operation that lets so many tasks under [`LIMIT`] run concurrently.
pub fn set_limit(at_once: u32) -> Operation {
    let limit = Limit { at_once: Some(at_once), rate: None };
    Operation::Limit(LimitOperation::Set { name: LIMIT.to_owned(), limit })
}

fn with_header(kind: &str, header: (String, String)) -> TaskDefinition {
    let spec = TaskSpec { retries: 2, backoff: Duration::from_millis(10), keep: MIN_KEEP, ..TaskSpec::new(kind, "") };
    let mut task = TaskDefinition::from(spec);
    task.options.headers = [header].into();
    task
}

/// The kind of all workflows.
pub const KIND: &str = "workflow";

/// The only limit that workflows name.
pub const LIMIT: &str = "workflows";

/// The counter of the stored values.
pub const COUNTER: &str = "stored steps";

/// The signals for which all races wait.
pub const SIGNALS: [&str; 2] = ["item", "vote"];

/// The header with the program of a workflow.
const PROGRAM: &str = "program";

/// The header with the step that a task undoes.
const UNDOES: &str = "undoes";

/// The level of the tasks that have no children.
const LAST_LEVEL: u64 = 2;
