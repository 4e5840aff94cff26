//! `tenure kv watch`: prints the changes of keys, which it reads with long polls.
//!
//! Each request begins where the last response ended, at any node. The node checks that position, and responds with
//! `compacted` if changes may be missing. The command then prints a snapshot of the current keys and continues from it.
//!
//! A snapshot is read in pages, and each page may be from a later revision than the one before. To make the output
//! consistent, the command then reads the changes since the first page, prints those that a page does not contain yet,
//! and marks the end of the snapshot when it has reached the revision of the last page.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::kv;
use tenure_api::pages::continuation;
use tenure_api::types::{Document, KeyChange, KeyChanges, KeysQuery};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::shell::retry::reconnecting;
use crate::shell::signals::unread;
use crate::shell::value::cell;

/// Flags of `kv watch`.
#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Watch only the keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Begin with the changes after this revision [default: only new changes]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    /// Begin with the current keys (unless --from is given) and the marker `snapshot-end`. If changes were missed, print
    /// the marker `resync` and a new snapshot
    #[arg(long)]
    snapshot: bool,
    /// Exit after this many changes
    #[arg(long, value_name = "N")]
    count: Option<usize>,
}

/// Prints changes until as many are shown as the user asked for, or the reader closes the pipe.
pub(super) async fn watch(args: WatchArgs, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let watcher = WatchPrinter { args, cluster: frame.cluster()?, output: &frame.output };
    tokio::select! {
        result = watcher.follow() => result,
        // The reader of stdout has closed the pipe.
        exit = unread() => Ok(exit),
    }
}

struct WatchPrinter<'a> {
    args: WatchArgs,
    cluster: Cluster,
    output: &'a Output,
}

/// The point up to which a watch has printed the changes.
#[derive(Default)]
struct WatchPosition {
    revision: u64,
    /// The cluster that has issued the revision.
    cluster_id: Option<String>,
    /// The last key and the revision of each page of a snapshot that has not ended yet. The final page covers all
    /// remaining keys.
    pages: Vec<(Option<String>, u64)>,
}

impl WatchPosition {
    /// Returns true if the snapshot already contains this change, because its page was read later.
    fn is_in_snapshot(&self, change: &KeyChange) -> bool {
        // This key belongs to the first page whose last key is not before it.
        let page = self.pages.partition_point(|(last, _)| last.as_ref().is_some_and(|last| *last < change.key));
        self.pages.get(page).is_some_and(|(_, revision)| change.revision <= *revision)
    }

    /// Returns the revision of the newest page. When the changes up to it are printed, the snapshot is consistent.
    /// `None` if no snapshot is in progress.
    fn snapshot_end(&self) -> Option<u64> {
        self.pages.iter().map(|(_, revision)| *revision).max()
    }
}

