//! The laws of workflows (W1, W7, W8, W12, W14). They follow the log, and compare the state with `model` after each
//! command.
//!
//! The work of a task is **over** when it has ended and stopped, its steps are undone, and the work of its children is
//! over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::{ClusterTime, Fence, TaskId};
use tenure_state::bounds::MIN_KEEP;
use tenure_state::{
    Answer, ClusterChange, Command, Counted, Delivery, JobQuery, JobRef, LimitView, Operation, Query, Refused, Remedy,
    SignalWithStart, State, StepAction, StepOutcome, StepPage, StepQuery, StepRecord, TaskDetails, TaskPart, TaskStage,
};

use super::model::Task;
use super::programs::{COUNTER, KIND, LIMIT, undone_step};
use crate::checks::check::Verdict;
use crate::checks::dates::content;
use crate::checks::hooks::details;
use crate::jobs::laws::definition;

/// The records of all workflows, and of the tasks that undo their steps.
#[derive(Default)]
pub struct Laws {
    tasks: BTreeMap<TaskId, Task>,
    /// The tasks whose work is not over.
    pub open: BTreeSet<TaskId>,
    /// The tasks that have ended during an attempt, and so with their keys.
    ended_with_key: BTreeSet<TaskId>,
    /// The tasks that may have gone on in a lost cluster, with their replays and descendants.
    inherited: BTreeSet<TaskId>,
    /// The roots that are done, with the time of their end.
    done: BTreeMap<TaskId, ClusterTime>,
    /// The last replay of each task.
    replays: BTreeMap<TaskId, TaskId>,
    /// The children at each place, oldest first.
    places: BTreeMap<Place, Vec<TaskId>>,
    /// The names of the jobs of steps.
    jobs: BTreeSet<String>,
    /// The number of the effects of all stored steps.
    effects: usize,
    /// The number of attempts that have followed a wait.
    pub woken: u64,
    /// The number of steps that were undone.
    pub undone: u64,
}

/// The facts that a child shares with its repetitions in the replays of its root.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    first_root: TaskId,
    parent_key: Option<String>,
    parent_round: u32,
    step: String,
    number: usize,
    input: Vec<u8>,
}

