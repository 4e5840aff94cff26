//! Tests of the children of steps.

use std::collections::{HashMap, HashSet};

use tenure::Remedy;
use tenure::builtin::exec::{Cut, Report};
use tenure::prelude::*;

use super::{CALM, DAY, LONG, details, in_turn, note, notes, until, until_asleep, until_paused, unwind, with_one_slot};

#[test]
#[ignore = "slow"]
fn a_tree_of_tasks_needs_only_one_slot() {
    with_one_slot(
        |node| {
            node.task::<square>()
                .task::<squares>()
                .task::<nested>()
                .task::<tree>()
                .task::<interrupted>()
                .task::<keyed>()
                .task::<weigh>()
                .task::<weigh_all>()
                .task::<bill>()
                .task::<bill_all>()
                .task::<drifting>()
        },
        async |client| {
            a_parent_gets_each_outcome_in_order(client).await;
            an_interrupted_upload_goes_on(client).await;
            inputs_may_come_in_any_order(client).await;
            other_inputs_pause_a_map_and_no_call(client).await;
            a_child_has_a_key_of_its_place(client).await;
            hashed_inputs_keep_their_keys_in_a_replay(client).await;
            a_cancelled_tree_is_undone_from_its_leaf(client).await;
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_child_that_cannot_read_its_input_pauses() {
    with_one_slot(
        |node| node.task::<square>().task::<outdated>(),
        async |client| {
            let parent = client.submit::<outdated>("[4, 2]".to_owned()).await.unwrap().id();
            until_asleep(client, parent).await;
            let child = TaskId(parent.0 + 1);
            until(async || details(client, child).await.pause.is_some()).await;
            assert!(details(client, parent).await.awaited_step.is_some());
        },
    );
}

#[task]
async fn outdated(cx: &TaskCx, input: String) -> Result<(), TaskError> {
    cx.call_raw("child", "square", input).await?;
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_undo_task_of_a_step_that_cannot_read_its_input_pauses() {
    with_one_slot(
        |node| node.task::<square>().task::<outdated_undo>(),
        async |client| {
            let task = client.submit::<outdated_undo>("[4, 2]".to_owned()).await.unwrap().id();
            until(async || details(client, task).await.is_closing).await;
            let undo = TaskId(task.0 + 1);
            until(async || details(client, undo).await.pause.is_some()).await;
            assert!(details(client, task).await.is_closing);
        },
    );
}

#[task]
async fn outdated_undo(cx: &TaskCx, input: String) -> Result<(), TaskError> {
    cx.step("charge", |_| async { Ok(()) }).undo_with(cx.client().submit_raw("square", input)).await?;
    Err(TaskError::fatal("declined"))
}

/// Fails for 3. Only the option of its parent prevents a retry.
#[task]
async fn square(number: u64) -> Result<u64, TaskError> {
    if number == 3 {
        note("square", "three");
        return Err(TaskError::retry("not three"));
    }
    Ok(number * number)
}

#[task]
async fn squares(cx: &TaskCx, count: u64) -> Result<Vec<Option<u64>>, TaskError> {
    let outcomes = cx.map::<square>("all", 0..count).options(|child| child.retries(0)).await?;
    Ok(outcomes.into_iter().map(Result::ok).collect())
}

/// Returns the result of one child, and the error of another.
#[task]
async fn nested(cx: &TaskCx, count: u64) -> Result<(Vec<Option<u64>>, String), TaskError> {
    assert!(cx.map::<square>("none", []).await?.is_empty());
    assert_eq!(cx.call_raw("raw", "square", "4").await?, "16");
    let all = cx.call::<squares>("inner", count).await?;
    let error = cx.call::<square>("three", 3).options(|child| child.retries(0)).await.expect_err("it fails");
    assert!(!error.is_retryable());
    Ok((all, error.message().to_owned()))
}

async fn a_parent_gets_each_outcome_in_order(client: &Client) {
    // The upload of so many children has two parts.
    let count = 520_u64;
    let task = client.submit::<nested>(count).retries(0).await.unwrap();
    let (all, error) = task.result().await.unwrap();
    assert_eq!(all, Vec::from_iter((0..count).map(|number| (number != 3).then_some(number * number))));
    assert!(error.ends_with("failed: not three"), "{error}");
    assert_eq!(notes("square").len(), 2);

    let inner = client.steps(task.id()).await.unwrap().remove(2).children.expect("the third step has children");
    assert_eq!(client.job(inner.name).status().await.unwrap().owner, Some(task.id()));
}

/// Returns the key of a step of its descendant so many levels below.
#[task]
async fn keyed(cx: &TaskCx, levels: u8) -> Result<String, TaskError> {
    if levels == 0 {
        assert_eq!(cx.once_key_of("charge"), format!("{}/charge", cx.once_key()));
        return Ok(cx.once_key_of("charge"));
    }
    cx.call::<keyed>("next", levels - 1).await
}

async fn a_child_has_a_key_of_its_place(client: &Client) {
    let task = client.submit::<keyed>(2_u8).key("order").await.unwrap();
    let key = task.result().await.unwrap();
    assert_eq!(key.strip_suffix("-0/charge").map(str::len), Some(32), "{key}");
}

/// Its first attempt panics at the last child. Such large inputs fill a part in pairs, so two parts are stored by then.
/// Later attempts give the inputs in reverse.
#[task]
async fn interrupted(cx: &TaskCx, count: usize) -> Result<Vec<u8>, TaskError> {
    let mut inputs: Vec<String> = (0..count).map(|number| format!("{}{}", number + 4, " ".repeat(150_000))).collect();
    if note("interrupted", "attempt") > 1 {
        inputs.reverse();
    }
    let children = cx.map_raw("all", "square", inputs).options(move |child| {
        assert_ne!(note("upload", "child"), count, "the upload is interrupted");
        child
    });
    let outcomes = children.await?;
    Ok(outcomes.into_iter().flatten().flatten().collect())
}

async fn an_interrupted_upload_goes_on(client: &Client) {
    let task = client.submit::<interrupted>(5).await.unwrap();
    until_paused(client, task.id()).await;
    client.resume_task(task.id(), Remedy::Retry).await.unwrap();
    assert_eq!(task.result().await.unwrap(), b"6449362516");
}

#[task]
async fn weigh(parcel: HashSet<u64>) -> Result<u64, TaskError> {
    Ok(parcel.iter().sum())
}

/// Each attempt has another order in the map, and in each set.
#[task]
async fn weigh_all(cx: &TaskCx, parcels: HashMap<u64, HashSet<u64>>) -> Result<HashMap<u64, u64>, TaskError> {
    let (names, parcels): (Vec<_>, Vec<_>) = parcels.into_iter().unzip();
    let weights = cx.map::<weigh>("all", parcels).await?;
    Ok(names.into_iter().zip(weights.into_iter().flatten()).collect())
}

async fn inputs_may_come_in_any_order(client: &Client) {
    // Some are equal, and some are too long for a summary.
    let items = |name: u64| 0..name / 2 * 40;
    let parcels: HashMap<u64, HashSet<u64>> = (0..10).map(|name| (name, items(name).collect())).collect();
    let weights: HashMap<u64, u64> = (0..10).map(|name| (name, items(name).sum())).collect();
    let task = client.submit::<weigh_all>(parcels).await.unwrap();
    assert_eq!(task.result().await.unwrap(), weights);
}

/// Fails unless it has seen its key before.
#[task]
async fn bill(cx: &TaskCx, cart: HashSet<u64>) -> Result<u64, TaskError> {
    if note("bill", cx.once_key()) == 1 { Err(TaskError::fatal("a new key")) } else { Ok(cart.iter().sum()) }
}

#[task]
async fn bill_all(cx: &TaskCx, is_raw: bool) -> Result<(), TaskError> {
    let carts: HashMap<u64, HashSet<u64>> = (5..15).map(|size| (size, (0..size).collect())).collect();
    if is_raw {
        let children = cx.map_raw("all", "bill", carts.keys().map(|size| format!("[{size}]")));
        for (outcome, size) in children.await?.into_iter().zip(carts.keys()) {
            assert_eq!(outcome?, size.to_string());
        }
    } else {
        let children = cx.map::<bill>("all", carts.values().cloned());
        for (outcome, cart) in children.await?.into_iter().zip(carts.values()) {
            assert_eq!(outcome?, cart.iter().sum::<u64>());
        }
    }
    Ok(())
}

async fn hashed_inputs_keep_their_keys_in_a_replay(client: &Client) {
    for is_raw in [false, true] {
        let task = client.submit::<bill_all>(is_raw).retries(0).await.unwrap();
        task.result().await.expect_err("each key is new");
        let replay = client.replay_tasks(&[task.id()]).await.unwrap()[0].task;
        client.task(replay).result().await.unwrap();
    }
}

/// Each attempt gives another input, or another number of inputs.
#[task]
async fn drifting(cx: &TaskCx, way: String) -> Result<(), TaskError> {
    let number = note("drifting", way.as_str()) as u64 + 3;
    assert_eq!(cx.call::<square>("one", number).await?, 16);
    let first = if way == "input" { number } else { 4 };
    cx.map::<square>("all", first..=number).await?;
    Ok(())
}

async fn other_inputs_pause_a_map_and_no_call(client: &Client) {
    for (way, cause) in [("input", "`square` with the input 5"), ("number", "2 children, and the code now gives 3")] {
        let task = client.submit::<drifting>(way.to_owned()).await.unwrap().id();
        until(async || details(client, task).await.pause.is_some()).await;
        let pause = details(client, task).await.pause.unwrap();
        assert!(pause.step == "all" && pause.why.contains(cause), "{pause:?}");
    }
}

#[test]
fn a_parent_gets_the_whole_output_of_commands() {
    in_turn(async || {
        let node = Node::builder("steps").ephemeral().profile(CALM).allow_exec().task::<count_lines>();
        let node = node.start().await.expect("it starts");
        // The first output exceeds the limit of every result, and the last outputs exceed the limit for a late child.
        let counts = [vec![200_000_usize], vec![1_000; 17]].concat();
        let task = node.client().timeout(LONG).submit::<count_lines>(counts.clone()).retries(0).await.unwrap();
        assert_eq!(task.result().await.unwrap(), counts);
    });
}

#[task]
async fn count_lines(cx: &TaskCx, counts: Vec<usize>) -> Result<Vec<usize>, TaskError> {
    let orders: Vec<String> = counts.iter().map(|count| format!(r#"{{"command": ["seq", "{count}"]}}"#)).collect();
    let mut lines = Vec::new();
    for outcome in cx.map_raw("all", "exec", orders).await? {
        let result = outcome?;
        assert_eq!(Cut::parse(&result), None);
        lines.push(String::from_utf8_lossy(&Report::parse(&result).expect("a report").stdout).lines().count());
    }
    Ok(lines)
}

/// Has two steps with undo tasks, and then a child. The one at level 2 sleeps instead.
#[task]
async fn tree(cx: &TaskCx, level: u32) -> Result<(), TaskError> {
    let undone = |step: &str| ("tree".to_owned(), format!("{level}{step}"));
    cx.step("a", |_| async { Ok(()) }).undo::<unwind>(undone("a")).await?;
    cx.step("b", |_| async { Ok(()) }).undo_with(cx.client().submit::<unwind>(undone("b")).retries(9)).await?;
    if level == 2 {
        note("leaf", "reached");
        return cx.sleep("rest", DAY).await;
    }
    cx.call::<tree>("c", level + 1).undo::<unwind>(undone("c")).await
}

async fn a_cancelled_tree_is_undone_from_its_leaf(client: &Client) {
    let root = client.submit::<tree>(0).await.unwrap();
    until(async || !notes("leaf").is_empty()).await;
    root.cancel("enough").await.unwrap();
    until(async || !details(client, root.id()).await.is_closing).await;
    assert_eq!(notes("tree"), ["2b", "2a", "1c", "1b", "1a", "0c", "0b", "0a"].map(|step| format!("undo {step}")));
}
