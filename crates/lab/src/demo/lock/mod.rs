//! `tenure demo lock-is-not-enough`: one task, two workers, and a comparison of the ways to guard the effect of the
//! task.
//!
//! A worker gets a task, takes a lock, does the work and releases the lock. Before it can report, it is frozen. The
//! cluster must assume that the worker is dead, and gives the task to another worker, which also takes the lock. The
//! steps of the two workers never overlap, so no lock and no fencing token can prevent the second effect. A record that
//! is stored together with the effect can.
//!
//! The *effect* is the side effect of the task, which should happen once. The demo plays one *story*, a run of the
//! task, for each of the `WAYS` to guard the effect. `StoryCluster` submits the task and freezes its worker.
//!
//! # Invariants
//!
//! * Effects are counted where they happen: as lines of a file outside the cluster, or as a counter in it.
//! * The frozen worker is never the master, so that the demo shows only the death of a worker.
//! * The exit code is 0 only if the numbers of effects are as expected.

mod journal;
mod story_cluster;

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use story_cluster::StoryCluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::text::counted;
use tenure_api::types::millis;
use tenure_cli::shell::output::{Output, Paint};
use tenure_harness::Processes;

/// One way to guard the effect of a task.
struct Way {
    name: &'static str,
    title: &'static str,
    /// The shell command of the effect. `$SINK` is a file, and `$TENURE_FENCE` is the fencing token of the lock.
    effect: &'static str,
    /// The conclusion that the demo draws from this story.
    lesson: &'static str,
}

const WAYS: [Way; 4] = [
    Way {
        name: "lock",
        title: "a lock",
        effect: r#"echo $TENURE_ONCE_KEY >> "$SINK""#,
        lesson: "The lock kept the workers apart, but it does not record that the work was already done.",
    },
    Way {
        name: "lock-and-fence",
        title: "a lock and a fencing token",
        effect: r#"tenure fence check "$SINK" && echo $TENURE_ONCE_KEY >> "$SINK""#,
        lesson: "A fencing token stops a replaced lock holder. Here, each worker wrote while it held the lock.",
    },
    Way {
        name: "once-key",
        title: "a lock, a fencing token, and an idempotency key in the file",
        effect: r#"tenure fence check "$SINK" && { grep -sqx $TENURE_ONCE_KEY "$SINK" || echo $TENURE_ONCE_KEY >> "$SINK"; }"#,
        lesson: "The file stores the idempotency key with the data. The second worker finds it and writes nothing.",
    },
    Way {
        name: "effects",
        title: "cx.effects(), which stores it with the result",
        effect: r#"echo '{"add":"lock-is-not-enough"}' >> "$TENURE_EFFECTS""#,
        lesson: "The cluster stores the effect and the result atomically, so it refuses a late result and its effect.",
    },
];

/// The outcome of one story, which is the run of one task with one way to guard its effect.
struct Story {
    /// Number of effects, counted where they happen.
    effects: usize,
    /// The workers that got the task, in order, with the fencing token of each attempt.
    attempts: Vec<(String, u64)>,
    /// The fencing tokens under which the lock was granted, in order.
    locks: Vec<u64>,
}

/// Runs all stories and prints their outcomes. Returns true if these are as expected. `is_shown` enables the lines that
/// narrate each story, and `ready` is the time that the cluster took to start.
pub(super) async fn play(
    processes: &mut Processes,
    output: &Output,
    is_shown: bool,
    ready: Duration,
) -> Result<bool, Diagnostic> {
    let begin = Instant::now();
    let mut cluster = StoryCluster::new(processes, output, is_shown);
    let mut stories = Vec::new();
    // In each of these stories, the first worker is frozen before it reports its result.
    for way in &WAYS {
        stories.push(cluster.delayed(way).await?);
    }
    // For comparison, the last way runs once more, with a worker that is frozen only after its report.
    let reported = cluster.reported(&WAYS[3]).await?;
    let effects: Vec<usize> = stories.iter().map(|story| story.effects).collect();
    let has_reported_task_run_once = reported.effects == 1 && reported.attempts.len() == 1;
    let pass = effects == EXPECTED && has_reported_task_run_once;
    if output.is_json() {
        let runs: Vec<Value> = stories.iter().zip(&WAYS).map(|(story, way)| story.to_json(way)).collect();
        output.json(json!({
            "pass": pass,
            "effects": effects,
            "runs": runs,
            "reported": reported.to_json(&WAYS[3]),
            "ready_ms": millis(ready),
            "elapsed_ms": millis(begin.elapsed()),
        }));
    } else {
        summarize(output, &stories, &reported);
    }
    Ok(pass)
}

fn summarize(output: &Output, stories: &[Story], reported: &Story) {
    output.line("");
    output.line("Summary: the first worker did the work, but was frozen before it reported the result");
    let rows = stories.iter().zip(&WAYS).zip(EXPECTED).map(|((story, way), expected)| (way.title, story, expected));
    for (title, story, expected) in rows.chain([("the last one, frozen after the report", reported, 1)]) {
        let is_right = story.effects == expected;
        let (paint, symbol) = if is_right { (Paint::Good, "✓") } else { (Paint::Bad, "✕") };
        let (effects, attempts) = (counted(story.effects, "effect"), counted(story.attempts.len(), "attempt"));
        let should = if is_right { String::new() } else { format!(", and should be {expected}") };
        let mark = output.paint(paint, output.symbol(symbol));
        output.line(format!("  {mark} {title:<52} {attempts:<11} {effects}{should}"));
    }
}

impl Story {
    fn to_json(&self, way: &Way) -> Value {
        let attempts: Vec<Value> =
            self.attempts.iter().map(|(worker, fence)| json!({ "worker": worker, "fence": fence })).collect();
        json!({ "guard": way.name, "effects": self.effects, "attempts": attempts, "lock_fences": self.locks })
    }
}

fn failed(why: impl Into<String>) -> Diagnostic {
    Diagnostic::new(Code::TaskFailed, why)
}

/// The expected number of effects for each way, in the same order.
const EXPECTED: [usize; 4] = [2, 2, 1, 1];
