//! The lines of `top`, made from the latest snapshot and the keys that were pressed.
//!
//! `tenure top` shows the nodes, task types and running tasks on one screen. A *snapshot* here is the result of one
//! round of requests to the cluster, and is unrelated to the snapshots of the log.
//!
//! `take` applies an update from the cluster, `press` handles a key, and `lines` draws the screen: the `head`, the
//! tables of `nodes`, `kinds` (task types) and full `limits`, and the running `tasks`.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tenure_api::types::{Kind, KindState, Limit, Member, Part, Presence, Task};
use tenure_protocol::sorting::OrderBy as _;

use super::ViewUpdate;
use super::snapshot::{ClusterSnapshot, RUNNING_MAX};
use crate::cluster::{fleet, problems};
use crate::shell::live_screen::KeyPress;
use crate::shell::output::{Output, Paint, or_dash};
use crate::shell::times;

/// The state of the view.
#[derive(Debug)]
pub(super) struct TopView {
    snapshot: ClusterSnapshot,
    /// The results per second between the last two snapshots.
    rate: Option<f64>,
    /// The epoch, and the time at which it began.
    epoch: Option<(u64, Instant)>,
    /// A note that another node responds now, with the time of that change.
    node_switch: Option<(Instant, String)>,
    /// The reason why no node responds, while that is so.
    unreachable_reason: Option<String>,
    order: SortOrder,
    /// The id of the selected task. Empty if there is none.
    selected: String,
    /// The explanation of a task, while the user reads it.
    explanation: Option<Vec<String>>,
}

/// The order of the running tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SortOrder {
    Time,
    Kind,
    Node,
}

impl TopView {
    pub(super) fn new(snapshot: ClusterSnapshot) -> Self {
        let mut view = Self {
            snapshot,
            rate: None,
            epoch: None,
            node_switch: None,
            unreachable_reason: None,
            order: SortOrder::Time,
            selected: String::new(),
            explanation: None,
        };
        view.sort();
        view
    }

    pub(super) fn snapshot(&self) -> &ClusterSnapshot {
        &self.snapshot
    }

    /// Returns the id of the selected task.
    pub(super) fn selected(&self) -> Option<&str> {
        self.position().map(|position| self.snapshot.running[position].id.as_str())
    }

    /// Returns true while an explanation is shown. The next key closes it.
    pub(super) fn is_explaining(&self) -> bool {
        self.explanation.is_some()
    }

    /// Sets the time since an epoch began.
    pub(super) fn set_age(&mut self, epoch: u64, age: Option<Duration>) {
        self.epoch = age.and_then(|age| Some((epoch, Instant::now().checked_sub(age)?)));
    }

    pub(super) fn take(&mut self, news: ViewUpdate) {
        match news {
            ViewUpdate::Snapshot(snapshot) => self.replace(*snapshot),
            ViewUpdate::Age { epoch, age } => self.set_age(epoch, Some(age)),
            ViewUpdate::Unreachable(why) => {
                let causes =
                    if why.causes.is_empty() { String::new() } else { format!(" ({})", why.causes.join("; ")) };
                self.unreachable_reason = Some(format!("{}{causes}", why.message));
            }
            ViewUpdate::Explained(lines) => self.explanation = Some(lines),
        }
    }

    fn replace(&mut self, next: ClusterSnapshot) {
        let before = std::mem::replace(&mut self.snapshot, next);
        let now = &self.snapshot;
        let results = |snapshot: &ClusterSnapshot| snapshot.status.tasks.as_ref().map(|tasks| tasks.results_recorded);
        let seconds = now.at.duration_since(before.at).as_secs_f64();
        // The count can fall, because the two snapshots may come from different nodes, and the second may lag behind.
        let done = results(now).zip(results(&before)).map(|(now, before)| now.saturating_sub(before));
        self.rate = done.filter(|_| seconds > 0.0).map(|done| done as f64 / seconds);
        if now.node != before.node {
            let text = format!("{} did not answer; {} answers instead", before.node, now.node);
            self.node_switch = Some((now.at, text));
        }
        self.unreachable_reason = None;
        self.sort();
    }

