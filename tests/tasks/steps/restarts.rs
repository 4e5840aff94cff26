//! A property test: a random handler has the same result and the same effects, whether it runs straight through or starts
//! again in a new process after each step.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::process::Command;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tenure::prelude::*;

use super::{DAY, LONG, details, until};
use crate::support::{Turn, number_from};

#[test]
#[ignore = "slow"]
fn random_handlers_do_the_same_with_a_new_process_after_each_step() {
    let (_turn, folder) = (Turn::take(), tempfile::tempdir().expect("there is room"));
    for round in 0..=STEPS {
        let ran = Command::new(std::env::current_exe().expect("a test knows its program"))
            .args(["--exact", "tasks::steps::restarts::a_process_that_runs_one_step_of_each_handler", "--nocapture"])
            .env(DATA, folder.path().join("data"))
            .env(ROUND, round.to_string())
            .output()
            .expect("this program starts again");
        assert!(ran.status.success(), "round {round}: {}", String::from_utf8_lossy(&ran.stderr));
    }
    assert!(folder.path().join("data").exists(), "the processes have found their test");
}

#[test]
fn a_process_that_runs_one_step_of_each_handler() {
    let Ok(data) = std::env::var(DATA) else { return };
    let (round, first) = (number_from(ROUND, 0), number_from("TENURE_SEED", 1));
    let application = async {
        let node = Node::builder("steps").data_dir(data).slots(8).task::<random>().task::<price>();
        let node = node.start().await.unwrap();
        node.ready().await;
        let client = node.client().timeout(LONG);
        futures_util::future::join_all((0..HANDLERS).map(|index| advance(&client, first.wrapping_add(index), round)))
            .await;
        node.shutdown(Duration::ZERO).await;
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(LONG, application).await.expect("the round ends") });
}

/// Lets a handler run to its next stop. After the last one, compares it with a run without stops.
async fn advance(client: &Client, seed: u64, round: u64) {
    let submit = |stops: bool| client.submit::<random>((seed, stops)).key(format!("{seed}-{stops}"));
    let task = submit(true).await.unwrap();
    if round > 0 {
        client.skip_wait(task.id(), &format!("stop {}", round - 1)).await.unwrap();
    }
    if round < STEPS {
        return until(async || {
            let has_arrived =
                client.steps(task.id()).await.unwrap().iter().any(|it| it.name == format!("stop {round}"));
            let details = details(client, task.id()).await;
            assert!(!details.stage.is_final() && details.pause.is_none(), "TENURE_SEED={seed}: {details:?}");
            has_arrived && details.awaited_step.is_some()
        })
        .await;
    }
    let straight = submit(false).await.unwrap().result().await.unwrap();
    assert_eq!(task.result().await.unwrap(), straight, "TENURE_SEED={seed}");
    for stops in [false, true] {
        assert_eq!(client.counter(format!("{seed}-{stops}")).get().await, Ok(straight.1), "TENURE_SEED={seed}");
    }
}

/// Runs the steps that follow from the seed. Returns what it has seen, and the sum that its effects should have.
#[task]
async fn random(cx: &TaskCx, seed: u64, stops: bool) -> Result<(Vec<String>, i64), TaskError> {
    let (mut dice, mut seen, mut sum) = (SmallRng::seed_from_u64(seed), Vec::<String>::new(), 0);
    for number in 0..STEPS {
        // Each branch depends on the earlier outcomes.
        let choice = (dice.random_range(0..CHOICES) + seen.concat().len()) % CHOICES;
        let (outcome, added) = run_step(cx, format!("step {number}"), choice, dice.random_range(1..1_000)).await?;
        seen.push(outcome);
        sum += added;
        if stops {
            cx.sleep(format!("stop {number}"), DAY).await?;
        }
    }
    Ok((seen, sum))
}

/// Returns the outcome of one step, and the amount that it should add to the counter of its task.
async fn run_step(cx: &TaskCx, name: String, choice: usize, amount: i64) -> Result<(String, i64), TaskError> {
    let effects = cx.effects();
    let add = || effects.add(cx.once_key(), amount).map(drop).map_err(TaskError::from);
    Ok(match choice {
        0 => {
            let value = cx.step(name, |step| async {
                step.effects().add(cx.once_key(), amount)?;
                Ok((amount as f64 / 7.0, Some(None::<u8>), BTreeSet::from([amount, 500])))
            });
            (format!("{:?}", value.await), amount)
        }
        1 => (format!("{:?}", cx.step(name, |_| async { add() }).await), amount),
        2 => {
            let clone = cx.clone();
            let in_thread = move || clone.effects().add(clone.once_key(), amount).is_ok();
            let value = cx.step(name, |_| async { Ok(tokio::task::spawn_blocking(in_thread).await?) });
            (format!("{:?}", value.await), amount)
        }
        3 => {
            let slow = cx.step(name, |_| async {
                tokio::task::yield_now().await;
                Ok(())
            });
            (format!("{:?}", futures_util::future::join(slow.into_future(), async { add() }).await), amount)
        }
        4 => {
            let error = TaskError::fatal("nö".repeat(2 * amount as usize)).with_output("half");
            (format!("{:?}", cx.step(name, |_| async { add().and(Err::<(), _>(error)) }).await), 0)
        }
        5 => (format!("{:?}", cx.sleep(name, MOMENT).await), 0),
        6 => (format!("{:?}", cx.signal::<i64>(name).timeout(MOMENT).await), 0),
        7 => {
            // After the first attempt, this repeats the signal, which changes nothing.
            cx.client().signal(cx.task(), &name, &amount).await?;
            (format!("{:?}", cx.signal::<i64>(name).await), 0)
        }
        8 => (format!("{:?}", cx.call::<price>(name, amount).await.ok()), 0),
        _ => {
            let cart: HashMap<i64, i64> = (0..4).map(|line| (line, amount + line)).collect();
            let prices = cx.map::<price>(name, Vec::from_iter(cart.values().copied())).await?;
            (format!("{:?}", BTreeMap::from_iter(cart.keys().zip(prices.into_iter().map(Result::ok)))), 0)
        }
    })
}

#[task]
async fn price(item: i64) -> Result<i64, TaskError> {
    if item % 3 == 0 { Err(TaskError::fatal("sold out")) } else { Ok(100 * item) }
}

const HANDLERS: u64 = 20;
const STEPS: u64 = 4;
const CHOICES: usize = 10;
const MOMENT: Duration = Duration::from_millis(1);

/// The variables with the data directory of the application, and the number of its earlier processes.
const DATA: &str = "RESTARTS_DATA";
const ROUND: &str = "RESTARTS_ROUND";
