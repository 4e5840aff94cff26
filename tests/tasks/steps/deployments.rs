//! Tests of tasks that wake up under changed code, and of waits that give their signals back (W29).

use std::time::Duration;

use tenure::prelude::*;

use super::{DAY, details, note, notes, until, until_noted, until_paused, unwind, with_one_slot};

#[test]
#[ignore = "slow"]
fn a_deployment_changes_no_decision_and_loses_no_signal() {
    with_one_slot(
        |node| {
            node.task::<listen>()
                .task::<careless>()
                .task::<tender>()
                .task::<slow_quote>()
                .task::<resumed_race>()
                .task::<tally>()
                .task::<browse>()
                .task::<basket>()
                .task::<parcel>()
                .task::<accounts>()
                .task::<three>()
        },
        async |client| {
            an_error_between_steps_pauses_after_its_retries(client).await;
            a_shortened_loop_pauses_instead_of_dropping_signals(client).await;
            a_shortened_loop_pauses_before_a_step_gets_too_few_items(client).await;
            a_patch_in_a_loop_causes_no_pause(client).await;
            the_pause_for_a_changed_map_does_not_advise_a_rerun(client).await;
            concurrent_waits_take_signals_in_their_order(client).await;
            the_loser_of_a_select_leaves_its_signal(client).await;
            a_signal_in_a_checkpoint_is_not_received_again(client).await;
            a_wait_after_a_checkpoint_does_not_count_as_added(client).await;
            a_change_at_the_end_of_the_winning_branch_pauses_the_task(client).await;
            a_loser_does_not_begin_again_while_the_winner_is_slow(client).await;
            a_checkpoint_may_give_an_open_race_an_earlier_winner(client).await;
        },
    );
}

async fn until_awaiting(client: &Client, task: TaskId, name: &str) {
    until(async || details(client, task).await.awaited_step.is_some_and(|step| step.name == name)).await;
}

fn is_deployed(case: &str) -> bool {
    notes(case).iter().any(|text| text == "deployed")
}

/// New code expects a prefix that the stored value lacks.
#[task]
async fn careless(cx: &TaskCx) -> Result<u32, TaskError> {
    let machine = cx.step("machine", |_| async { Ok("7".to_owned()) });
    let id = machine.undo::<unwind>(("careless".into(), "machine".into())).await?;
    cx.sleep("rest", DAY).await?;
    let is_new = is_deployed("careless") && !notes("careless").iter().any(|text| text == "rolled back");
    Ok(if is_new { id.strip_prefix("vm-").ok_or("no prefix")? } else { id.as_str() }.parse()?)
}

async fn an_error_between_steps_pauses_after_its_retries(client: &Client) {
    let task = client.submit::<careless>(()).retries(2).backoff(Duration::from_millis(1)).await.unwrap();
    until_awaiting(client, task.id(), "rest").await;
    note("careless", "deployed");
    client.skip_wait(task.id(), "rest").await.unwrap();
    assert!(until_paused(client, task.id()).await.why.starts_with("no prefix"));
    assert_eq!(details(client, task.id()).await.failures, 2);
    note("careless", "rolled back");
    client.resume_task(task.id(), tenure::Remedy::Retry).await.unwrap();
    assert_eq!((task.result().await, notes("careless").len()), (Ok(7), 2));
}

/// Takes fewer items after a deployment, and then ends in the way that its case names.
#[task]
async fn basket(cx: &TaskCx, case: String) -> Result<Vec<u32>, TaskError> {
    let is_new = is_deployed(&case) && !notes(&case).iter().any(|text| text == "rolled back");
    if is_new && case == "basket restarts at once" {
        return cx.restart("basket has restarted").await;
    }
    let (count, mut items) = (if is_new { 1 } else { 3 }, Vec::new());
    for number in 0..count {
        items.push(cx.signal::<u32>(format!("next {number}")).of("item").await?);
    }
    match case.as_str() {
        "basket restarts" if is_new => cx.restart("basket has restarted").await,
        "basket fails" if is_new => Err(TaskError::fatal("too few items")),
        "basket gives up" if is_new => Err(TaskError::retry("too few items")),
        _ => Ok(items),
    }
}