    /// Reacts to a key.
    pub(super) fn press(&mut self, key: KeyPress) {
        if self.explanation.take().is_some() {
            return;
        }
        match key {
            KeyPress::Up | KeyPress::Char('k') => self.move_selection(-1),
            KeyPress::Down | KeyPress::Char('j') => self.move_selection(1),
            KeyPress::PageUp => self.move_selection(-10),
            KeyPress::PageDown => self.move_selection(10),
            KeyPress::Char('s') => {
                self.order = match self.order {
                    SortOrder::Time => SortOrder::Kind,
                    SortOrder::Kind => SortOrder::Node,
                    SortOrder::Node => SortOrder::Time,
                };
                self.sort();
            }
            _ => {}
        }
    }

    /// Selects the task that is this many lines below the selected one. The first step selects the first task.
    fn move_selection(&mut self, by: isize) {
        let position = self.position().map_or(0, |position| position.saturating_add_signed(by));
        let task = self.snapshot.running.get(position).or(self.snapshot.running.last());
        self.selected = task.map(|task| task.id.clone()).unwrap_or_default();
    }

    /// Returns the index of the selected task, if it still runs.
    fn position(&self) -> Option<usize> {
        self.snapshot.running.iter().position(|task| task.id == self.selected)
    }

    fn sort(&mut self) {
        let running = &mut self.snapshot.running;
        running.order_by_key(|task| task.since_ms);
        match self.order {
            SortOrder::Time => {}
            SortOrder::Kind => running.order_by(|one, other| one.kind.cmp(&other.kind)),
            SortOrder::Node => running.order_by(|one, other| one.label.cmp(&other.label)),
        }
    }

    /// Returns the lines for a terminal with this many rows. Without a terminal, nothing is left out.
    pub(super) fn lines(&self, terminal_rows: Option<usize>, output: &Output) -> Vec<String> {
        let mut lines = self.head(terminal_rows.is_some(), output);
        if let Some(explanation) = &self.explanation {
            lines.extend(explanation.iter().cloned());
            lines.extend([String::new(), output.paint(Paint::Dim, "q  quit   any other key  back")]);
            return lines;
        }

        // The summary tables. `share(4)` is the row limit of a table that may take a quarter of the terminal.
        let share = |divisor: usize| terminal_rows.map_or(usize::MAX, |rows| (rows / divisor).max(2));
        lines.extend(table(&["NODE", "ROLE", "STATE", "RUNNING", "LOAD"], self.nodes(output), share(4), output));
        lines.extend(table(&["KIND", "STATE", "WAITING", "RUNNING", "NODES"], self.kinds(output), share(5), output));
        let limits = self.limits();
        if !limits.is_empty() {
            lines.extend(table(&["FULL LIMIT", "RUNNING", "STARTED", "WAITING"], limits, share(8), output));
        }
        // A third of a small terminal is for the tasks.
        if let Some(summary_max) = terminal_rows.map(|rows| rows * 2 / 3).filter(|max| lines.len() > *max) {
            lines.truncate(summary_max.saturating_sub(1));
            lines.push(String::new());
        }

        // The tasks get the remaining rows, except one for the head of their table and one for the keys.
        let task_rows = terminal_rows.map_or(usize::MAX, |rows| rows.saturating_sub(lines.len() + 2).max(1));
        let selected = self.position();
        // Scroll just far enough to keep the selected task visible.
        let scrolled_past = selected.map_or(0, |position| (position + 1).saturating_sub(task_rows));
        let columns = ["  TASK", "KIND", "NODE", "DURATION", "PROGRESS", "COMMAND"];
        let task_lines = output.table_lines(&columns, &self.tasks(selected, output));
        let visible_tasks = task_lines.iter().skip(1 + scrolled_past).take(task_rows);
        lines.extend(task_lines.iter().take(1).chain(visible_tasks).cloned());

        // The last row of a terminal lists the keys.
        if let Some(rows) = terminal_rows {
            lines.resize(rows.saturating_sub(1).max(lines.len()), String::new());
            let next_order = match self.order {
                SortOrder::Time => "kind",
                SortOrder::Kind => "node",
                SortOrder::Node => "time",
            };
            let keys = format!("q  quit   s  sort by {next_order}   arrows  select   Enter  explain");
            lines.truncate(rows.saturating_sub(1));
            lines.push(output.paint(Paint::Dim, &keys));
        }
        lines
    }

