//! Four workflows. Without the calls of `crash_after`, they are what an application would write.

use std::time::Duration;

use tenure::prelude::*;

use crate::ledger::{crash_after, work};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Runs a step and a child side by side.
#[task]
pub async fn gather(cx: &TaskCx, item: String) -> Result<String, TaskError> {
    let mail = async {
        cx.step("mail", |step| work(step, "mails")).await?;
        crash_after(cx, "mail")
    };
    let ((), parcel) = tokio::try_join!(mail, cx.call::<pack>("pack", item))?;
    crash_after(cx, "pack")?;
    Ok(parcel)
}

/// The child of `gather`.
#[task]
pub async fn pack(cx: &TaskCx, item: String) -> Result<String, TaskError> {
    cx.step("wrap", |step| work(step, "parcels")).await?;
    crash_after(cx, "wrap")?;
    Ok(format!("box of {item}"))
}

/// Waits for the first of a signal, a child and a timer.
#[task]
pub async fn race(cx: &TaskCx, cents: u32) -> Result<String, TaskError> {
    let check = cx.call::<screen>("check", cents).start().await?;
    crash_after(cx, "check")?;
    let end = cx.timer("end", 3 * DAY).await?;
    crash_after(cx, "end")?;
    let answer = cx
        .first("answer")
        .signal("approve", |name: String| format!("approved by {name}"))
        .ended(&check, |verdict| format!("found {verdict}"))
        .ended(&end, |()| "too late".to_owned())
        .await?;
    crash_after(cx, "answer")?;
    Ok(answer)
}

/// The child of `race`. It takes a week for a large sum.
#[task]
pub async fn screen(cx: &TaskCx, cents: u32) -> Result<String, TaskError> {
    if cents > 1000 {
        cx.sleep("inquiry", 7 * DAY).await?;
    }
    Ok("harmless".to_owned())
}

/// Takes queued signals in order, each once.
#[task]
pub async fn cart(cx: &TaskCx, items: Vec<String>) -> Result<Vec<String>, TaskError> {
    let next = cx.first("next").signal("item", Some::<String>).signal("checkout", |()| None).await?;
    crash_after(cx, "next")?;
    let Some(item) = next else { return Ok(items) };
    cx.restart(&[items, vec![item]].concat()).await
}

/// Charges once in each round, until it is cancelled.
#[task]
pub async fn subscription(cx: &TaskCx, month: u32) -> Result<u32, TaskError> {
    crash_after(cx, "start")?;
    cx.step("charge", |step| work(step, "charges")).await?;
    crash_after(cx, "charge")?;
    let cancellation: Option<()> = cx.signal("month").of("cancel").timeout(30 * DAY).await?;
    crash_after(cx, "month")?;
    match cancellation {
        Some(()) => Ok(month),
        None => cx.restart(&(month + 1)).await,
    }
}