async fn a_shortened_loop_pauses_instead_of_dropping_signals(client: &Client) {
    for case in ["basket returns", "basket restarts", "basket restarts at once", "basket fails", "basket gives up"] {
        let task = client.submit::<basket>(case.into()).retries(0).await.unwrap();
        for item in 0..2_u32 {
            client.send_signal(task.id(), "item", &item).await.unwrap();
        }
        until_awaiting(client, task.id(), "next 2").await;
        note(case, "deployed");
        client.send_signal(task.id(), "item", &2_u32).await.unwrap();
        let why = until_paused(client, task.id()).await.why;
        let words = match case {
            "basket restarts at once" => "restarts without reaching the stored step `next 0`",
            "basket gives up" => "too few items",
            _ => "without reaching the stored step `next 1`",
        };
        assert!(why.contains(words), "{case}: {why}");
        note(case, "rolled back");
        client.resume_task(task.id(), tenure::Remedy::Retry).await.unwrap();
        assert_eq!(task.result().await.unwrap(), [0, 1, 2], "{case}");
    }
}

/// Takes five items and ships them. Its case names the change at a deployment.
#[task]
async fn parcel(cx: &TaskCx, case: String) -> Result<usize, TaskError> {
    let is_new = is_deployed(&case) && !notes(&case).iter().any(|text| text == "rolled back");
    if case == "parcel with a checkpoint" {
        cx.checkpoint(&0_u32).await?;
    }
    let mut count = 0_usize;
    while count < 5 {
        if is_new && count == 3 && (case != "parcel with a patch" || cx.patched("shorter").await?) {
            break;
        }
        cx.signal::<u32>(format!("item {count}")).of("item").await?;
        count += 1;
    }
    cx.step("ship", move |_| async move { Ok(count) }).await
}

/// Lets a parcel receive four items, and sends the last one after a deployment.
async fn deploy_before_last_item(client: &Client, case: &str) -> TaskId {
    let task = client.submit::<parcel>(case.into()).await.unwrap().id();
    for item in 0..4_u32 {
        client.send_signal(task, "item", &item).await.unwrap();
    }
    until_awaiting(client, task, "item 4").await;
    note(case, "deployed");
    client.send_signal(task, "item", &4_u32).await.unwrap();
    task
}

async fn a_shortened_loop_pauses_before_a_step_gets_too_few_items(client: &Client) {
    for case in ["parcel", "parcel with a checkpoint"] {
        let task = deploy_before_last_item(client, case).await;
        let why = until_paused(client, task).await.why;
        assert!(why.contains("the step `ship` without reaching the stored step `item 3`"), "{case}: {why}");
        note(case, "rolled back");
        client.resume_task(task, tenure::Remedy::Retry).await.unwrap();
        assert_eq!(client.task_of::<parcel>(task).result().await.unwrap(), 5, "{case}");
    }
}

async fn a_patch_in_a_loop_causes_no_pause(client: &Client) {
    let task = deploy_before_last_item(client, "parcel with a patch").await;
    assert_eq!(client.task_of::<parcel>(task).result().await.unwrap(), 5);
}

/// Gives an input to an empty map after a deployment.
#[task]
async fn accounts(cx: &TaskCx) -> Result<(), TaskError> {
    let inputs = if is_deployed("changed map") { vec!["mail"] } else { Vec::new() };
    cx.map_raw("accounts", "create account", inputs).await?;
    cx.sleep("rest", DAY).await
}

async fn the_pause_for_a_changed_map_does_not_advise_a_rerun(client: &Client) {
    let task = client.submit::<accounts>(()).await.unwrap().id();
    until_awaiting(client, task, "rest").await;
    note("changed map", "deployed");
    client.skip_wait(task, "rest").await.unwrap();
    let why = until_paused(client, task).await.why;
    assert!(why.contains("a step with another name") && !why.contains("--rerun"), "{why}");
}

