//! Tests of steps in Rust handlers, with nodes in this process. The cases of one file share a cluster.

mod changes;
mod children;
mod code;
mod deployments;
mod events;
mod nodes;
mod order;
mod patterns;
mod replays;
mod restarts;
mod siblings;
mod waits;

use std::time::Duration;

use parking_lot::Mutex;
use tenure::prelude::*;
use tenure::testing::{Builder, TestCluster};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{StepPause, TaskDetails};

use crate::support::Turn;

/// Runs a test in its turn.
fn in_turn(test: impl AsyncFnOnce()) {
    let _turn = Turn::take();
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        tokio::time::timeout(3 * LONG, test()).await.expect("the test ends");
    });
}

/// Runs a test with one node that has one slot.
fn with_one_slot(handlers: impl FnOnce(Builder) -> Builder, test: impl AsyncFnOnce(&Client)) {
    in_turn(async move || {
        let settings = TestCluster::builder().nodes(1).slots(1).profile(CALM).task::<unwind>();
        let cluster = handlers(settings).start().await.expect("it starts");
        let client = cluster.client(0).timeout(LONG);
        test(&client).await;
    });
}

async fn until(mut is_met: impl AsyncFnMut() -> bool) {
    while !is_met().await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn until_asleep(client: &Client, task: TaskId) {
    until(async || details(client, task).await.awaited_step.is_some()).await;
}

async fn until_paused(client: &Client, task: TaskId) -> StepPause {
    until(async || details(client, task).await.pause.is_some()).await;
    let pause = details(client, task).await.pause.expect("it pauses for a minute");
    StepPause::clone(&pause)
}

async fn details(client: &Client, task: TaskId) -> TaskDetails {
    client.describe(&[task]).await.expect("the cluster answers").remove(0).expect("the task has a record")
}

/// The undo task of all tests.
#[task]
async fn unwind(case: String, step: String) -> Result<(), TaskError> {
    note(&case, format!("undo {step}"));
    Ok(())
}

/// Notes something that a handler has done in a case. Returns the number of the case's notes with this text.
fn note(case: &str, text: impl Into<String>) -> usize {
    let new = (case.to_owned(), text.into());
    let mut notes = NOTES.lock();
    notes.push(new.clone());
    notes.iter().filter(|known| **known == new).count()
}

/// Waits for a note. It can be the code of a step.
async fn until_noted(case: &str, text: &str) -> Result<(), TaskError> {
    while !notes(case).iter().any(|noted| noted == text) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

fn notes(case: &str) -> Vec<String> {
    let notes = NOTES.lock();
    notes.iter().filter(|(of, _)| of == case).map(|(_, text)| text.clone()).collect()
}

static NOTES: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// With these timers, a busy machine loses no attempt.
const CALM: Profile =
    Profile { election_timeout: Duration::from_secs(5), session: Duration::from_mins(2), ..Profile::DEV };

const LONG: Duration = Duration::from_mins(1);

/// A wait that only a client ends.
const DAY: Duration = Duration::from_hours(24);
