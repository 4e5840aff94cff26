//! Random workflows whose code changes between attempts (W29).
//!
//! The law: a task has the old code's outcome or the new code's outcome, or it pauses. Its outcome is its result
//! together with the work that it has done. Unchanged code never pauses, and neither does a patch after its deployment.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure::Remedy;
use tenure::prelude::*;
use tenure_state::dice::Dice;

use super::{DAY, details, note, notes, until, with_one_slot};

#[test]
#[ignore = "slow"]
fn changed_code_has_the_old_outcome_or_the_new_one_or_pauses() {
    with_one_slot(
        |node| node.task::<drawn>().task::<errand>(),
        async |client| {
            let mut paused_tasks = 0;
            for seed in 0..SEEDS {
                paused_tasks += u64::from(check(client, seed).await);
            }
            assert!(paused_tasks > 0, "the changes are too harmless");
        },
    );
}

/// Runs the task of a seed to its end, and checks the law. Returns true if the task has paused.
async fn check(client: &Client, seed: u64) -> bool {
    let history = History::draw(seed);
    let submit = client.submit::<drawn>(seed).retries(100).backoff(MOMENT);
    let (task, mut pauses) = (submit.await.unwrap(), Vec::new());
    until(async || {
        let known = details(client, task.id()).await;
        if let Some(pause) = known.pause {
            pauses.push(pause.why);
            assert!(history.may_pause && pauses.len() < 100, "seed {seed}: {pauses:#?} {history:#?}");
            note(&format!("pauses {seed}"), "paused");
            client.resume_task(task.id(), Remedy::Retry).await.unwrap();
        }
        known.stage.is_final()
    })
    .await;

    let result = task.result().await.unwrap_or_else(|error| match error {
        Error::Task(TaskEnd::Failed(path)) => path,
        other => panic!("seed {seed}: {other}"),
    });
    let mut expected = Vec::new();
    // The steps of a losing branch may or may not run.
    let mut optional = BTreeSet::new();
    for (code, is_patched) in [(&history.old, false), (&history.new, false), (&history.new, true)] {
        let mut work = Vec::new();
        let path = predict(&code.parts, is_patched, &mut work, &mut optional);
        expected.push((format!("{path}{}", code.ending()), work));
    }
    let certain = |work: Vec<String>| {
        let mut work = Vec::from_iter(work.into_iter().filter(|name| !optional.contains(name)));
        work.sort();
        work
    };
    let outcome = (result, certain(notes(&format!("work {seed}"))));
    let expected = Vec::from_iter(expected.into_iter().map(|(path, work)| (path, certain(work))));
    assert!(expected.contains(&outcome), "seed {seed}: {outcome:?} is none of {expected:?} {history:#?}");
    !pauses.is_empty()
}

/// Two versions of a workflow, and the way in which the new one is deployed.
#[derive(Debug)]
struct History {
    old: Code,
    new: Code,
    /// The first attempt that may run the new code.
    deployed_at: u32,
    /// True if old and new workers run together.
    is_rolling: bool,
    may_pause: bool,
}

#[derive(Clone, Debug)]
struct Code {
    parts: Vec<Part>,
    fails: bool,
}

#[derive(Clone, Debug)]
enum Part {
    Step(String, Kind),
    Join(Vec<Part>, Vec<Part>),
    /// The winning branch ends with a step of this name, and the losing one with an endless sleep.
    Race {
        name: String,
        winner: Vec<Part>,
        loser: Vec<Part>,
    },
    Patch {
        name: String,
        old: Vec<Part>,
        new: Vec<Part>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Code,
    /// Code whose first try ends the attempt.
    Flaky,
    Child,
    Sleep,
    Timer,
    Wait,
}

impl History {
    fn draw(seed: u64) -> Self {
        let mut author = Author { dice: Dice(seed), names: 0 };
        let old = Code { parts: author.parts(4, 2), fails: author.dice.happens(100) };
        let mut new = old.clone();
        let (deployed_at, is_rolling) = (author.dice.between(2, 5) as u32, author.dice.happens(500));
        let may_pause = match seed % 5 {
            0 => false,
            1 => {
                author.change(&mut new.parts, Change::Patch);
                is_rolling
            }
            _ => {
                for _ in 0..author.dice.between(1, 2) {
                    let change = author.dice.pick(&CHANGES);
                    author.change(&mut new.parts, change);
                }
                new.fails ^= author.dice.happens(150);
                true
            }
        };
        Self { old, new, deployed_at, is_rolling, may_pause }
    }

