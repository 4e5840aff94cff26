//! Tests of the children of steps.

use tenure::prelude::*;

use super::{DAY, details, note, notes, until, until_asleep, unwind, with_one_slot};

#[test]
fn a_tree_of_tasks_needs_only_one_slot() {
    with_one_slot(
        |node| {
            node.task::<square>()
                .task::<squares>()
                .task::<nested>()
                .task::<tree>()
                .task::<interrupted>()
                .task::<keyed>()
        },
        async |client| {
            a_parent_gets_each_outcome_in_order(client).await;
            an_interrupted_upload_goes_on(client).await;
            a_child_has_a_key_of_its_place(client).await;
            a_cancelled_tree_is_undone_from_its_leaf(client).await;
        },
    );
}

#[test]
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
#[task]
async fn interrupted(cx: &TaskCx, count: usize) -> Result<Vec<u8>, TaskError> {
    let inputs: Vec<String> = (0..count).map(|number| format!("{}{}", number + 4, " ".repeat(150_000))).collect();
    let children = cx.map_raw("all", "square", inputs).options(move |child| {
        assert_ne!(note("upload", "child"), count, "the upload is interrupted");
        child
    });
    let outcomes = children.await?;
    Ok(outcomes.into_iter().flatten().flatten().collect())
}

async fn an_interrupted_upload_goes_on(client: &Client) {
    let task = client.submit::<interrupted>(5).await.unwrap();
    assert_eq!(task.result().await.unwrap(), b"1625364964");
    assert_eq!(notes("upload").len(), 10, "two attempts have named the children");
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
