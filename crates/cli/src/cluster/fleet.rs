//! Long lists of nodes or external workers: their counts, their filters, and the rows that need attention. On a
//! terminal, a list of 1,000 nodes shows only the counts, the voters, and a few nodes in each troubled state.
//! A state is *troubled* if it needs the attention of an operator, such as `unreachable` or `drained`.
//!
//! # Invariants
//!
//! * Only a table on a terminal is shortened, and only if it has more than [`SMALL_MAX`] rows.
//! * A shortened list has every voter. Many rows in one troubled state do not displace the rows in another.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use tenure_api::parse;
use tenure_api::text::counted;
use tenure_api::types::{Member, Part, Presence, Worker};
use tenure_protocol::sorting::OrderBy as _;
use tenure_state::Resources;

use crate::shell::output::{Format, Output};

/// The facts by which a node or an external worker is counted, filtered and ordered.
#[derive(Debug)]
pub(crate) struct FleetRow<'a, T> {
    pub(crate) item: &'a T,
    name: &'a str,
    labels: Option<&'a BTreeMap<String, String>>,
    /// The word in the column `STATE`, and then further ones, such as `drained`.
    states: Vec<&'a str>,
    is_voter: bool,
}

impl<T> FleetRow<'_, T> {
    /// Returns the value of a label. The row's name counts as the label `name`, as it does when a task requires labels.
    fn label(&self, name: &str) -> Option<&str> {
        let value = self.labels.and_then(|labels| labels.get(name));
        value.map(String::as_str).or((name == "name").then_some(self.name))
    }

    /// Returns the index of its worst state in [`TROUBLES`].
    fn trouble(&self) -> Option<usize> {
        TROUBLES.iter().position(|state| self.states.contains(state))
    }

    /// Returns a key that sorts troubled rows first, then voters, and nodes that have left last. `false` sorts first,
    /// so the parts mean: is healthy, is no voter, the index of the worst state, and has left.
    pub(crate) fn rank(&self) -> (bool, bool, Option<usize>, bool) {
        let trouble = self.trouble();
        (trouble.is_none(), !self.is_voter, trouble, self.states.contains(&"left"))
    }
}

/// Returns the rows of all nodes of a cluster.
pub(crate) fn nodes<'a, T: Borrow<Member>>(members: &'a [T]) -> Vec<FleetRow<'a, T>> {
    // Without a master, the sessions may be unknown. So a node counts as `no-session` only if some other node has one.
    let has_sessions = members.iter().any(|item| Borrow::<Member>::borrow(item).session.is_some());
    let row = |item: &'a T| {
        let member: &'a Member = Borrow::<Member>::borrow(item);
        let is_voter = matches!(member.role, Some(Part::Master | Part::Voter));
        let is_foreign = matches!(member.foreign_cluster, Some(Some(_)));
        let needs_session = has_sessions && member.state == Some(Presence::Alive) && !is_voter && !is_foreign;
        let states = [
            member.state.as_ref().map(Presence::as_str),
            matches!(member.failing, Some(Some(_))).then_some("failing"),
            (needs_session && member.session.is_none()).then_some("no-session"),
            is_foreign.then_some("other-cluster"),
            (member.is_drained && member.state != Some(Presence::Left)).then_some("drained"),
        ];
        let states = states.into_iter().flatten().collect();
        FleetRow { item, name: &member.label, labels: member.labels.as_ref(), states, is_voter }
    };
    members.iter().map(row).collect()
}

/// Returns the row of an external worker.
pub(crate) fn worker<T: Borrow<Worker>>(item: &T) -> FleetRow<'_, T> {
    let worker = Borrow::<Worker>::borrow(item);
    FleetRow {
        item,
        name: &worker.name,
        labels: Some(&worker.labels),
        states: vec![worker_state(worker)],
        is_voter: false,
    }
}

/// Returns one of [`WORKER_STATES`]. A `closed` worker offers no slots, because it is shutting down or not polling.
pub(crate) fn worker_state(worker: &Worker) -> &'static str {
    match (worker.is_drained, worker.slots) {
        (true, _) => "drained",
        (false, 0) => "closed",
        (false, _) => "open",
    }
}

/// Returns the used and the offered amounts of a node or an external worker: `cpus=2/8 memory=1GiB/16GiB`.
pub(crate) fn resources(used: &BTreeMap<String, u64>, offered: &BTreeMap<String, u64>) -> String {
    let word = |(name, amount): (&String, &u64)| {
        let used = Resources::amount_text(name, used.get(name).copied().unwrap_or_default());
        format!("{}={used}/{}", name.escape_debug(), Resources::amount_text(name, *amount))
    };
    if offered.is_empty() { "-".to_owned() } else { offered.iter().map(word).collect::<Vec<_>>().join(" ") }
}

/// Returns the number of rows in each state, the most frequent first: `990 alive  10 unreachable`.
pub(crate) fn counts<T>(rows: &[FleetRow<'_, T>]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for state in rows.iter().flat_map(|row| &row.states) {
        *counts.entry(*state).or_default() += 1;
    }
    let mut counts: Vec<(&str, usize)> = counts.into_iter().collect();
    counts.order_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts.iter().map(|(state, count)| format!("{count} {state}")).collect::<Vec<_>>().join("  ")
}

