//! Checks of durable actors and singletons: messages without a host, full mailboxes, and dead letters.
//!
//! These checks are a part of the cluster's list of problems. `all` reads the counts of every singleton and every kind
//! of actor, and adds its findings to the `ProblemReport`. `stuck` only describes an actor that the cluster has already
//! found to be stuck. A *host* is a node that can run a kind of actor, and a *dead letter* is a message that was set
//! aside because it has failed.

use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::bounds::MAX_MAILBOX;
use tenure_state::{ActorId, ActorKindView, ActorLine, ActorQuery, KindSettings, Query, StuckActor, StuckCause};

use super::report::{ProblemReport, critical_if, warning};

/// Checks all singletons and all kinds of durable actor, and adds their problems to the report.
pub(super) async fn all(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let mut page = client.singletons("", u32::MAX).await?;
    while let Some(last) = page.last() {
        for singleton in &page {
            check_messages(singleton, ("singleton", "has"), report);
            if singleton.counts.waiting >= MAX_MAILBOX.into() {
                report_full_mailbox(
                    &singleton.name,
                    &format!("the singleton `{}`", singleton.name.escape_debug()),
                    report,
                );
            }
        }
        page = client.singletons(&last.name, u32::MAX).await?;
    }
    let mut page = client.actor_kinds("", u32::MAX).await?;
    while let Some(last) = page.last() {
        for kind in &page {
            check_messages(kind, ("actors", "have"), report);
            check_mailboxes(client, kind, report).await?;
        }
        page = client.actor_kinds(&last.name, u32::MAX).await?;
    }
    Ok(())
}

/// Reports messages without a host, and dead letters. `noun` and `have` are the words for the message, in singular or
/// plural.
fn check_messages(
    ActorKindView { name, hosts, counts, .. }: &ActorKindView,
    (noun, have): (&str, &str),
    report: &ProblemReport,
) {
    let who = format!("the {noun} `{}`", name.escape_debug());
    if *hosts == 0 && counts.waiting > 0 {
        let message = format!("no node hosts {who}, which {have} {}", counted(counts.waiting, "waiting message"));
        let hint = "start a node of the application that has this kind of actor";
        report.add(critical_if(true, warning(ProblemCode::NoHost, name, message, hint)));
    }
    if counts.dead > 0 {
        let message = format!("{who} {have} {}", counted(counts.dead, "dead letter"));
        let hint = "`tenure actor dead ls KIND` shows why these messages failed; replay or drop them";
        report.add(warning(ProblemCode::DeadLetters, name, message, hint));
    }
}

/// Reports the first full mailbox of a kind. It stops listing actors as soon as those that it has not listed have too
/// few waiting messages in total to fill a mailbox.
async fn check_mailboxes(client: &Client, kind: &ActorKindView, report: &ProblemReport) -> Result<(), Error> {
    let (name, mut unseen_messages, mut after) =
        (kind.name.escape_debug(), kind.counts.waiting, ActorId::durable(kind.name.clone(), ""));
    for _ in 0..PAGES_MAX {
        if unseen_messages < MAX_MAILBOX.into() {
            return Ok(());
        }
        let query = ActorQuery::Actors { after: after.clone(), limit: u32::MAX };
        let page: Vec<ActorLine> = client.read(Query::Actors(query)).await?.try_into()?;
        if let Some(actor) = page.iter().find(|actor| actor.waiting >= MAX_MAILBOX) {
            report_full_mailbox(
                &kind.name,
                &format!("the actor `{}` of the kind `{name}`", actor.key.escape_debug()),
                report,
            );
            return Ok(());
        }
        let Some(last) = page.last() else { return Ok(()) };
        after.key = last.key.clone();
        unseen_messages = unseen_messages.saturating_sub(page.iter().map(|actor| u64::from(actor.waiting)).sum());
    }
    report.unchecked(&format!("mailboxes of `{name}`"), "there are too many to look at all");
    Ok(())
}

/// Returns the problem of an actor that the cluster reports as unable to continue.
pub(super) fn stuck(StuckActor { actor, cause, .. }: &StuckActor) -> ClusterProblem {
    let (name, key) = (&actor.kind.name, actor.key.escape_debug());
    let who = format!("the actor `{key}` of the kind `{}`", name.escape_debug());
    match cause {
        StuckCause::NewerState { stored, hosted } => {
            let message = format!("{who} waits for newer code: its state has version {stored}, and the hosts {hosted}");
            let hint = "start a node with the newer code; other actors of this kind may wait, too";
            critical_if(true, warning(ProblemCode::ActorStuck, name, message, hint))
        }
        StuckCause::Failing(tries, refusal) => {
            let message = format!("a message for {who} has failed {tries} times, and later ones wait behind it");
            let hint = refusal.as_ref().map_or_else(
                || "the log of its host has the error".into(),
                |why| format!("its turn exceeds a limit: {}", why.escape_debug()),
            );
            warning(ProblemCode::ActorStuck, name, message, hint)
        }
        StuckCause::HeldOver(session) => {
            let message = format!("{who} cannot move, because its turn under the session {session} has not ended");
            warning(ProblemCode::ActorStuck, name, message, "if the turn hangs, restart the node of that session")
        }
        StuckCause::Reported(trouble) => {
            let message = format!(
                "the kind `{}` has a stuck sharded actor: {}",
                name.escape_debug(),
                tenure_api::escaping::line(trouble)
            );
            let hint = "the log of that node names all such actors; give their requests a timeout, or restart the node";
            warning(ProblemCode::ActorStuck, name, message, hint)
        }
        StuckCause::Mismatch { reported, version, shards } => mismatch(name, reported, *version, *shards),
        StuckCause::NotStarted(why) => {
            let message =
                format!("the singleton `{}` does not start or respond: {}", name.escape_debug(), why.escape_debug());
            critical_if(true, warning(ProblemCode::SingletonDown, name, message, "see the logs of its nodes"))
        }
    }
}

/// Returns the problem of a process whose settings differ from the `version` or the `shards` of a kind's hosts.
fn mismatch(name: &str, reported: &KindSettings, version: u32, shards: u32) -> ClusterProblem {
    let (kind, own) = (name.escape_debug(), reported.version);
    let (message, hint) = match &reported.host {
        Some((node, count)) if *count != shards => (
            format!(
                "{} cannot host the kind `{kind}`: it has {count} shards, and the hosts {shards}",
                node.escape_debug()
            ),
            "give all nodes the same number of shards; it can change only while no host runs",
        ),
        Some((node, _)) => (
            format!(
                "{} hosts no actors of the kind `{kind}`: it has version {own}, and the hosts {version}",
                node.escape_debug()
            ),
            "finish the deployment, or stop the nodes with the higher version; other nodes may differ, too",
        ),
        None => (
            format!("a sender cannot reach the kind `{kind}`: it has version {own}, and the hosts {version}"),
            "deploy the same version to all senders and hosts; the sender's messages fail until then",
        ),
    };
    warning(ProblemCode::ActorMismatch, name, message, hint)
}

fn report_full_mailbox(subject: &str, who: &str, report: &ProblemReport) {
    let message = format!("the mailbox of {who} is full, and refuses messages");
    let hint = "the log of its host shows if a turn hangs or fails; otherwise send fewer messages, or spread \
                them over more actors";
    report.add(critical_if(true, warning(ProblemCode::MailboxFull, subject, message, hint)));
}

/// The number of pages of actors that are read for one kind.
const PAGES_MAX: usize = 16;
