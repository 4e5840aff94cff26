//! Checks of the stored data: the quota, the backlog, and the mailboxes of actors.

use api::text::counted;
use api::types::ProblemCode;
use protocol::state::ActorKindView;
use protocol::version::Version;
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

use super::report::{Report, critical_if, warning};

/// The thresholds are those of the rules for Prometheus in `packaging/monitoring`.
pub(super) async fn room(client: &Client, report: &Report) -> Result<(), Error> {
    let room = client.quota().await?;
    let percent = |taken: u64, limit: u64| taken.saturating_mul(100) / limit.max(1);
    if let used @ 90.. = percent(room.taken, room.quota.0) {
        let message = format!("the data takes {used} % of the quota of {} MiB", room.quota.0 >> 20);
        let hint = "delete keys or tasks, or raise it with `tenure quota SIZE`; a full cluster refuses new data";
        report.add(critical_if(used >= 99, warning(ProblemCode::Quota, "", message, hint)));
    }
    if let used @ 80.. = percent(room.backlog, room.backlog_limit) {
        let message = format!("the backlog of tasks takes {used} % of its limit of {} MiB", room.backlog_limit >> 20);
        let hint =
            "add workers, remove waiting tasks with `tenure task purge`, or raise the quota with `tenure quota SIZE`";
        report.add(critical_if(used >= 99, warning(ProblemCode::Backlog, "", message, hint)));
    }
    Ok(())
}

pub(super) async fn actors(client: &Client, report: &Report) -> Result<(), Error> {
    if !client.speaks(Version::V6).await? {
        return Ok(());
    }
    let mut page = client.actor_kinds("", u32::MAX).await?;
    while let Some(last) = page.last() {
        page.iter().for_each(|kind| mailboxes(kind, report));
        page = client.actor_kinds(&last.name, u32::MAX).await?;
    }
    Ok(())
}

fn mailboxes(ActorKindView { name, hosts, counts, .. }: &ActorKindView, report: &Report) {
    let kind = name.escape_debug();
    if *hosts == 0 && counts.waiting > 0 {
        let message =
            format!("no node hosts the actors `{kind}`, which have {}", counted(counts.waiting, "waiting message"));
        let hint = "start a node of the application that has this kind of actor";
        report.add(critical_if(true, warning(ProblemCode::NoHost, name, message, hint)));
    }
    if counts.dead > 0 {
        let message = format!("the actors `{kind}` have {}", counted(counts.dead, "dead letter"));
        let hint = "`tenure actor dead ls KIND` shows why these messages failed; replay or drop them";
        report.add(warning(ProblemCode::DeadLetters, name, message, hint));
    }
}