impl WatchPrinter<'_> {
    async fn follow(&self) -> Result<Exit, Diagnostic> {
        let mut position = match self.args.from {
            Some(revision) => WatchPosition { revision, ..WatchPosition::default() },
            // The first request is not repeated, so that a wrong address fails immediately.
            None if self.args.snapshot => self.snapshot(self.newest().await?).await?,
            None => self.newest().await?,
        };
        let mut remaining = self.args.count.unwrap_or(usize::MAX);
        loop {
            if position.snapshot_end().is_some_and(|end| end <= position.revision) {
                self.end_snapshot(&mut position);
            }
            if remaining == 0 && position.pages.is_empty() {
                return Ok(Exit::OK);
            }
            // `reconnecting` repeats a request while no node responds. `None` means that it has no time limit.
            match reconnecting(None, self.output, || self.poll(Some(&position))).await {
                Ok((answer, cluster_id)) => {
                    position.cluster_id = cluster_id.or(position.cluster_id);
                    let later = self.complete_snapshot(&mut position, &answer);
                    for (index, change) in later.iter().enumerate().take(remaining) {
                        let has_more = later.get(index + 1).is_some_and(|next| next.revision == change.revision);
                        self.show(&change.json, change, has_more);
                        remaining -= 1;
                    }
                }
                Err(gap) if gap.code == Code::Compacted => position = self.resync(&gap).await?,
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Moves the position past a response, and prints the changes that the pages of a snapshot lack. Returns the
    /// changes after the end of that snapshot.
    fn complete_snapshot<'a>(
        &self,
        position: &mut WatchPosition,
        answer: &'a KeyChanges<Document<KeyChange>>,
    ) -> &'a [Document<KeyChange>] {
        position.revision = answer.next;
        let Some(end) = position.snapshot_end() else { return &answer.changes };
        let (earlier, later) = answer.changes.split_at(answer.changes.partition_point(|change| change.revision <= end));
        for change in earlier.iter().filter(|change| !position.is_in_snapshot(change)) {
            self.show(&change.json, change, false);
        }
        if answer.next >= end {
            self.end_snapshot(position);
        }
        later
    }

    fn end_snapshot(&self, position: &mut WatchPosition) {
        let end = position.snapshot_end();
        position.pages.clear();
        if self.args.snapshot {
            self.print_marker("snapshot-end", end);
        } else {
            self.output.note("end of the current keys; new changes follow");
        }
    }

    /// Waits for the changes after a position. Returns them with the id of the cluster.
    async fn poll(
        &self,
        after: Option<&WatchPosition>,
    ) -> Result<(KeyChanges<Document<KeyChange>>, Option<String>), Diagnostic> {
        let wait = if after.is_some_and(|it| it.pages.is_empty()) { LONG_POLL } else { Duration::ZERO };
        let query = KeysQuery { watch: true, from: after.map(|it| it.revision), wait: Some(wait), ..self.query() };
        let mut request = kv::CHANGES.rows().request((), &query).waits(wait);
        if let Some(id) = after.and_then(|it| it.cluster_id.as_deref()) {
            request = request.header(kv::CLUSTER_ID, id);
        }
        let reply = self.cluster.waiting(wait).send(request).await?;
        Ok((reply.answer()?, reply.header(kv::CLUSTER_ID).map(str::to_owned)))
    }

    /// Returns the position after all changes so far.
    async fn newest(&self) -> Result<WatchPosition, Diagnostic> {
        let (answer, cluster_id) = self.poll(None).await?;
        Ok(WatchPosition { revision: answer.next, cluster_id, pages: Vec::new() })
    }

    /// Reports a gap, and prints the current keys.
    async fn resync(&self, gap: &Diagnostic) -> Result<WatchPosition, Diagnostic> {
        let newest = reconnecting(None, self.output, || self.newest()).await?;
        self.report_gap(&gap.message);
        self.snapshot(newest).await
    }

    fn report_gap(&self, why: &str) {
        if self.args.snapshot {
            self.output.note(format!("{why}; a new snapshot follows"));
            self.print_marker("resync", None);
        } else {
            let advice = "deletions may be missing (`tenure kv watch --snapshot` marks such gaps)";
            self.output.warning(&format!("{why}; the current keys follow instead, and {advice}"));
        }
    }

    /// Prints the current keys. Returns the position of the first page, after which no change is missing. If a page
    /// comes from another cluster than the first one, that is a gap, and the snapshot begins again.
    async fn snapshot(&self, mut position: WatchPosition) -> Result<WatchPosition, Diagnostic> {
        // The key after which the next page begins. It is empty for the first page, and `None` after the last one.
        let mut after = Some(String::new());
        while after.is_some() {
            let query = KeysQuery { after, ..self.query() };
            let read = || self.cluster.send(kv::LIST.rows().request((), &query));
            let reply = reconnecting(None, self.output, read).await?;
            if let Some(id) = reply.header(kv::CLUSTER_ID) {
                let before = position.cluster_id.replace(id.to_owned());
                if !position.pages.is_empty() && before.is_some_and(|before| before != id) {
                    self.report_gap("the cluster was restored or rebuilt during the snapshot");
                    position.pages.clear();
                    after = Some(String::new());
                    continue;
                }
            }
            let page = reply.answer()?;
            page.keys.iter().for_each(|key| self.show(&key.json, &KeyChange::from((**key).clone()), false));
            after = continuation(page.next.as_deref(), page.more)?.map(str::to_owned);
            if position.pages.is_empty() {
                position.revision = page.revision;
            }
            position.pages.push((after.clone(), page.revision));
        }
        Ok(position)
    }

    fn query(&self) -> KeysQuery {
        KeysQuery { prefix: Some(self.args.prefix.clone()), ..KeysQuery::default() }
    }

    /// Prints a change. `json` is the document that the node sent for it, and `has_more` is true if another change of the
    /// same transaction follows.
    fn show(&self, json: &Value, change: &KeyChange, has_more: bool) {
        match self.output.format() {
            Format::Json | Format::Jsonl if has_more => {
                let mut json = json.clone();
                json["more"] = true.into();
                self.output.json_line(&json);
            }
            Format::Json | Format::Jsonl => self.output.json_line(json),
            Format::Name => self.output.line(&change.key),
            Format::Table | Format::Wide => {
                let what = match &change.deleted {
                    Some(why) => format!("({why})"),
                    None => format!("= {}", cell(change.value.as_deref(), change.value_encoding.as_ref())),
                };
                self.output.line(format!("{} {} {what}", change.revision, change.key));
            }
        }
    }

    /// Prints a marker. It has the name of the corresponding event of the HTTP stream.
    fn print_marker(&self, event: &str, revision: Option<u64>) {
        match (self.output.format(), revision) {
            (Format::Json | Format::Jsonl, None) => self.output.json_line(json!({ "event": event })),
            (Format::Json | Format::Jsonl, _) => self.output.json_line(json!({ "event": event, "revision": revision })),
            // A key could have any name, so this format has no place for markers.
            (Format::Name, _) => self.output.note(event),
            (Format::Table | Format::Wide, None) => self.output.line(format!("({event})")),
            (Format::Table | Format::Wide, Some(revision)) => self.output.line(format!("{revision} ({event})")),
        }
    }
}