/// Returns the counts of the nodes and their slots, if the cluster is large.
pub(crate) fn summary(members: &[Member]) -> Option<String> {
    let alive = || members.iter().filter(|member| member.state == Some(Presence::Alive));
    let taken: u64 = alive().filter_map(|member| member.assigned).map(u64::from).sum();
    let slots: u64 = alive().filter_map(|member| member.slots).map(u64::from).sum();
    let load = if slots == 0 { String::new() } else { format!("  ({taken} of {slots} slots in use)") };
    (members.len() > SMALL_MAX).then(|| format!("{}{load}", counts(&nodes(members))))
}

/// Returns the pause between two requests for all nodes. It is at least one millisecond per node, so that a watcher
/// reads at most 1,000 rows per second.
pub(crate) fn pause(least: Duration, nodes: usize) -> Duration {
    least.max(Duration::from_millis(nodes as u64))
}

/// Returns true if a person reads the output as a table.
pub(crate) fn is_for_person(output: &Output) -> bool {
    output.has_terminal() && matches!(output.format(), Format::Table | Format::Wide)
}

/// The flags that choose rows. Each list adds `--state` with its own words.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct FleetFilterArgs {
    /// List every row. By default, a terminal shows a list of more than 32 rows as counts, plus the rows that need
    /// attention
    #[arg(long)]
    all: bool,
    /// List only the rows whose name contains this string
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// List only the rows with this label; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::label)]
    label: Vec<(String, String)>,
}

impl FleetFilterArgs {
    /// Returns the rows that match the flags and one of `states`. If the user has given no flag and no state, a long
    /// list for a person is shortened instead.
    pub(crate) fn select<'a, T>(
        &self,
        mut rows: Vec<FleetRow<'a, T>>,
        states: &[String],
        is_for_person: bool,
    ) -> RowSelection<'a, T> {
        let total = rows.len();
        let has_selecting_flag = self.all || self.name.is_some() || !self.label.is_empty() || !states.is_empty();
        let counts = (is_for_person && !has_selecting_flag && total > SMALL_MAX).then(|| counts(&rows));
        if counts.is_some() {
            shorten(&mut rows);
        } else {
            rows.retain(|row| self.matches(row, states));
        }
        RowSelection { items: rows.iter().map(|row| row.item).collect(), total, counts }
    }

    fn matches<T>(&self, row: &FleetRow<'_, T>, states: &[String]) -> bool {
        (states.is_empty() || states.iter().any(|state| row.states.contains(&state.as_str())))
            && self.name.as_deref().is_none_or(|text| row.name.contains(text))
            && self.label.iter().all(|(name, value)| row.label(name) == Some(value.as_str()))
    }
}

/// Returns the parser of a node's state. It accepts `down` for `unreachable`, because `--watch` calls the change to
/// that state `down`.
pub(crate) fn node_state() -> impl TypedValueParser<Value = String> {
    let states = NODE_STATES.map(|state| match state {
        "unreachable" => PossibleValue::new(state).alias("down"),
        _ => PossibleValue::new(state),
    });
    PossibleValuesParser::new(states)
        .map(|state: String| if state == "down" { "unreachable".to_owned() } else { state })
}

/// Keeps only the voters and the first few rows in each troubled state, and sorts them for display.
fn shorten<T>(rows: &mut Vec<FleetRow<'_, T>>) {
    let mut seen = [0_usize; TROUBLES.len()];
    rows.retain(|row| match row.trouble() {
        Some(trouble) if !row.is_voter => {
            seen[trouble] += 1;
            seen[trouble] <= ALIKE_MAX
        }
        _ => row.is_voter,
    });
    rows.order_by_key(FleetRow::rank);
}

/// The rows that a list prints.
#[derive(Debug)]
pub(crate) struct RowSelection<'a, T> {
    pub(crate) items: Vec<&'a T>,
    total: usize,
    /// The counts of all rows, if the list is shortened.
    counts: Option<String>,
}

impl<T> RowSelection<'_, T> {
    /// Prints the rows with `list`. A shortened list begins with the counts, and ends with a hint on how to list the
    /// other rows.
    pub(crate) fn show(&self, noun: &str, output: &Output, list: impl FnOnce(&[&T])) {
        let Some(counts) = &self.counts else { return list(&self.items) };
        output.line(format!("{}: {counts}", counted(self.total, noun)));
        if !self.items.is_empty() {
            list(&self.items);
        }
        if let hidden @ 1.. = self.total - self.items.len() {
            output.line(format!("{hidden} not listed: use --all, or filter with --state, --name or --label"));
        }
    }
}

/// Maximum number of nodes of a small cluster, whose views name every node.
pub const SMALL_MAX: usize = 32;

/// Maximum number of rows with the same trouble in a shortened list, beside voters.
const ALIKE_MAX: usize = 5;

/// The states of nodes. A node has one of the first four, and any of the others.
const NODE_STATES: [&str; 8] =
    ["alive", "suspect", "unreachable", "left", "failing", "no-session", "other-cluster", "drained"];

/// The states of external workers.
pub(crate) const WORKER_STATES: [&str; 3] = ["open", "closed", "drained"];

/// The states that need attention, the worst first.
const TROUBLES: [&str; 7] = ["unreachable", "suspect", "failing", "no-session", "other-cluster", "closed", "drained"];

#[cfg(test)]
pub(super) mod tests;