#[task]
async fn three(cx: &TaskCx) -> Result<Vec<u32>, TaskError> {
    cx.signal::<()>("go").await?;
    let wait = |name: &str| cx.signal::<u32>(name).of("number").into_future();
    let (first, second, third) = tokio::join!(wait("c"), wait("b"), wait("a"));
    Ok(vec![first?, second?, third?])
}

async fn concurrent_waits_take_signals_in_their_order(client: &Client) {
    let task = client.submit::<three>(()).await.unwrap();
    for number in 0..3_u32 {
        client.send_signal(task.id(), "number", &number).await.unwrap();
    }
    client.send_signal(task.id(), "go", &()).await.unwrap();
    assert_eq!(task.result().await.unwrap(), [0, 1, 2]);
}

#[task]
async fn listen(cx: &TaskCx) -> Result<String, TaskError> {
    tokio::select! {
        biased;
        slept = cx.sleep("deadline", DAY) => slept?,
        event = cx.signal::<String>("early").of("event").into_future() => return event,
    }
    cx.signal("late").of("event").await
}

async fn the_loser_of_a_select_leaves_its_signal(client: &Client) {
    let task = client.submit::<listen>(()).await.unwrap();
    until_awaiting(client, task.id(), "deadline").await;
    client.skip_wait(task.id(), "deadline").await.unwrap();
    client.send_signal(task.id(), "event", "one").await.unwrap();
    assert_eq!(task.result().await.unwrap(), "one");
}

/// Fails once, between its first checkpoint and its next wait.
#[task]
async fn tally(cx: &TaskCx) -> Result<Vec<String>, TaskError> {
    if let Some(first) = cx.resume::<String>().await? {
        return Ok(vec![first, cx.signal::<String>("second").of("event").await?]);
    }
    let first = cx.signal::<String>("first").of("event").await?;
    cx.checkpoint(&first).await?;
    Err(TaskError::retry("an outage"))
}

async fn a_signal_in_a_checkpoint_is_not_received_again(client: &Client) {
    let task = client.submit::<tally>(()).await.unwrap();
    for event in ["one", "two"] {
        client.send_signal(task.id(), "event", event).await.unwrap();
    }
    assert_eq!(task.result().await.unwrap(), ["one", "two"]);
}

/// Fails once after its deadline has passed, and then races that against a wait which no attempt has begun.
#[task]
async fn browse(cx: &TaskCx) -> Result<String, TaskError> {
    if cx.resume::<u32>().await?.is_none() {
        cx.sleep("first page", Duration::ZERO).await?;
        cx.sleep("deadline", Duration::ZERO).await?;
        cx.checkpoint(&1_u32).await?;
        return Err(TaskError::retry("an outage"));
    }
    let winner = tokio::select! {
        biased;
        slept = cx.sleep("second page", DAY) => slept.map(|()| "page")?,
        slept = cx.sleep("deadline", DAY) => slept.map(|()| "deadline")?,
    };
    Ok(winner.into())
}

async fn a_wait_after_a_checkpoint_does_not_count_as_added(client: &Client) {
    let task = client.submit::<browse>(()).await.unwrap();
    assert_eq!(task.result().await.unwrap(), "deadline");
}

/// Races a quote against a deadline, with the same step after either winner. New code adds a step or a wait at the
/// end of the quote's branch.
#[task]
async fn tender(cx: &TaskCx, case: String) -> Result<String, TaskError> {
    if case.contains("checkpoint") && cx.resume::<u32>().await?.is_none() {
        cx.checkpoint(&1_u32).await?;
    }
    let quote = async {
        cx.sleep("quote", DAY).await?;
        if is_deployed(&case) && case.contains("step") {
            cx.step("audit", |_| async { Ok(note(&case, "audit")) }).await?;
        } else if is_deployed(&case) {
            cx.sleep("audit", DAY).await?;
        }
        Ok::<(), TaskError>(())
    };
    let winner = tokio::select! {
        biased;
        quoted = quote => quoted.map(|()| "quote")?,
        slept = cx.sleep("deadline", DAY) => slept.map(|()| "deadline")?,
    };
    cx.sleep("rest", DAY).await?;
    Ok(winner.into())
}

