//! The commands of scripts that begin with `workflows`. The script plays the master, the handlers and the clients.
//!
//! A command has a verb, a task such as `t1`, and the name of a step. `attempt=1` sends it with the fence of an earlier
//! attempt. The laws are checked after each command, and the state must survive a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::{Attempt, ClusterTime, Epoch, Fence, Seq, SessionId, TaskId, UnixTime};
use tenure_state::{
    Answer, AttemptReport, ClusterChange, Command, Counted, Delivery, HeldQuery, JobTask, MasterCommand, NewChildren,
    Operation, Outcome, Purge, Query, RefusalCode, Refused, ReleaseCause, Remedy, Replay, ReplayChoice, Replayed,
    ScheduleDefinition, ScheduleOperation, SignalWithStart, Stalls, State, StepAction, StepOutcome, StepRecord,
    Suspension, TaskFilter, Timing, UndeliveredSignals, When,
};

use super::laws::{Laws, records};
use super::programs::{
    COUNTER, KIND, LIMIT, failure, restart, retry, set_limit, store, store_error, undo_task, undone_step, workflow,
};
use crate::bare_state::{BareState, restored, successor};
use crate::checks::dates::content;
use crate::checks::hooks::details;
use crate::jobs::laws::definition;
use crate::script::{Player, Words, span};

/// A replicated state with one worker, one client, and a limit that lets one task run.
pub struct BareWorkflows {
    state: State,
    laws: Laws,
    client: SessionId,
    seq: Seq,
    /// The fences of the attempts of each task.
    fences: BTreeMap<TaskId, Vec<Fence>>,
    /// The answer to the present command, and its consequences.
    told: Vec<String>,
    lines: Vec<String>,
}

impl Player for BareWorkflows {
    fn run(&mut self, line: &str) {
        let words = Words::of(line);
        match words.plain[0] {
            "advance" => self.advance(time(words.plain[1])),
            "succeed" => {
                self.state = successor(&self.state);
                self.laws.succeed();
                (self.client, self.seq) = (register(&mut self.state), Seq(0));
            }
            "held" => {
                let count: u64 = content(self.state.query(&Query::Held(HeldQuery::Count(String::new()))));
                self.told.push(count.to_string());
            }
            "show" => self.show(task_in(&words)),
            "key" => {
                let child = definition(&self.state, task_in(&words)).expect("the task has a record");
                self.told.extend(child.options.facts.child_key.map(|key| key.text("tenure")));
            }
            "inherits-key" => {
                let task = definition(&self.state, task_in(&words)).expect("the task has a record");
                self.told.push(task.options.facts.inherits_key.to_string());
            }
            "effects" => {
                let counted: Counted = content(self.state.query(&Query::Counter(COUNTER.into())));
                self.told.push(counted.value.to_string());
            }
            "order" => {
                let mut steps = records(&self.state, task_in(&words));
                steps.retain(|step| step.end_order > 0);
                steps.sort_by_key(|step| step.end_order);
                self.told.push(format!("[{}]", Vec::from_iter(steps.into_iter().map(|step| step.name)).join(", ")));
            }
            "required" => {
                let mut steps = records(&self.state, task_in(&words));
                steps.retain(|step| step.is_required);
                steps.sort_by_key(|step| step.number);
                self.told.push(format!("[{}]", Vec::from_iter(steps.into_iter().map(|step| step.name)).join(", ")));
            }
            "undelivered" => {
                let kinds: Vec<UndeliveredSignals> =
                    content(self.state.query(&Query::UndeliveredSignals { prefix: String::new() }));
                let kinds = kinds.iter().map(|it| format!("{} with {} in {}", it.tasks, it.signal, it.example));
                self.told.push(format!("[{}]", Vec::from_iter(kinds).join(", ")));
            }
            "problems" => {
                let stalls: Stalls = content(self.state.query(&Query::Stalls { prefix: String::new() }));
                let paused = stalls.paused.iter().map(|it| format!("{} pauses at {}", it.example, it.pause.step));
                self.told.push(format!("[{}]", Vec::from_iter(paused).join(", ")));
            }
            _ => {
                let command = self.decision(&words).map_or_else(|| self.request(&words), Command::Master);
                self.apply(self.state.time(), &command);
            }
        }
        assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
        if !self.told.is_empty() {
            self.lines.push(format!("{line}: {}", std::mem::take(&mut self.told).join("; ")));
        }
    }