    fn head(&self, is_live: bool, output: &Output) -> Vec<String> {
        let status = &self.snapshot.status;
        let master = match (&status.master_label, status.master_is_fresh) {
            (Some(master), true) => output.paint(Paint::Good, &format!("{} {master}", output.symbol("★"))),
            (Some(master), false) => output.paint(Paint::Odd, &format!("{master} (no answer)")),
            (None, _) => output.paint(Paint::Bad, "none"),
        };
        let current_epoch = self.epoch.filter(|(epoch, _)| *epoch == status.epoch);
        let epoch_age =
            current_epoch.map(|(_, begin)| format!(" for {}", in_words(begin.elapsed()))).unwrap_or_default();
        let source = output.paint(Paint::Dim, &format!("from {} at {}", status.label, self.snapshot.node));
        let mut lines =
            vec![format!("{}  master {master}  epoch {}{epoch_age}  {source}", status.cluster, status.epoch)];

        if let Some(tasks) = &status.tasks {
            let rate = self.rate.map(|rate| format!("  {rate:.1} done per second")).unwrap_or_default();
            let cut_note = if tasks.assigned > u64::from(RUNNING_MAX) {
                format!(" (the {RUNNING_MAX} oldest are listed)")
            } else {
                String::new()
            };
            let (waiting, running, failed) = (tasks.pending, tasks.assigned, tasks.failed);
            lines.push(format!("tasks  {waiting} waiting  {running} running{cut_note}  {failed} failed or lost{rate}"));
        }
        lines.extend(fleet::summary(&self.snapshot.members).map(|summary| format!("nodes  {summary}")));

        // What needs attention.
        lines.extend(status.waits_for.as_ref().map(|wait| output.paint(Paint::Bad, &wait.why)));
        if let Some(why) = &self.unreachable_reason {
            let age = in_words(self.snapshot.at.elapsed());
            lines.push(output.paint(Paint::Bad, &format!("no answer for {age}, trying again: {why}")));
        } else if let Some((_, text)) =
            self.node_switch.as_ref().filter(|(at, _)| at.elapsed() < NODE_SWITCH_SHOWN && is_live)
        {
            lines.push(output.paint(Paint::Odd, text));
        }
        let problems_max = if is_live { PROBLEMS_SHOWN } else { usize::MAX };
        lines.extend(problems::summary(&self.snapshot.problems, problems_max, output));
        lines.push(String::new());
        lines
    }

    /// Returns the rows of the nodes. Those that need attention come first.
    fn nodes(&self, output: &Output) -> Vec<Vec<String>> {
        let mut members = fleet::nodes(&self.snapshot.members);
        if members.len() > fleet::SMALL_MAX {
            members.order_by_key(fleet::FleetRow::rank);
        } else {
            // `false` sorts first, so the nodes that are not alive come first.
            members.order_by_key(|member| member.item.state == Some(Presence::Alive));
        }
        let row = |member: &Member| {
            let (paint, symbol) = match member.state {
                Some(Presence::Alive) => (Paint::Good, "●"),
                Some(Presence::Suspect) => (Paint::Odd, "○"),
                _ => (Paint::Bad, "✕"),
            };
            let drained = if member.is_drained { ", drained" } else { "" };
            let state = format!("{} {}{drained}", output.symbol(symbol), or_dash(member.state.as_ref()));
            let role = or_dash(member.role.as_ref());
            let role = if member.never_votes { format!("{role} (never-vote)") } else { role };
            vec![
                short(&member.label),
                if member.role == Some(Part::Master) { output.paint(Paint::Good, &role) } else { role },
                output.paint(paint, &state),
                format!("{}/{}", or_dash(member.assigned), or_dash(member.slots)),
                or_dash(member.assigned.zip(member.slots).map(|(assigned, slots)| load(assigned, slots, output))),
            ]
        };
        members.iter().map(|member| row(member.item)).collect()
    }