async fn a_change_at_the_end_of_the_winning_branch_pauses_the_task(client: &Client) {
    for case in ["last step", "last wait", "last step after a checkpoint", "last wait after a checkpoint"] {
        let task = client.submit::<tender>(case.into()).await.unwrap();
        until_awaiting(client, task.id(), "quote").await;
        client.skip_wait(task.id(), "quote").await.unwrap();
        until_awaiting(client, task.id(), "rest").await;
        client.skip_wait(task.id(), "deadline").await.unwrap();
        note(case, "deployed");
        client.skip_wait(task.id(), "rest").await.unwrap();
        let why = until_paused(client, task.id()).await.why;
        assert!(why.contains("begins the step `audit` without reaching the stored step `rest`"), "{case}: {why}");
        assert_eq!(notes(case), ["deployed"]);
    }
}

/// Works outside of steps in front of the winner: at first until the code of the loser has begun, and later for a
/// while.
#[task]
async fn slow_quote(cx: &TaskCx, case: String) -> Result<String, TaskError> {
    let quote = async {
        until_noted(&case, "rival").await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
        cx.step("quote", |_| async { Ok(7_u32) }).await
    };
    let rival = cx.step("rival", |_| async {
        note(&case, "rival");
        until_noted(&case, "never").await
    });
    let winner = tokio::select! {
        biased;
        quoted = quote => quoted.map(|_| "quote")?,
        ended = rival => ended.map(|()| "rival")?,
    };
    cx.sleep("rest", DAY).await?;
    Ok(winner.into())
}

async fn a_loser_does_not_begin_again_while_the_winner_is_slow(client: &Client) {
    let task = client.submit::<slow_quote>("slow winner".into()).await.unwrap();
    until_awaiting(client, task.id(), "rest").await;
    client.skip_wait(task.id(), "rest").await.unwrap();
    assert_eq!((task.result().await.unwrap(), notes("slow winner").len()), ("quote".into(), 1));
}

/// Races a timer against two steps, of which a checkpoint skips the second. Another race follows the end of the timer.
#[task]
async fn resumed_race(cx: &TaskCx, case: String) -> Result<String, TaskError> {
    let is_resumed = cx.resume::<u32>().await?.is_some();
    let limit = cx.timer("limit", DAY).await?;
    let work = async {
        cx.step("prepare", |_| async { Ok(()) }).await?;
        if !is_resumed {
            cx.step("page", |_| async { Ok(()) }).await?;
        }
        Ok::<(), TaskError>(())
    };
    let winner = tokio::select! {
        biased;
        worked = work => worked.map(|()| "work")?,
        slept = limit.result() => slept.map(|()| "limit")?,
    };
    cx.checkpoint(&1_u32).await?;
    cx.step("record", |_| async {
        note(&case, "recording");
        until_noted(&case, "elapsed").await
    })
    .await?;
    tokio::select! {
        biased;
        quoted = cx.step("quote", |_| async { Ok(()) }) => quoted?,
        slept = cx.sleep("deadline", DAY) => slept?,
    }
    cx.sleep("rest", DAY).await?;
    Ok(winner.into())
}

async fn a_checkpoint_may_give_an_open_race_an_earlier_winner(client: &Client) {
    let case = "resumed race";
    let task = client.submit::<resumed_race>(case.into()).await.unwrap();
    until_noted(case, "recording").await.unwrap();
    client.skip_wait(task.id(), "limit").await.unwrap();
    note(case, "elapsed");
    until_awaiting(client, task.id(), "rest").await;
    client.skip_wait(task.id(), "rest").await.unwrap();
    assert_eq!(task.result().await.unwrap(), "work");
}