impl Laws {
    /// Follows the first execution of a command.
    pub fn follow(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange], state: &State) -> Verdict {
        let orphans: Vec<TaskId> = match command {
            Command::Expire { .. } => self.open.iter().copied().filter(|id| self.is_orphan(*id)).collect(),
            _ => Vec::new(),
        };
        let mut is_concerned = false;
        if let Command::Client { operation: Operation::Remedy { task, remedy }, .. } = command {
            self.follow_remedy(*task, remedy, answer, state)?;
            is_concerned = true;
        }
        for change in changes {
            is_concerned |= self.follow_change(command, change, state)?;
        }
        match command {
            Command::Client { operation: Operation::Step { task, name, action }, .. } => {
                self.follow_step((*task, name), action, answer, state)?;
                self.follow_children((*task, name), action, answer, changes)?;
                self.children_have_their_keys((*task, name), changes, state)?;
            }
            Command::Client { operation: Operation::SignalWithStart(request), .. } => {
                self.follow_signal_with_start(request, answer, state)?;
            }
            Command::Expire { before } => {
                self.end_waits(state.time().min(*before), state);
                self.orphans_have_ended(&orphans)?;
                self.children_last_with_their_parents(state)?;
                self.replayed_tasks_know_it(state)?;
                self.signals_stay_in_memory(state)?;
            }
            _ if !is_concerned => return Ok(()),
            _ => {}
        }
        self.join(state.time());
        self.end_races(state);
        self.keys_have_one_task()?;
        self.open.iter().try_for_each(|id| self.compare(*id, state))?;
        for id in &self.open {
            self.tasks.get_mut(id).expect("an open task is known").follow_ends(&records(state, *id))?;
        }
        self.open = self.open.iter().copied().filter(|id| !self.is_over(*id)).collect();
        self.sleepers_hold_no_permits(state)?;
        let found = content::<Counted>(state.query(&Query::Counter(COUNTER.into()))).value;
        let is_once = found == self.effects as i64;
        require(is_once, || format!("W1 {found} effects have counted, and the stored steps have {}", self.effects))
    }

    /// Follows a restoration.
    pub fn succeed(&mut self) {
        self.inherited.extend(self.tasks.keys());
    }

    /// Checks that a handler gets no other outcome than the one that the log has decided. If outcomes were rewritten,
    /// that holds only for the live attempt. `fence` is `None` if a former leader may have answered.
    pub fn may_see(&self, id: TaskId, fence: Option<Fence>, record: &StepRecord) -> Verdict {
        let task = &self.tasks[&id];
        if task.is_rewritten && (fence.is_none() || fence != task.fence) {
            return Ok(());
        }
        if task.withdrawn.contains(&record.name) {
            return Ok(());
        }
        let step = &task.steps[&record.name];
        let is_right = record.began.is_none() || record.outcome.is_none() || record.outcome == step.outcome;
        require(is_right, || format!("{} a handler of {id} sees {record:?}, not {step:?}", step.rule()))
    }

    /// Checks that the worker of the live attempt is told the present round.
    pub fn may_begin(&self, id: TaskId, fence: Fence, restarts: u32) -> Verdict {
        let task = &self.tasks[&id];
        require(task.restarts == restarts || task.fence != Some(fence), || format!("W19 {id} repeats round {restarts}"))
    }

    /// Checks that the live attempt does not run the code of a stored step (W1).
    pub fn may_run(&self, id: TaskId, fence: Fence, name: &str) -> Verdict {
        let task = &self.tasks[&id];
        let is_stored = task.steps.get(name).is_some_and(|step| step.has_begun && step.outcome.is_some());
        require(!is_stored || task.fence != Some(fence), || format!("W1 {id} runs its stored step {name} again"))
    }

    /// Describes a task or a job that the state still has.
    pub fn leftover(&self, state: &State) -> Option<String> {
        let task = self.tasks.iter().find(|(id, _)| state.task_stage(**id).is_some());
        let exists = |name: &&String| {
            let query = Query::Jobs(JobQuery::Job(JobRef::new(name.as_str(), None)));
            matches!(state.query(&query), Answer::Jobs(_))
        };
        task.map(|(id, task)| format!("{id}: {task:?}")).or_else(|| self.jobs.iter().find(exists).cloned())
    }

    // ---- following the log ----

    /// Returns true if the change is about one of these tasks.
    fn follow_change(&mut self, command: &Command, change: &ClusterChange, state: &State) -> Result<bool, String> {
        let id = match change {
            ClusterChange::Submitted(id) => return self.add(*id, command, state),
            ClusterChange::Assigned(task) => task.id,
            ClusterChange::Pending { attempt, .. } => attempt.task,
            ClusterChange::Stopping(stopping) => stopping.attempt.task,
            ClusterChange::Ended { task, .. } | ClusterChange::Stopped { task, .. } => *task,
            _ => return Ok(false),
        };
        match change {
            ClusterChange::Assigned(_) => self.key_is_not_reserved(id)?,
            ClusterChange::Ended { fence: Some(_), .. } => _ = self.ended_with_key.insert(id),
            _ => {}
        }
        let is_orphan = self.is_orphan(id);
        let Some(task) = self.tasks.get_mut(&id) else { return Ok(false) };
        if task.parent.is_none() && state.task_stage(id) == Some(TaskStage::Done) {
            self.done.entry(id).or_insert(state.time());
        }
        match change {
            ClusterChange::Assigned(granted) => {
                require(task.sleeps_for().is_empty(), || format!("W4 {id} was granted while it slept"))?;
                require(!is_orphan, || format!("W8 {id} was granted after the end of its parent"))?;
                task.blamed.clear();
                self.woken += u64::from(!std::mem::take(&mut task.awaits).is_empty());
                (task.fence, task.pause) = (granted.assigned.map(|grant| grant.fence), None);
            }
            ClusterChange::Pending { attempt, not_before, .. } => {
                let options = details(state, id).map(|it| it.definition.options);
                let is_plain =
                    options.is_some_and(|it| !it.facts.has_steps && !it.facts.is_child && !it.facts.undoes_step);
                let is_short = is_plain && attempt.number <= 6;
                task.short_pause = is_short.then(|| Duration::from_millis(500 << attempt.number));
                task.end_attempt(command, state.time());
                let is_right = task.pause.as_ref().is_none_or(|pause| pause.until == *not_before);
                require(is_right, || format!("W10 {id} pauses until {not_before}"))?;
            }
            ClusterChange::Stopping(stopping) => task.stopping = Some(stopping.fence),
            ClusterChange::Stopped { fence, .. } => task.stopping = task.stopping.filter(|it| it != fence),
            _ => task.finish(state.task_stage(id).ok_or("I4 a task has ended without a record")?),
        }
        Ok(true)
    }

    /// Adds a new task. Returns false if it is neither a workflow nor the undo task of a step.
    fn add(&mut self, id: TaskId, command: &Command, state: &State) -> Result<bool, String> {
        let found = definition(state, id).ok_or("I4 a new task has no record")?;
        let options = &found.options;
        if let Some((owner, name)) = undone_step(options) {
            self.begin_undo(owner, name, id)?;
        } else if found.spec.kind != KIND {
            return Ok(false);
        }
        let dead = options.replay_of.filter(|dead| state.task_stage(*dead).is_some());
        let mut task = match dead {
            Some(dead) => self.replay(dead, id, command, state)?,
            None if options.facts.is_child => self.child(id, command, state)?,
            None => self.start(id, command, state),
        };
        let resumes = options.facts.resumes.as_ref().map(|first| first.task);
        let is_keyed = options.replay_of.is_none() && found.spec.once_key.is_some();
        require(is_keyed || resumes == task.resumes, || {
            format!("W9 {id} has the keys of {resumes:?}, not {:?}", task.resumes)
        })?;
        let parent = options.parent.filter(|_| options.facts.is_child).map(|parent| parent.task);
        let once_key = options.facts.resumes.as_ref().map_or(&found.spec.once_key, |first| &first.once_key);
        let round = details(state, id).map_or(0, |it| it.definition.options.facts.key_round);
        let root_key = once_key.as_ref().map(|key| format!("{key} {}", round));
        let undone = self.tasks.iter().find(|(_, other)| is_keyed && other.key == root_key && other.is_undone());
        require(undone.is_none(), || format!("W14 {id} has the keys of the undone {undone:?}"))?;
        let key = options.facts.child_key.as_ref().map(|key| key.text("")).or(root_key);
        let owner = undone_step(options).map(|(owner, _)| owner);
        if parent.or(owner).or(dead).is_some_and(|origin| self.inherited.contains(&origin)) {
            self.inherited.insert(id);
            let is_irreversible = owner.is_some() || found.spec.delivery == Delivery::AtMostOnce;
            let is_held = details(state, id).is_some_and(|it| it.is_held);
            require(is_held == is_irreversible, || format!("W15 {id} is held: {is_held}"))?;
        }
        let schedule = options.schedule.clone().or_else(|| self.tasks.get(&dead?)?.schedule.clone());
        let (input, limits) = (found.spec.payload.clone(), found.plan.limits.clone());
        let viewed = Vec::<Option<TaskDetails>>::try_from(state.query(&Query::Details(vec![id], TaskPart::View)));
        let deadline = viewed.ok().and_then(|mut all| all.pop()??.plan?.deadline);
        (task.parent, task.key, task.resumes, task.schedule) = (parent, key, resumes, schedule);
        (task.input, task.limits, task.deadline) = (input, limits, deadline);
        self.tasks.insert(id, task);
        self.open.insert(id);
        if let Some(dead) = dead {
            require(!self.is_replayed(dead), || format!("D45 {id} replays {dead} once more"))?;
            self.replays.insert(dead, id);
            self.compare_steps(id, state).map_err(|why| format!("W9 a replay has other steps: {why}"))?;
        }
        Ok(true)
    }

    fn replay(&mut self, dead: TaskId, id: TaskId, command: &Command, state: &State) -> Result<Task, String> {
        let task = self.tasks.get_mut(&dead).expect("only workflows are replayed");
        require(task.parent.is_none(), || format!("W9 the child {dead} was replayed"))?;
        let (from_step, kept) = match command {
            Command::Client { operation: Operation::SubmitWith { options, .. }, .. } => {
                (options.values().find_map(|options| options.unpack().from_step), Vec::new())
            }
            Command::Client { operation: Operation::Replay(it), .. } => (it.from_step.clone(), it.kept_steps.clone()),
            _ => (None, Vec::new()),
        };
        if let Command::Client { operation: Operation::Replay(request), .. } = command
            && state.rules().refuses_unsafe_replays()
        {
            let decided = Vec::from_iter(kept.iter().chain(&request.repeated_steps).chain(&from_step));
            let is_undecided =
                |it: &StepRecord| (it.is_repeated_by_replay || it.has_failed_undo) && !decided.contains(&&it.name);
            let undecided = records(state, dead).into_iter().find(is_undecided);
            require(undecided.is_none(), || format!("W30 {id} repeats {undecided:?} without consent"))?;
        }
        let (original, inherited) = (records(state, dead), records(state, id));
        let is_kept = |step: &StepRecord| inherited.iter().any(|it| it.name == step.name && it.outcome.is_some());
        let repeated = original.iter().filter(|step| step.began.is_some() && !is_kept(step));
        let first_repeated = repeated.map(StepRecord::position).min();
        let mut later = original.iter().filter(|step| first_repeated.is_some_and(|first| step.position() > first));
        let required = later.find(|step| inherited.iter().any(|it| it.name == step.name && it.is_required));
        require(required.is_none(), || format!("W29 the replay {id} must reach {required:?} after a repeated step"))?;
        let mut replay = task.replay(dead, (&records(state, dead), &records(state, id)), from_step.as_deref(), &kept);
        if let Some(later) = replay.entity.as_deref().and_then(|key| self.last_of_key(key, state)) {
            replay.learn_ids_of(&self.tasks[&later]);
        }
        Ok(replay)
    }

    /// Returns the last task that signals have started for a key, unless it has a replay.
    fn last_of_key(&self, key: &str, state: &State) -> Option<TaskId> {
        let mut recorded = self.tasks.iter().rev().filter(|(id, _)| state.task_stage(**id).is_some());
        let (last, _) = recorded.find(|(_, task)| task.entity.as_deref() == Some(key))?;
        details(state, *last).is_some_and(|it| it.replay.is_none()).then_some(*last)
    }

    /// Returns a new child. It is done immediately if, and only if, it continues a child that is done.
    fn child(&mut self, id: TaskId, command: &Command, state: &State) -> Result<Task, String> {
        let Command::Client { operation: Operation::Step { task: parent, name, .. }, .. } = command else {
            return Err(format!("W6 no step has submitted the child {id}"));
        };
        let number =
            definition(state, id).and_then(|it| it.options.facts.job).map_or(0, |member| member.number as usize);
        let former = self.tasks[parent].steps.get(name).and_then(|step| step.former.as_ref()?.get(number - 1).copied());
        let has_result = former.is_some_and(|old| self.tasks[&old].end == Some(TaskStage::Done));
        let is_done = state.task_stage(id) == Some(TaskStage::Done);
        require(is_done == has_result, || format!("W9 {id} continues {former:?}, and is done: {is_done}"))?;
        let Some(old) = former else { return Ok(Task::default()) };
        let task = self.tasks.get_mut(&old).expect("it was found above");
        let mut child = task.replay(old, (&records(state, old), &records(state, id)), None, &[]);
        (child.resumes, child.continues) = (None, (!has_result).then_some(old));
        Ok(child)
    }

    /// Returns a new task that replays none. If signals have started it, it follows the last task of their key.
    fn start(&mut self, id: TaskId, command: &Command, state: &State) -> Task {
        let origin =
            details(state, id).and_then(|it| it.definition.options.facts.origin).filter(|first| first.task == id);
        let Some(key) = origin.and_then(|first| first.once_key) else { return Task::default() };
        let previous = self.last_of_key(&key, state).and_then(|last| self.tasks.get_mut(&last));
        let first = match command {
            Command::Client { operation: Operation::SignalWithStart(request), .. } => Some(&**request),
            _ => None,
        };
        Task::started(key, previous, first, state.time())
    }

    /// Checks that the task in the answer has the key and the signal.
    fn follow_signal_with_start(&mut self, request: &SignalWithStart, answer: &Answer, state: &State) -> Verdict {
        let Answer::Submitted(submitted) = answer else { return Ok(()) };
        let (id, SignalWithStart { name, id: signal, value, .. }) = (submitted[0].task, request);
        let task = self.tasks.get_mut(&id).expect("the answer names a workflow");
        let send = StepAction::Send { id: signal.clone(), value: value.clone() };
        let is_right = task.entity == request.task.spec.once_key && task.execute(name, &send, state.time()).is_some();
        require(is_right, || format!("W24 {request:?} got {answer:?}"))
    }

    /// Checks that a key has at most one unfinished task, and that the end of a task leaves no signal behind.
    fn keys_have_one_task(&self) -> Verdict {
        let mut keys = BTreeSet::new();
        for (id, task) in self.open.iter().map(|id| (id, &self.tasks[id])) {
            let is_alone = task.end.is_some() || task.entity.as_ref().is_none_or(|key| keys.insert(key));
            require(is_alone, || format!("W24 {id} is the second task of its key"))?;
            require(!task.strands_signals(), || format!("W24 {id} has ended with {:?}", task.sent))?;
        }
        Ok(())
    }

    /// Returns the task that gets a signal for this one: its last successor, unless it is a repetition.
    fn receiver(&self, id: TaskId, name: &str, action: &StepAction, state: &State) -> TaskId {
        let is_known = |task: &Task| match action {
            StepAction::Send { id: signal, .. } => task.knows(name, signal),
            StepAction::Signal(value) => {
                task.steps.get(name).is_some_and(|step| step.outcome == Some(StepOutcome::Value(value.clone())))
            }
            _ => true,
        };
        let last = std::iter::successors(Some(id), |id| details(state, *id)?.replay).last();
        let is_new = self.tasks.get(&id).is_some_and(|task| !is_known(task));
        last.filter(|last| is_new && state.task_stage(*last).is_some()).unwrap_or(id)
    }

    /// Checks that an undo task is the next one of its task, and runs alone in its tree (W7, W8).
    fn begin_undo(&mut self, id: TaskId, name: &str, by: TaskId) -> Verdict {
        let task = &self.tasks[&id];
        require(task.has_stopped(), || format!("W7 {by} undoes {id}, which has not stopped"))?;
        let child = task.children().find(|child| !self.is_over(*child));
        require(child.is_none(), || format!("W8 {by} undoes {id} beside {child:?}"))?;
        require(self.is_quiet(task), || format!("W7 {by} undoes {id} beside {:?}", task.undone_by))?;
        let task = self.tasks.get_mut(&id).expect("it was found above");
        let next = task.undos.pop_last().map(|(_, name)| name);
        task.undone_by = Some(by);
        self.undone += 1;
        require(next.as_deref() == Some(name), || format!("W7 {by} undoes {name} of {id}, and the next is {next:?}"))
    }

    /// Checks that the state accepts an operation exactly if the model does.
    fn follow_step(
        &mut self,
        (id, name): (TaskId, &str),
        action: &StepAction,
        answer: &Answer,
        state: &State,
    ) -> Verdict {
        if !is_executed(answer) {
            return Ok(());
        }
        let id = self.receiver(id, name, action, state);
        if self.leaves_out_finished_child((id, name), action) {
            return require(matches!(answer, Answer::Refused(_)), || format!("W9 {id} leaves out a child of {name}"));
        }
        let task = self.tasks.get_mut(&id).filter(|_| state.task_stage(id).is_some());
        let effects = task.and_then(|task| task.execute(name, action, state.time()));
        self.effects += effects.unwrap_or(0);
        // A task whose work is over is compared once more.
        self.open.insert(id);
        let rule = match action {
            StepAction::Signal(_) | StepAction::Skip => "W5",
            StepAction::Send { .. } => "W18",
            StepAction::Win { .. } => "W28",
            _ => "W1",
        };
        let is_right = effects.is_some() == matches!(answer, Answer::Step(_) | Answer::Ok);
        require(is_right, || format!("{rule} {action:?} for {name} of {id} got {answer:?}"))
    }

    /// Returns true if a step has too few children to continue a former child with a result or a finished round. No
    /// simulated handler changes its children in another way.
    fn leaves_out_finished_child(&self, (id, name): (TaskId, &str), action: &StepAction) -> bool {
        let StepAction::Children { part, .. } = action else { return false };
        let former = self.tasks.get(&id).and_then(|task| task.steps.get(name)?.former.as_ref());
        let mut left_out = former.into_iter().flatten().skip(part.total as usize).map(|child| &self.tasks[child]);
        left_out.any(|child| child.end == Some(TaskStage::Done) || child.restarts > 0)
    }

    /// Checks that the state accepts a remedy exactly if the model does.
    fn follow_remedy(&mut self, id: TaskId, remedy: &Remedy, answer: &Answer, state: &State) -> Verdict {
        let Some(task) = self.tasks.get_mut(&id).filter(|_| is_executed(answer)) else { return Ok(()) };
        let is_right = task.remedy(remedy, state.time()).is_some() == (*answer == Answer::Ok);
        require(is_right, || format!("W22 {remedy:?} for {id} got {answer:?}"))
    }

    /// Checks that a part submits exactly the children that its step lacks.
    fn follow_children(
        &mut self,
        (id, name): (TaskId, &str),
        action: &StepAction,
        answer: &Answer,
        changes: &[ClusterChange],
    ) -> Verdict {
        let (StepAction::Children { part, .. }, Answer::Step(record)) = (action, answer) else { return Ok(()) };
        self.jobs.extend(record.children.as_ref().map(|children| children.name.clone()));
        let step =
            self.tasks.get_mut(&id).and_then(|task| task.steps.get_mut(name)).expect("the model has accepted it");
        let sent = if step.outcome.is_none() { part.first as usize - 1 + part.tasks.len() } else { 0 };
        let expected = step.children.len().max(sent);
        for change in changes {
            if let ClusterChange::Submitted(child) = change {
                step.children.push(*child);
            }
        }
        step.former.take_if(|_| step.total == Some(step.children.len() as u64));
        require(step.children.len() == expected, || format!("W6 {id} has {step:?} after {part:?}"))
    }

    /// Checks that a new child has the key of an earlier one at its place, or of the child that it continues, unless
    /// that key was undone (W12). No child of another round has it.
    fn children_have_their_keys(
        &mut self,
        (id, name): (TaskId, &str),
        changes: &[ClusterChange],
        state: &State,
    ) -> Verdict {
        let Some(step) = self.tasks.get(&id).and_then(|task| task.steps.get(name)) else { return Ok(()) };
        let root = self.root_of(id);
        let first_root = self.tasks[&root].resumes.unwrap_or(root);
        let is_new =
            |child: TaskId| changes.iter().any(|it| matches!(it, ClusterChange::Submitted(new) if *new == child));
        for (number, &child) in step.children.iter().enumerate().filter(|it| is_new(*it.1)) {
            let input = definition(state, child).ok_or("I4 a new task has no record")?.spec.payload.to_vec();
            let (parent_key, parent_round) = (self.tasks[&id].key.clone(), self.tasks[&id].restarts);
            let is_fresh =
                self.tasks[&id].former_children.iter().all(|it| self.tasks[it].key != self.tasks[&child].key);
            require(is_fresh, || format!("W19 {child} has a key of an earlier round"))?;
            let place = Place { first_root, parent_key, parent_round, step: name.to_owned(), number, input };
            let (key, earlier) = (&self.tasks[&child].key, self.places.entry(place).or_default());
            let undone_with = |key: &Option<String>| {
                earlier.iter().find(|it| self.tasks[*it].is_undone() && self.tasks[*it].key == *key)
            };
            let undone = undone_with(key);
            require(undone.is_none(), || format!("W12 {child} has the key of the undone {undone:?}"))?;
            let former = self.tasks[&child].continues.map(|old| (old, &self.tasks[&old]));
            let is_reused = former.is_some_and(|(_, old)| old.is_undone() && old.key == *key);
            require(!is_reused, || format!("W12 {child} has the key of its undone predecessor"))?;
            let stands = |old: &Task| !self.tasks.values().any(|it| it.is_undone() && it.key == old.key);
            let inherited = former.filter(|(_, old)| stands(old)).map(|(id, _)| id);
            let last = earlier.last().filter(|it| undone_with(&self.tasks[*it].key).is_none());
            let kept = inherited.as_ref().or(last);
            require(kept.is_none_or(|it| self.tasks[it].key == *key), || {
                format!("W12 {child} lacks the key of {kept:?}")
            })?;
            // A key that comes from another place is not the key of this one.
            if former.is_none_or(|(id, old)| old.key != *key || earlier.contains(&id)) {
                earlier.push(child);
            }
        }
        Ok(())
    }

    /// Ends the waits whose time has come. The same command may end their task or a source of them first.
    fn end_waits(&mut self, time: ClusterTime, state: &State) {
        for (id, task) in &mut self.tasks {
            let has_ended = task.end.is_some();
            for (name, step) in task.steps.iter_mut().filter(|it| it.1.is_due(time)) {
                let has_elapsed = |it: &StepRecord| {
                    if has_ended { it.outcome == Some(StepOutcome::Elapsed) } else { it.winner.is_none() }
                };
                if step.is_resting() || records(state, *id).iter().any(|it| it.name == *name && has_elapsed(it)) {
                    step.expire(state.time());
                }
            }
        }
    }

    /// Ends the races of which this command has ended a source.
    fn end_races(&mut self, state: &State) {
        for id in &self.open {
            let task = self.tasks.get_mut(id).expect("an open task is known");
            records(state, *id).iter().for_each(|record| task.accept_winner(record, state.time()));
            task.decide_all(state.time());
        }
    }

    /// Ends each step that gets no further children, if the work of all its children is over.
    fn join(&mut self, now: ClusterTime) {
        let mut joined = Vec::new();
        for id in &self.open {
            let task = &self.tasks[id];
            for (name, step) in &task.steps {
                let Some(total) = step.total.filter(|_| step.outcome.is_none()) else { continue };
                let is_complete = task.end.is_some() || total == step.children.len() as u64;
                if is_complete && step.children.iter().all(|child| self.is_over(*child)) {
                    let done = step.children.iter().filter(|child| self.tasks[*child].end == Some(TaskStage::Done));
                    joined.push((*id, name.clone(), total - done.count() as u64));
                }
            }
        }
        for (id, name, failed) in joined {
            let step = self.tasks.get_mut(&id).and_then(|task| task.steps.get_mut(&name));
            step.expect("it was found above").finish(StepOutcome::Joined { failed }, now);
        }
    }

    // ---- comparing ----

    fn compare(&self, id: TaskId, state: &State) -> Verdict {
        let Some(found) = details(state, id) else {
            return require(self.is_over(id), || format!("W8 the record of {id} is removed before its work is over"));
        };
        let (task, queued, restarts) =
            (&self.tasks[&id], found.queued_signals, found.definition.options.facts.restarts);
        require(restarts == task.restarts, || format!("W19 {id} has restarted {restarts} times: {task:?}"))?;
        require(queued as usize == task.queued(), || format!("W17, W18, W19 {id} has {queued} of {:?}", task.sent))?;
        self.compare_steps(id, state)?;
        if task.end.is_some() { self.compare_closing(&found) } else { self.compare_standing(&found, state) }
    }

    /// Checks that the state has exactly the steps of the model. So no outcome changes, and no wait moves.
    fn compare_steps(&self, id: TaskId, state: &State) -> Verdict {
        let (task, records) = (&self.tasks[&id], records(state, id));
        let has_names = records.iter().map(|record| &record.name).eq(task.steps.keys());
        require(has_names, || format!("W1, W19 {id} has {records:?}, not {:?}", task.steps))?;
        for (record, step) in records.iter().zip(task.steps.values()) {
            // The state drops the timers of a task that has ended.
            let is_same = step.agrees_with(record) && (task.end.is_some() || record.until == step.until);
            require(is_same, || format!("{} {id} has {record:?}, not {step:?}", step.rule()))?;
            require(step.has_losers_of(record), || format!("W28 {id} has {record:?}, not {step:?}"))?;
        }
        Ok(())
    }

    /// Checks the retries of a task that has not ended, and that it sleeps exactly until its wait has ended.
    fn compare_standing(&self, found: &TaskDetails, state: &State) -> Verdict {
        let (id, task) = (found.task, &self.tasks[&found.task]);
        let failures = found.failures;
        // Each death from the third on is a failure, too.
        let expected = task.failures + found.deaths.saturating_sub(2);
        require(failures == expected, || format!("W2, W4 {id} has used {failures} retries: {task:?}"))?;
        require(found.pause.is_some() == task.pause.is_some(), || format!("W10 {id} has {:?}: {task:?}", found.pause))?;
        let awaited =
            Vec::from_iter(found.awaited_step.iter().map(|step| &step.name).chain(&found.also_awaited).cloned());
        require(awaited == task.sleeps_for(), || format!("W4, W16 {id} sleeps for {awaited:?}: {task:?}"))?;
        let is_queued = state.is_queued(id);
        let may_be_absent = task.fence.is_some() || task.stopping.is_some() || !task.limits.is_empty();
        let is_right = if !awaited.is_empty() || found.is_held { !is_queued } else { is_queued || may_be_absent };
        require(is_right, || format!("W4 the master has {id}: {is_queued}, for {task:?}"))
    }

    /// Checks that a stopped task is closing exactly until its work is over, and that no undo task is left out.
    fn compare_closing(&self, found: &TaskDetails) -> Verdict {
        let (id, task) = (found.task, &self.tasks[&found.task]);
        if !task.has_stopped() {
            return Ok(());
        }
        require(task.undos.is_empty() || !self.is_quiet(task), || format!("W7 {id} does not undo {:?}", task.undos))?;
        require(found.is_closing != self.is_over(id), || format!("W8 {id} is closing: {}: {task:?}", found.is_closing))
    }

    /// Checks that an `Expire` has cancelled the children whose parents had ended before it (W8).
    fn orphans_have_ended(&self, orphans: &[TaskId]) -> Verdict {
        let spared = orphans.iter().find(|id| self.tasks[*id].end.is_none());
        require(spared.is_none(), || format!("W8 {spared:?} goes on after the end of its parent"))
    }

    fn children_last_with_their_parents(&self, state: &State) -> Verdict {
        let parents = self.tasks.iter().filter(|(id, _)| state.task_stage(**id).is_some());
        let lost = parents.flat_map(|(_, task)| task.children()).find(|child| state.task_stage(*child).is_none());
        require(lost.is_none(), || format!("W6 the record of {lost:?} is removed before that of its parent"))
    }

    /// Checks that the archive takes no task with queued signals before the shortest `keep` time has passed.
    fn signals_stay_in_memory(&self, state: &State) -> Verdict {
        let mut recent = self.done.iter().filter(|(_, end)| state.time() < **end + MIN_KEEP).map(|(id, _)| *id);
        let archived = recent.find(|id| !self.tasks[id].sent.is_empty() && state.task_stage(*id).is_none());
        require(archived.is_none(), || format!("W27 {archived:?} has forgotten the ids of its signals"))
    }

    /// Checks that no replayed task looks dead again.
    fn replayed_tasks_know_it(&self, state: &State) -> Verdict {
        let looks_dead = |id: TaskId| details(state, id).is_some_and(|it| it.replay.is_none());
        let found = self.replays.keys().find(|id| self.is_replayed(**id) && looks_dead(**id));
        require(found.is_none(), || format!("D45 {found:?} has forgotten its replay"))
    }

    /// Returns true if a task has a replay that was not cancelled, directly or through others.
    fn is_replayed(&self, id: TaskId) -> bool {
        self.replays
            .get(&id)
            .is_some_and(|next| self.tasks[next].end != Some(TaskStage::Cancelled) || self.is_replayed(*next))
    }

    /// Checks that only tasks that run, stop or wait for a worker have permits.
    fn sleepers_hold_no_permits(&self, state: &State) -> Verdict {
        let taken = content::<Vec<LimitView>>(state.query(&Query::Limit(LIMIT.into()))).pop().map_or(0, |it| it.taken);
        let may_hold = |id: &&TaskId| {
            let task = &self.tasks[*id];
            let is_active = task.fence.is_some() || task.stopping.is_some() || state.is_queued(**id);
            task.limits.names.contains(LIMIT) && is_active
        };
        let holders = self.open.iter().filter(may_hold).count() as u64;
        require(taken <= holders, || format!("W4 {taken} permits are taken, and {holders} tasks may have one"))
    }

    /// Checks that only undo tasks and their descendants start with the key of a closing task, or with the key of
    /// another run that has begun.
    fn key_is_not_reserved(&self, id: TaskId) -> Verdict {
        let Some(key) = self.tasks.get(&id).and_then(|task| task.limits.one_per.as_ref()) else { return Ok(()) };
        let root = self.root_of(id);
        let is_undoing = self.tasks.values().any(|task| task.undone_by == Some(root));
        let mut closing = self.open.intersection(&self.ended_with_key).filter(|other| !self.is_over(**other));
        let holder = closing.find(|other| self.tasks[*other].limits.one_per.as_ref() == Some(key));
        require(is_undoing || holder.is_none(), || format!("W11 {id} starts with the key of the closing {holder:?}"))?;
        let mut runs =
            self.open.iter().filter(|run| **run != root && self.tasks[*run].is_begun_run() && !self.is_over(**run));
        let run = runs.find(|run| self.tasks[*run].limits.one_per.as_ref() == Some(key));
        require(is_undoing || run.is_none(), || format!("W13 {id} starts between the steps of {run:?}"))
    }

    fn root_of(&self, id: TaskId) -> TaskId {
        self.tasks[&id].parent.map_or(id, |parent| self.root_of(parent))
    }

    fn is_over(&self, id: TaskId) -> bool {
        let task = &self.tasks[&id];
        task.has_stopped() && task.undos.is_empty() && self.is_quiet(task)
    }

    /// Returns true if the work of all children of a task is over, and so is the work of its last undo task.
    fn is_quiet(&self, task: &Task) -> bool {
        task.children()
            .chain(task.former_children.iter().copied())
            .chain(task.undone_by)
            .all(|other| self.is_over(other))
    }

    /// Returns true if a task is the child of one that has ended or restarted.
    fn is_orphan(&self, id: TaskId) -> bool {
        let parent = self.tasks.get(&id).and_then(|task| self.tasks.get(&task.parent?));
        parent.is_some_and(|parent| parent.end.is_some() || parent.former_children.contains(&id))
    }
}

/// Returns the steps of a task in the order of their names, or none if it has no record.
pub fn records(state: &State, id: TaskId) -> Vec<StepRecord> {
    StepPage::try_from(state.query(&Query::Steps(StepQuery::new(id)))).map(|page| page.steps).unwrap_or_default()
}

fn is_executed(answer: &Answer) -> bool {
    !matches!(answer, Answer::Refused(Refused::Busy | Refused::SessionExpired | Refused::Stale(_)))
}

fn require(is_met: bool, why: impl FnOnce() -> String) -> Verdict {
    if is_met { Ok(()) } else { Err(why()) }
}
