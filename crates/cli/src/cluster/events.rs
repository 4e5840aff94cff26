//! `tenure events`: what has happened in the cluster, and what happens from now on.
//!
//! # Invariants
//!
//! * Each event is printed once, even if the contacted node is lost meanwhile. Missing events are noted.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::cluster::events;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{ClusterEvent, ClusterEvents, Document, EventsQuery};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::shell::retry::reconnecting;
use crate::shell::signals::until_stopped;

/// Flags of `events`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Keep printing new events as they happen, until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Print only the events after this id, such as 120-1 [default: start at the oldest event that the node has]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    after: String,
}

pub(crate) async fn run(Args { follow, after }: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut reader = EventReader { cluster, output, timeout: frame.timeout, after, gap: None };
    if !follow {
        return reader.list().await.map(|()| Exit::OK);
    }
    until_stopped(reader.follow()).await
}

struct EventReader<'a> {
    cluster: Cluster,
    output: &'a Output,
    /// The time without a response after which `--follow` gives up.
    timeout: Option<Duration>,
    /// The id of the last event that was printed.
    after: String,
    /// The `missing_up_to` that was last reported to the user, so that each gap in the events is reported once.
    gap: Option<String>,
}

impl EventReader<'_> {
    /// Reads the next events. Waits for one if there are none yet.
    async fn page(&mut self, wait: Duration) -> Result<ClusterEvents<Document<ClusterEvent>>, Diagnostic> {
        let query = EventsQuery { after: Some(self.after.clone()), wait: Some(wait), ..EventsQuery::default() };
        let poll = || self.cluster.poll(events::LIST.rows().request((), &query), wait);
        let page = if wait.is_zero() { poll().await } else { reconnecting(self.timeout, self.output, poll).await }?;
        self.after.clone_from(&page.next);
        if page.missing_up_to.is_some() && page.missing_up_to != self.gap {
            self.gap.clone_from(&page.missing_up_to);
            let gap = self.gap.as_deref().unwrap_or_default();
            self.output.note(format!("events up to {gap} may be missing: the node no longer has all of them"));
        }
        Ok(page)
    }

    async fn list(&mut self) -> Result<(), Diagnostic> {
        let output = self.output;
        let mut list = output.list("events", &["ID", "DATE", "EVENT", "TEXT"]);
        loop {
            let page = self.page(Duration::ZERO).await?;
            list.page(&page.events, |event| &event.id, |event| cells(event));
            if !page.has_more {
                list.end(json!({ "next": page.next, "missing_up_to": self.gap }));
                return Ok(());
            }
        }
    }

    async fn follow(&mut self) -> Result<!, Diagnostic> {
        // The first request does not wait, and so is not retried: a wrong address fails immediately.
        let mut wait = Duration::ZERO;
        loop {
            let page = self.page(wait).await?;
            for event in page.events {
                match self.output.format() {
                    Format::Json | Format::Jsonl => self.output.json_line(&event),
                    Format::Name => self.output.line(&event.id),
                    Format::Table | Format::Wide => self.output.line(cells(&event).join("  ")),
                }
            }
            wait = LONG_POLL;
        }
    }
}

fn cells(event: &ClusterEvent) -> Vec<String> {
    // All dates have the same width.
    let date = event.date.parse().map_or_else(|_| event.date.clone(), |date: Timestamp| format!("{date:.3}"));
    vec![event.id.clone(), date, event.name.clone(), event.text.clone()]
}