    fn output(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }
}

impl BareWorkflows {
    pub fn new() -> Self {
        let mut bare = BareState::new();
        bare.run(&format!("open 1 kind={KIND} ttl=86400s"));
        bare.execute(set_limit(1));
        let client = register(&mut bare.state);
        let (fences, told, lines) = (BTreeMap::new(), Vec::new(), Vec::new());
        Self { state: bare.state, laws: Laws::default(), client, seq: Seq(0), fences, told, lines }
    }

    /// Lets time pass, and does all that is due then.
    fn advance(&mut self, span: Duration) {
        let before = self.state.time() + span;
        self.apply(before, &Command::Renew { sessions: vec![self.client] });
        for _ in 0..100 {
            self.apply(before, &Command::Expire { before });
            if self.state.next_expiry() > before {
                return;
            }
        }
        panic!("something is due for ever");
    }

    fn apply(&mut self, time: ClusterTime, command: &Command) {
        let mut changes = Vec::new();
        let answer = self.state.apply(time, command, &mut changes);
        self.laws.follow(command, &answer, &changes, &self.state).unwrap_or_else(|why| panic!("{why}"));
        self.told.extend(answer_in_words(&answer));
        for change in &changes {
            if let ClusterChange::Assigned(task) = change {
                self.fences.entry(task.id).or_default().extend(task.assigned.map(|grant| grant.fence));
            }
            self.told.extend(change_in_words(change, &self.state));
        }
    }

    /// Returns the command, if it is one of the master.
    fn decision(&self, words: &Words) -> Option<MasterCommand> {
        let task = words.plain.get(1)?.strip_prefix('t')?.parse().map(TaskId).ok()?;
        let fence = self.fence(task, words);
        let finish = |outcome| MasterCommand::Finish { task, fence, outcome };
        Some(match words.plain[0] {
            "grant" => {
                let attempt = Attempt { task, number: self.fences.get(&task).map_or(0, Vec::len) as u32 + 1 };
                MasterCommand::Assign { attempt, session: self.state.master_view(Epoch(0)).nodes[0].session }
            }
            "finish" => finish(Outcome::done("")),
            "fail" => finish(failure(!words.plain.contains(&"fatal"))),
            "suspend" => finish(Outcome::Suspended(Suspension::any(names(&words.plain[2..])))),
            "restart" => finish(restart(bytes_in(words, "input").unwrap_or_default())),
            "hold" => finish(Outcome::Suspended(Suspension::hold(words.plain[2], "it cannot be stored"))),
            "pause" => {
                finish(Outcome::Suspended(Suspension::pause(words.plain.get(2).unwrap_or(&""), "it cannot be read")))
            }
            "lose" => MasterCommand::Release { task, fence, cause: ReleaseCause::Evidence },
            "stop" => MasterCommand::Stopped { task, fence },
            _ => return None,
        })
    }

