//! Workflows that gather, race, take queued signals and restart. Their worker is a process of its own, which dies of
//! SIGKILL in the code of each step and after each step. All results are right, and no stored step runs again.
//!
//! ```text
//! cargo run --example workflows
//! ```

mod ledger;
mod patterns;

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use patterns::{cart, gather, pack, race, screen, subscription};
use tenure::prelude::*;
use tokio::process::Command;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome {
    if let Some(address) = std::env::args().nth(1) {
        return be_a_worker(address).await;
    }
    let folder = tempfile::tempdir()?;
    let node = Node::builder("workflows").ephemeral().start().await?;
    node.ready().await;
    let client = node.client();

    tokio::select! {
        outcome = run_patterns(&client) => outcome?,
        outcome = replace_workers(node.address().to_string(), folder.path()) => outcome?,
    }
    for (counter, expected) in [("mails", 1), ("parcels", 1), ("charges", 2)] {
        assert_eq!(client.counter(counter).get().await?, expected, "{counter}");
    }
    assert_eq!(ledger::check(folder.path())?, 4, "each of those has one idempotency key");

    node.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

async fn run_patterns(client: &Client) -> Outcome {
    let order = client.submit::<gather>("tea".to_owned()).key("gather").await?;
    assert_eq!(order.result().await?, "box of tea");

    let small = client.submit::<race>(5).key("small").await?;
    assert_eq!(small.result().await?, "found harmless");
    let large = client.submit::<race>(2000).key("large").await?;
    reach(client, large.id(), "answer").await?;
    client.signal(large.id(), "approve", "Ada").await?;
    assert_eq!(large.result().await?, "approved by Ada");

    let basket = client.submit::<cart>(Vec::new()).key("cart").await?;
    for item in ["tea", "cups"] {
        client.send_signal(basket.id(), "item", &item).await?;
    }
    client.send_signal(basket.id(), "checkout", &()).await?;
    assert_eq!(basket.result().await?, ["tea", "cups"]);

    let plan = client.submit::<subscription>(1).key("subscription").await?;
    reach(client, plan.id(), "month").await?;
    client.skip_wait(plan.id(), "month").await?;
    // This signal is too late for the first round, and outlasts the restart.
    client.send_signal(plan.id(), "cancel", &()).await?;
    assert_eq!(plan.result().await?, 2);
    Ok(())
}

/// Waits until the task has reached this step.
async fn reach(client: &Client, task: TaskId, name: &str) -> Outcome {
    let reached = async {
        while !client.steps(task).await?.iter().any(|step| step.name == name) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Outcome::Ok(())
    };
    tokio::time::timeout(Duration::from_secs(60), reached).await?
}

/// Starts a worker, and another one whenever it was killed. Returns only with an error.
async fn replace_workers(address: String, folder: &Path) -> Outcome {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(address).current_dir(folder).env("TMPDIR", folder).stdin(Stdio::piped()).kill_on_drop(true);
    loop {
        let mut worker = command.spawn()?;
        let _open_input = worker.stdin.take();
        let status = worker.wait().await?;
        if status.signal() != Some(nix::libc::SIGKILL) {
            return Err(format!("the worker has ended with {status}").into());
        }
    }
}

/// Runs tasks until the input closes, so that no worker outlives the example.
async fn be_a_worker(address: String) -> Outcome {
    let worker = Node::builder("workflows").ephemeral().join([address]).never_vote().slots(2);
    let worker = worker.task::<gather>().task::<pack>().task::<race>().task::<screen>();
    let _node = worker.task::<cart>().task::<subscription>().start().await?;
    tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await??;
    Ok(())
}