    /// Returns the code of an attempt. After a pause, the new code may be rolled back.
    fn code(&self, seed: u64, attempt: u32) -> &Code {
        let is_mixed = self.is_rolling || !notes(&format!("pauses {seed}")).is_empty();
        let is_old = attempt < self.deployed_at || (is_mixed && Dice((seed << 16) | u64::from(attempt)).happens(500));
        if is_old { &self.old } else { &self.new }
    }
}

impl Code {
    fn ending(&self) -> &'static str {
        if self.fails { "fails" } else { "returns" }
    }
}

#[derive(Clone, Copy)]
enum Change {
    Insert,
    Remove,
    Replace,
    Swap,
    EndEarly,
    /// Gives a step another kind, turns a join into a sequence, or gives a race the other winner.
    Alter,
    /// Turns a race into a join, or anything else into the winner of a race.
    Reshape,
    Patch,
}

/// The source of random code, in which all names differ.
struct Author {
    dice: Dice,
    names: u32,
}

impl Author {
    fn name(&mut self) -> String {
        self.names += 1;
        format!("s{}", self.names)
    }

    fn kind(&mut self) -> Kind {
        self.dice.pick(&[Kind::Code, Kind::Code, Kind::Flaky, Kind::Child, Kind::Sleep, Kind::Timer, Kind::Wait])
    }

    fn parts(&mut self, count: u64, depth: u32) -> Vec<Part> {
        (0..count).map(|_| self.part(depth)).collect()
    }

    fn branch(&mut self, depth: u32) -> Vec<Part> {
        let count = self.dice.between(0, 2);
        self.parts(count, depth - 1)
    }

    fn part(&mut self, depth: u32) -> Part {
        match self.dice.below(6) {
            0 if depth > 0 => Part::Join(self.branch(depth), self.branch(depth)),
            1 if depth > 0 => Part::Race { name: self.name(), winner: self.branch(depth), loser: self.branch(depth) },
            _ => Part::Step(self.name(), self.kind()),
        }
    }

    /// Applies a change at a random place, which may be inside a branch.
    fn change(&mut self, parts: &mut Vec<Part>, change: Change) {
        if parts.is_empty() {
            let new = self.parts(1, 0);
            let is_patch = matches!(change, Change::Patch);
            *parts = if is_patch { vec![Part::Patch { name: "patch".into(), old: Vec::new(), new }] } else { new };
            return;
        }
        let at = self.dice.below(parts.len() as u64) as usize;
        if let Part::Join(one, other) | Part::Race { winner: one, loser: other, .. } = &mut parts[at]
            && self.dice.happens(600)
        {
            let branch = if self.dice.happens(500) { one } else { other };
            return self.change(branch, change);
        }
        let part = parts.remove(at);
        let replacement = match (change, part) {
            (Change::Insert, part) => vec![self.part(1), part],
            (Change::Remove, _) => Vec::new(),
            (Change::Replace, _) => self.parts(1, 1),
            (Change::Swap, part) => return parts.push(part),
            (Change::EndEarly, _) => return parts.truncate(at),
            (Change::Alter, Part::Step(name, _)) => vec![Part::Step(name, self.kind())],
            (Change::Alter, Part::Join(one, other)) => [one, other].concat(),
            (Change::Alter, Part::Race { name, winner, loser }) => {
                vec![Part::Race { name: format!("{name} reversed"), winner: loser, loser: winner }]
            }
            (Change::Alter, patch @ Part::Patch { .. }) => vec![patch],
            (Change::Reshape, Part::Race { winner, loser, .. }) => vec![Part::Join(winner, loser)],
            (Change::Reshape, part) => vec![Part::Race { name: self.name(), winner: vec![part], loser: Vec::new() }],
            (Change::Patch, part) => vec![Part::Patch { name: "patch".into(), old: vec![part], new: self.parts(2, 0) }],
        };
        parts.splice(at..at, replacement);
    }
}