    /// Returns the command as the next request of the client.
    fn request(&mut self, words: &Words) -> Command {
        let operation = match words.plain[0] {
            "submit" => submission(words),
            "schedule" => {
                let schedule = Box::new(ScheduleDefinition::new(Timing::Every(time("3600s")), workflow("root")));
                Operation::Schedule(ScheduleOperation::Define {
                    name: words.plain[1].to_owned(),
                    schedule,
                    next: UnixTime(0),
                })
            }
            "run" => Operation::Schedule(ScheduleOperation::Run(words.plain[1].to_owned())),
            "cancel" => Operation::Cancel { task: task_in(words), reason: String::new() },
            "resume" => Operation::Remedy { task: task_in(words), remedy: remedy(words) },
            "purge" => {
                let filter = TaskFilter::default();
                Operation::Purge(Purge { filter, after: TaskId(0), before: None, reason: String::new() })
            }
            "checkpoint" => Operation::Report {
                task: task_in(words),
                fence: self.fence(task_in(words), words),
                report: AttemptReport::Checkpoint(words.plain[2].to_owned().into()),
            },
            "drop" => Operation::ForgetTasks(vec![task_in(words)]),
            "erase" => Operation::Erase(vec![task_in(words)]),
            "ask-replay" => {
                let mut request = Replay::new(vec![task_in(words)], [KIND.to_owned()].into(), ReplayChoice::Named);
                request.kept_steps.extend(words.named.get("keep").map(|name| (*name).to_owned()));
                let repeated = words.named.get("repeat").into_iter().flat_map(|list| list.split(','));
                request.repeated_steps = repeated.map(str::to_owned).collect();
                Operation::Replay(Box::new(request))
            }
            "send-or-start" => {
                let (mut task, value) = (workflow("root"), words.plain[3].to_owned());
                task.spec.once_key = Some(words.plain[1].to_owned());
                let request = SignalWithStart::new(task, words.plain[2].to_owned(), value.clone(), value.into());
                Operation::SignalWithStart(Box::new(request))
            }
            "replay" => {
                let dead = definition(&self.state, task_in(words)).expect("the task has a record");
                let mut replay = dead.into_replay(task_in(words));
                replay.options.from_step = words.named.get("from").map(|name| (*name).to_owned());
                Operation::submit(vec![replay])
            }
            _ => Operation::Step { task: task_in(words), name: words.plain[2].to_owned(), action: self.action(words) },
        };
        self.seq = self.seq.next();
        Command::Client { session: self.client, seq: self.seq, first_incomplete: self.seq, operation }
    }

    fn action(&self, words: &Words) -> StepAction {
        let (fence, undo) = (self.fence(task_in(words), words), undo_task(KIND, task_in(words), words.plain[2]));
        match words.plain[0] {
            "undo" => StepAction::Undo { fence, by: Box::new(undo) },
            "store" => store(fence, words.plain[3].to_owned()),
            "patch" => StepAction::Patch { fence, value: "true".into() },
            "error" => store_error(fence),
            "sleep" => StepAction::Sleep { fence, until: When::In(time(words.plain[3])) },
            "await" => StepAction::AwaitSignal { fence, until: When::In(time(words.plain[3])) },
            "signal" => StepAction::Signal(words.plain[3].to_owned().into()),
            "first" => StepAction::First { fence, of: names(&words.plain[4..]), until: When::In(time(words.plain[3])) },
            "send" => {
                let id = words.named.get("id").copied().unwrap_or(words.plain[3]).to_owned();
                StepAction::Send { id, value: words.plain[3].to_owned().into() }
            }
            "retry" => retry(fence, words.number("try", 1) as u32, time(words.plain[3])),
            "blame" => StepAction::Blame { fence },
            "withdraw" => {
                StepAction::Withdraw { fence, is_cancelled: words.plain.contains(&"cancelled"), requeued_as: None }
            }
            "win" => {
                let losers = words.named.get("over").into_iter().flat_map(|list| list.split(',')).map(str::to_owned);
                StepAction::Win { fence, losers: losers.collect(), is_open: words.plain.contains(&"open") }
            }
            "skip" => StepAction::Skip,
            "children" => {
                let total = words.number("total", 1);
                let mut child = workflow("child");
                if words.plain.contains(&"once") {
                    (child.spec.delivery, child.spec.retries) = (Delivery::AtMostOnce, 0);
                }
                let tasks = vec![JobTask::new(child, ""); words.number("count", total) as usize];
                let mut part = NewChildren::new(total, words.number("first", 1), tasks);
                part.undo = words.plain.contains(&"undo").then_some(undo);
                StepAction::Children { fence, part: Box::new(part) }
            }
            other => panic!("unknown command {other}"),
        }
    }