    /// Returns the rows of the kinds that have unfinished tasks or are paused or draining, those with the most tasks
    /// first.
    fn kinds(&self, output: &Output) -> Vec<Vec<String>> {
        let is_busy = |kind: &&Kind| kind.pending + kind.assigned > 0 || kind.state != KindState::Open;
        let mut kinds: Vec<&Kind> = self.snapshot.kinds.iter().filter(is_busy).collect();
        kinds.order_by_key(|kind| Reverse(kind.pending.saturating_add(kind.assigned)));
        let row = |kind: &Kind| {
            let state = kind.state.as_str();
            vec![
                short(&kind.kind),
                if kind.state == KindState::Open { state.to_owned() } else { output.paint(Paint::Odd, state) },
                kind.pending.to_string(),
                kind.assigned.to_string(),
                kind.nodes.to_string(),
            ]
        };
        kinds.into_iter().map(row).collect()
    }

    /// Returns the rows of the limits that are exhausted.
    fn limits(&self) -> Vec<Vec<String>> {
        let of = |used: u64, max: Option<u32>| max.map_or(used.to_string(), |max| format!("{used}/{max}"));
        let row = |limit: &Limit| {
            vec![
                short(&limit.name),
                of(limit.running, limit.at_once),
                of(limit.started, limit.starts),
                limit.waiting.to_string(),
            ]
        };
        self.snapshot.limits.iter().filter(|limit| is_full(limit)).map(row).collect()
    }

    fn tasks(&self, selected: Option<usize>, output: &Output) -> Vec<Vec<String>> {
        let now_ms = self.snapshot.status.tasks.as_ref().map_or(0, |tasks| tasks.time_ms);
        let row = |(position, task): (usize, &Task)| {
            let is_selected = selected == Some(position);
            let id = format!("{} {}", if is_selected { ">" } else { " " }, task.id);
            let time = task.since_ms.map(|since_ms| in_words(Duration::from_millis(now_ms.saturating_sub(since_ms))));
            vec![
                if is_selected { output.paint(Paint::Head, &id) } else { id },
                short(&task.kind),
                short(&or_dash(task.label.as_ref().or(task.node.as_ref()))),
                or_dash(time),
                or_dash(task.progress.as_ref()),
                or_dash(task.summary.as_ref()),
            ]
        };
        self.snapshot.running.iter().enumerate().map(row).collect()
    }
}

/// Returns a table with at most this many rows, and an empty line after it.
fn table(head: &[&str], mut rows: Vec<Vec<String>>, max: usize, output: &Output) -> Vec<String> {
    let omitted = rows.len().saturating_sub(max);
    rows.truncate(max);
    let mut lines = output.table_lines(head, &rows);
    if omitted > 0 {
        lines.push(output.paint(Paint::Dim, &format!("{} {omitted} more", output.symbol("…"))));
    }
    lines.push(String::new());
    lines
}

/// Returns true if no further task can start under a limit.
fn is_full(limit: &Limit) -> bool {
    let is_used_up = |used: u64, max: Option<u32>| max.is_some_and(|max| used >= u64::from(max));
    limit.is_set && (is_used_up(limit.running, limit.at_once) || is_used_up(limit.started, limit.starts))
}

/// Returns the part of the slots that is taken, as a bar and a number.
fn load(assigned: u32, slots: u32, output: &Output) -> String {
    let percent = u64::from(assigned) * 100 / u64::from(slots.max(1));
    let filled = usize::try_from(percent / 10).unwrap_or(BAR_WIDTH).min(BAR_WIDTH);
    format!("{}{} {percent}%", output.symbol("█").repeat(filled), output.symbol("·").repeat(BAR_WIDTH - filled))
}

/// Returns the beginning of a name, so that a long one does not move the other columns away.
fn short(name: &str) -> String {
    name.chars().take(NAME_MAX).collect()
}

/// Returns a time in whole seconds, because the view changes no faster.
fn in_words(time: Duration) -> String {
    times::rounded(time.as_secs() * times::SECOND_MS)
}

/// Maximum number of problems on a terminal.
const PROBLEMS_SHOWN: usize = 3;

/// Length of a bar, in characters.
const BAR_WIDTH: usize = 10;

/// Maximum length of a name, in characters.
const NAME_MAX: usize = 28;

/// Time for which the view says that another node answers.
const NODE_SWITCH_SHOWN: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests;