/// Returns the path through these parts, and adds the names of the steps that do work.
fn predict(parts: &[Part], is_patched: bool, work: &mut Vec<String>, optional: &mut BTreeSet<String>) -> String {
    let mut path = String::new();
    for part in parts {
        path += &match part {
            Part::Step(name, kind) => {
                work.extend(matches!(kind, Kind::Code | Kind::Flaky | Kind::Child).then(|| name.clone()));
                format!("{name} ")
            }
            Part::Join(one, other) => {
                predict(one, is_patched, work, optional) + &predict(other, is_patched, work, optional)
            }
            Part::Race { name, winner, loser } => {
                let mut lost_work = Vec::new();
                predict(loser, is_patched, &mut lost_work, optional);
                optional.extend(lost_work);
                format!("{}{name} ", predict(winner, is_patched, work, optional))
            }
            Part::Patch { old, new, .. } => predict(if is_patched { new } else { old }, is_patched, work, optional),
        };
    }
    path
}

#[task]
async fn drawn(cx: &TaskCx, seed: u64) -> Result<String, TaskError> {
    let history = History::draw(seed);
    let code = history.code(seed, cx.attempt().number);
    let path = run(cx, seed, &code.parts).await? + code.ending();
    if code.fails { Err(TaskError::fatal(path)) } else { Ok(path) }
}

#[task]
async fn errand(seed: u64, name: String) -> Result<(), TaskError> {
    note(&format!("work {seed}"), name);
    Ok(())
}

/// Runs these parts, and returns the path through them.
fn run<'a>(cx: &'a TaskCx, seed: u64, parts: &'a [Part]) -> BoxFuture<'a, Result<String, TaskError>> {
    async move {
        let mut path = String::new();
        for part in parts {
            path += &match part {
                Part::Step(name, kind) => run_step(cx, seed, name, *kind).await.map(|()| format!("{name} "))?,
                Part::Join(one, other) => {
                    let (one, other) = tokio::try_join!(run(cx, seed, one), run(cx, seed, other))?;
                    one + &other
                }
                Part::Race { name, winner, loser } => {
                    let win = async {
                        let path = run(cx, seed, winner).await?;
                        cx.step(name, |_| async { Ok(()) }).await.map(|()| format!("{path}{name} "))
                    };
                    let lose = async {
                        run(cx, seed, loser).await?;
                        cx.sleep(format!("{name} never"), DAY).await.map(|()| "the loser ".to_owned())
                    };
                    tokio::select! {
                        path = win => path?,
                        path = lose => path?,
                    }
                }
                Part::Patch { name, old, new } => {
                    run(cx, seed, if cx.patched(name).await? { new } else { old }).await?
                }
            };
        }
        Ok(path)
    }
    .boxed()
}

async fn run_step(cx: &TaskCx, seed: u64, name: &str, kind: Kind) -> Result<(), TaskError> {
    let code = async move {
        if kind == Kind::Flaky && note(&format!("tries {seed}"), name) == 1 {
            return Err(TaskError::retry("an outage"));
        }
        note(&format!("work {seed}"), name);
        Ok(())
    };
    match kind {
        Kind::Code | Kind::Flaky => cx.step(name, |_| code).await,
        Kind::Child => cx.call::<errand>(name, (seed, name.to_owned())).await,
        Kind::Sleep => cx.sleep(name, MOMENT).await,
        Kind::Timer => cx.timer(name, MOMENT).await?.result().await,
        Kind::Wait => cx.signal::<()>(name).timeout(MOMENT).await.map(drop),
    }
}

/// The changes that are not behind a patch.
const CHANGES: [Change; 7] =
    [Change::Insert, Change::Remove, Change::Replace, Change::Swap, Change::EndEarly, Change::Alter, Change::Reshape];

const SEEDS: u64 = 100;

const MOMENT: Duration = Duration::from_millis(1);