    /// Returns the fence of the attempt that a command names, or of the last one.
    fn fence(&self, task: TaskId, words: &Words) -> Fence {
        let Some(fences) = self.fences.get(&task) else { return Fence(0) };
        fences[words.number("attempt", fences.len() as u64) as usize - 1]
    }

    fn show(&mut self, task: TaskId) {
        let Some(found) = details(&self.state, task) else { return self.told.push("no record".into()) };
        let mut facts = vec![format!("{:?}", found.stage), format!("{} retries used", found.failures)];
        facts.extend(found.awaited_step.map(|step| format!("sleeps for {}", step.name)));
        facts.extend(found.also_awaited.iter().map(|name| format!("or {name}")));
        facts.extend((found.queued_signals > 0).then(|| format!("{} queued", found.queued_signals)));
        let restarts = found.definition.options.facts.restarts;
        facts.extend((restarts > 0).then(|| format!("after restart {restarts}")));
        let input = definition(&self.state, task).map(|it| it.spec.payload).filter(|input| !input.is_empty());
        facts.extend(input.map(|input| format!("input {}", String::from_utf8_lossy(&input))));
        facts.extend(found.is_closing.then(|| "closing".to_owned()));
        facts.extend(found.definition.options.facts.resumes.map(|first| format!("has the keys of {}", first.task)));
        let round = found.definition.options.facts.key_round;
        facts.extend((round > 0).then(|| format!("in round {round}")));
        self.told.push(facts.join(", "));
        let mut steps = records(&self.state, task);
        steps.sort_by_key(|step| step.number);
        self.told.extend(steps.iter().map(step_in_words));
    }
}

fn register(state: &mut State) -> SessionId {
    content(state.apply(state.time(), &Command::Register { ttl: Duration::from_hours(1) }, &mut Vec::new()))
}

fn submission(words: &Words) -> Operation {
    let mut task = workflow("root");
    task.spec.retries = words.number("retries", 2) as u32;
    task.spec.keep = words.named.get("keep").map_or(task.spec.keep, |text| time(text));
    task.spec.once_key = words.named.get("key").map(|key| (*key).to_owned());
    task.plan.deadline = words.named.get("deadline").map(|text| When::In(time(text)));
    task.plan.limits.names.extend(words.plain.contains(&"limited").then(|| LIMIT.to_owned()));
    task.plan.limits.one_per = words.named.get("one-per").map(|key| (*key).to_owned());
    Operation::submit(vec![task])
}

fn remedy(words: &Words) -> Remedy {
    match words.plain[2..] {
        [] => Remedy::Retry,
        ["value", step, value] => Remedy::Value { step: step.to_owned(), value: value.to_owned().into() },
        ["rerun", step] => Remedy::Rerun { step: step.to_owned() },
        ["input", input] => Remedy::Input(input.to_owned().into()),
        ["restart"] => Remedy::Restart(bytes_in(words, "input")),
        ["finish"] => Remedy::Finish(Bytes::new()),
        _ => panic!("unknown remedy {:?}", words.plain),
    }
}

fn names(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn bytes_in(words: &Words, name: &str) -> Option<Bytes> {
    words.named.get(name).map(|text| (*text).to_owned().into())
}

fn task_in(words: &Words) -> TaskId {
    TaskId(words.plain[1][1..].parse().expect("a task"))
}

fn time(text: &str) -> Duration {
    Duration::from_nanos(span(text))
}

fn answer_in_words(answer: &Answer) -> Option<String> {
    let why = match answer {
        Answer::Step(step) => return Some(step_in_words(step)),
        Answer::Replayed(results) => match results[..] {
            [Replayed::Submitted(next)] => return (!next.fresh).then(|| format!("its successor is {}", next.task)),
            _ => format!("{results:?}"),
        },
        Answer::Count(count) | Answer::Purged { count, .. } => return Some(format!("{count} removed")),
        Answer::Erased(erased) => return Some(if erased.kept.is_empty() { "erased" } else { "kept" }.into()),
        Answer::Refused(Refused::Conflict { .. }) => return Some("refused".into()),
        Answer::Refused(Refused::NotHeld { .. }) => "the attempt is not live".into(),
        Answer::Refused(Refused::Coded(refusal)) => match refusal.code {
            RefusalCode::SIGNAL_DIFFERS => "the signal has another value".into(),
            RefusalCode::SIGNAL_LATE => "the wait has timed out".into(),
            RefusalCode::NOT_PAUSED => "it is not paused".into(),
            RefusalCode::UNFIT_REMEDY => "the remedy does not fit the step".into(),
            RefusalCode::NOT_DEAD => "it is not dead".into(),
            RefusalCode::REPLAYED_CHILD => "it is a child".into(),
            RefusalCode::REPLAYED_STEP => "it has not come to that step".into(),
            RefusalCode::REPLAYED_UNKEPT => "it cannot keep that step".into(),
            RefusalCode::REPLAYED_UNDECIDED => "it would repeat a step that was not undone".into(),
            RefusalCode::FORMER_CHILD => "it leaves out a child with finished work".into(),
            RefusalCode::REPLAYED_RIVAL => "another task has its key".into(),
            other => format!("code {other}"),
        },
        Answer::Refused(why) => why.to_string(),
        _ => return None,
    };
    Some(format!("refused: {why}"))
}

fn step_in_words(step: &StepRecord) -> String {
    let state = match (&step.outcome, step.until, step.counts) {
        (Some(StepOutcome::Value(value)), ..) if value.is_empty() => "has ended".to_owned(),
        (Some(StepOutcome::Value(value)), ..) => format!("is {}", String::from_utf8_lossy(value)),
        (Some(StepOutcome::Error(message)), ..) => format!("has failed: {message}"),
        (Some(StepOutcome::Joined { failed }), ..) => format!("is joined, {failed} without a result"),
        (Some(_), ..) => "has elapsed".to_owned(),
        (None, ..) if step.former_children.is_some() && step.began.is_none() => "is to be continued".to_owned(),
        (None, Some(_), _) if step.began.is_none() => "is withdrawn".to_owned(),
        (None, Some(until), _) => format!("waits until {}ms", until.0),
        (None, _, Some(counts)) => format!("waits for {} of {} children", counts.unfinished(), counts.total()),
        (None, ..) => "has begun".to_owned(),
    };
    let mut facts = vec![format!("{} {state}", step.name)];
    facts.extend(step.winner.as_ref().map(|winner| format!("won by {winner}")));
    facts.extend(step.taken_by.as_ref().map(|wait| format!("taken by {wait}")));
    facts.extend((!step.losers.is_empty()).then(|| format!("has beaten {}", step.losers.join(" and "))));
    facts.extend(step.is_open_race.then(|| "the race is open".to_owned()));
    facts.extend(step.is_repeated_by_replay.then(|| "a replay repeats it".to_owned()));
    facts.extend((step.tries > 0).then(|| format!("try {} has failed", step.tries)));
    facts.join(", ")
}

fn change_in_words(change: &ClusterChange, state: &State) -> Option<String> {
    Some(match change {
        ClusterChange::Submitted(id) => match undone_step(&definition(state, *id)?.options) {
            Some((task, name)) => format!("{id} undoes {name} of {task}"),
            None => format!("{id} is submitted"),
        },
        ClusterChange::Assigned(task) if task.options.is_child() && !task.spec.payload.is_empty() => {
            format!("attempt {} with input {}", task.attempts, String::from_utf8_lossy(&task.spec.payload))
        }
        ClusterChange::Assigned(task) => format!("attempt {}", task.attempts),
        ClusterChange::HeldBack(id) => format!("{id} is held back"),
        ClusterChange::Due(id) => format!("{id} is ready"),
        ClusterChange::Readmitted(task) => format!("{} is ready", task.id),
        ClusterChange::Stopping(stopping) => format!("{} is stopping", stopping.attempt.task),
        ClusterChange::Ended { task, .. } => format!("{task} ends {:?}", state.task_stage(*task)?),
        _ => return None,
    })
}
