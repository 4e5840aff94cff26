//! The last events of a replica, for clients that read or follow them.
//!
//! An *event* is one line of `tenure events`, such as the election of a master or the retry of a task. The replica
//! describes it as a `Fact`, and this history gives it an id and keeps it in memory.
//!
//! The history is derived from the log. It is not part of snapshots or of the state's hash, and after a restart it
//! begins where the snapshot ends. Frequent events, rare ones and observations have separate limits. So a million
//! failed tasks do not push out the election before them. An *observation* is an event that only this node has noticed,
//! such as a broken link.
//!
//! # Invariants
//!
//! * Each event has a greater id than those before it.
//! * No event after `dropped` was dropped.
//! * No event is about an erased task (D48 in `docs/internals/rules.md`). The removal of such an event is not reported
//!   to clients as a gap.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use crate::events::{ClusterEvent, EventId, EventPage, EventsAfter};
use crate::types::{ClusterTime, Index, Nanos, NodeId, TaskId};
use tenure_state::State;

/// The last events.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct EventHistory {
    events: BTreeMap<EventId, RecordedEvent>,
    /// The ids of the events of each class, oldest first.
    ids: [VecDeque<EventId>; 3],
    /// The position from which the next id is counted: the id of the newest event, or the start of a later log entry.
    position: EventId,
    /// The last event that was dropped, or the place where the history begins.
    dropped: EventId,
    /// True if there are events since the last call of [`EventHistory::take_news`].
    has_new_events: bool,
    /// The state's count of erased ranges of task ids at the last removal of their events. A change shows a new
    /// erasure.
    erased_ranges: u64,
}

/// An event that has no id yet. Its `predicate` is the sentence that describes it, without the subject.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::replica) struct Fact {
    class: EventClass,
    name: &'static str,
    node: Option<NodeId>,
    subject: Option<String>,
    task: Option<TaskId>,
    scope: Option<String>,
    predicate: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum EventClass {
    Rare,
    Frequent,
    Observed,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecordedEvent {
    /// The time on the clock of this node.
    at: Nanos,
    /// The name that decides which clients with a prefix see the event. `None` if all do.
    scope: Option<String>,
    task: Option<TaskId>,
    event: ClusterEvent,
}

impl Fact {
    /// Describes a change of the cluster itself.
    pub(in crate::replica) fn rare(name: &'static str, predicate: impl Into<String>) -> Self {
        Self::new(EventClass::Rare, name, predicate.into())
    }

    /// Describes a change that clients and tasks can cause in large numbers.
    pub(in crate::replica) fn frequent(name: &'static str, predicate: impl Into<String>) -> Self {
        Self::new(EventClass::Frequent, name, predicate.into())
    }

    /// Describes something that only this node has noticed.
    pub(in crate::replica) fn observed(name: &'static str, predicate: impl Into<String>) -> Self {
        Self::new(EventClass::Observed, name, predicate.into())
    }

    fn new(class: EventClass, name: &'static str, mut predicate: String) -> Self {
        predicate.truncate(predicate.floor_char_boundary(PREDICATE_MAX));
        Self { class, name, node: None, subject: None, task: None, scope: None, predicate }
    }

    pub(in crate::replica) fn node(self, node: impl Into<Option<NodeId>>) -> Self {
        Self { node: node.into(), ..self }
    }

    pub(in crate::replica) fn subject(self, subject: impl ToString) -> Self {
        Self { subject: Some(subject.to_string()), ..self }
    }

    /// Makes a task the subject. The event is erased together with the task.
    pub(in crate::replica) fn task(self, task: TaskId) -> Self {
        Self { task: Some(task), ..self.subject(task) }
    }

    /// Shows the event only to clients that may see this name.
    pub(in crate::replica) fn scope(self, scope: impl Into<String>) -> Self {
        Self { scope: Some(scope.into()), ..self }
    }
}

impl EventHistory {
    /// Creates an empty history. `snapshot` is the last entry of the snapshot with which the replica begins.
    pub(in crate::replica) fn new(snapshot: Option<Index>) -> Self {
        let begin = snapshot.map(|last| EventId { entry: last.next().0, ..EventId::default() }).unwrap_or_default();
        let (events, ids) = (BTreeMap::new(), Default::default());
        Self { events, ids, position: begin, dropped: begin, has_new_events: false, erased_ranges: 0 }
    }

    /// Moves the position to the start of this log entry. The events that are recorded next are caused by that entry,
    /// or are observations that were made before it was applied.
    pub(in crate::replica) fn reach(&mut self, entry: Index) {
        self.position = self.position.max(EventId { entry: entry.0, ..EventId::default() });
    }

    /// Moves on to this entry without the events of those before it, because a snapshot has replaced them.
    pub(in crate::replica) fn skip_to(&mut self, entry: Index) {
        self.reach(entry);
        self.dropped = self.position;
        // Clients that follow the events learn of the gap.
        self.has_new_events = true;
    }

    /// Adds an event at the present place in the log, and drops the oldest one of its class if there are too many.
    pub(in crate::replica) fn record(&mut self, at: Nanos, time: ClusterTime, fact: Fact) {
        let Fact { class, name, node, subject, task, scope, predicate } = fact;
        // An id has the index of the log entry, the number of the event within that entry (`place`), and a counter for
        // the observations that follow it (`seen`). So events from the log have the same ids on all nodes.
        let EventId { entry, place, seen } = self.position;
        let id = match class {
            EventClass::Observed => EventId { entry, place, seen: seen.saturating_add(1) },
            EventClass::Rare | EventClass::Frequent => EventId { entry, place: place.saturating_add(1), seen: 0 },
        };
        let name = name.to_owned();
        let event = ClusterEvent { id, name, time, age: Duration::ZERO, node, subject, predicate };
        self.events.insert(id, RecordedEvent { at, scope, task, event });
        self.position = id;
        self.has_new_events = true;
        let ids = &mut self.ids[class as usize];
        ids.push_back(id);
        if ids.len() > CLASS_MAX
            && let Some(oldest) = ids.pop_front()
        {
            self.events.remove(&oldest);
            self.dropped = self.dropped.max(oldest);
        }
    }

    /// Removes the events of the tasks that were erased since the last call.
    pub(in crate::replica) fn obey_erasures(&mut self, state: &State) {
        if std::mem::replace(&mut self.erased_ranges, state.erased_ranges()) != state.erased_ranges() {
            self.events.retain(|_, recorded| recorded.task.is_none_or(|task| !state.erased_tasks().contains(task)));
            self.ids.iter_mut().for_each(|ids| ids.retain(|id| self.events.contains_key(id)));
        }
    }

    /// Returns the events that a client asks for. `now` and `time` are the present time by this node's clock and in
    /// cluster time.
    pub(in crate::replica) fn page(&self, query: &EventsAfter, now: Nanos, time: ClusterTime) -> EventPage {
        let later = self.events.range((Bound::Excluded(query.after), Bound::Unbounded));
        let mut visible =
            later.map(|(_, recorded)| recorded).filter(|recorded| recorded.is_visible_under(&query.prefix));
        let events: Vec<_> = visible.by_ref().take(PAGE_MAX).map(|recorded| recorded.with_age(now, time)).collect();
        let has_more = visible.next().is_some();
        let next = match events.last() {
            Some(last) if has_more => last.id,
            _ => query.after.max(self.position),
        };
        let missing_up_to = (query.after < self.dropped).then_some(self.dropped);
        EventPage { events, next, has_more, missing_up_to }
    }

    /// Returns true if there are events since the last call.
    pub(in crate::replica) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_new_events)
    }
}

impl RecordedEvent {
    fn is_visible_under(&self, prefix: &str) -> bool {
        self.scope.as_ref().is_none_or(|scope| scope.starts_with(prefix))
    }

    /// Returns the event with its age. Cluster time stands still without a leader, and after a restart, this node
    /// applies old entries late. So both clocks can only underestimate the age, and the greater value is the better
    /// one.
    fn with_age(&self, now: Nanos, time: ClusterTime) -> ClusterEvent {
        let age = now.since(self.at).max(time.since(self.event.time));
        ClusterEvent { age, ..self.event.clone() }
    }
}

/// The number of events of each class that are kept.
const CLASS_MAX: usize = 2_048;

/// The greatest number of events in one response. They fit into a message.
const PAGE_MAX: usize = 500;

/// The greatest length of a sentence without its subject, in bytes.
const PREDICATE_MAX: usize = 600;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = Nanos(9_000_000_000);

    fn after(id: &str) -> EventsAfter {
        EventsAfter { after: id.parse().unwrap(), ..EventsAfter::default() }
    }

    fn ids(page: &EventPage) -> Vec<String> {
        page.events.iter().map(|event| event.id.to_string()).collect()
    }

    fn add(history: &mut EventHistory, fact: Fact) {
        history.record(Nanos(1_000_000_000), ClusterTime(5_000), fact);
    }

    #[test]
    fn events_follow_the_log_and_observations_lie_between_its_entries() {
        let mut history = EventHistory::new(None);
        history.reach(Index(7));
        add(&mut history, Fact::rare("node.lost", "was lost").node(NodeId(1)));
        add(&mut history, Fact::frequent("task.retried", "runs again").subject("t1").scope("photos/a"));
        history.reach(Index(8));
        add(&mut history, Fact::observed("node.suspected", "is suspected").node(NodeId(2)));
        history.reach(Index(8));
        add(&mut history, Fact::rare("master.elected", "was elected"));
        history.reach(Index(9));
        let all = history.page(&after("0"), NOW, ClusterTime(6_000));
        assert_eq!(ids(&all), ["7-1", "7-2", "8-0-1", "8-1"]);
        assert_eq!((all.next.to_string().as_str(), all.has_more, all.missing_up_to), ("9", false, None));
        assert_eq!(all.events[0].age.as_secs(), 8, "the clock of the node says more than that of the cluster");
        assert_eq!(all.events[1].to_string(), "t1 runs again");
        assert_eq!(ids(&history.page(&after("7-2"), NOW, ClusterTime(0))), ["8-0-1", "8-1"]);
        let videos = EventsAfter { prefix: "videos/".into(), ..after("0") };
        assert_eq!(ids(&history.page(&videos, NOW, ClusterTime(0))), ["7-1", "8-0-1", "8-1"]);
        assert!(history.take_news() && !history.take_news());
    }

    #[test]
    fn many_failed_tasks_push_out_no_election_and_a_gap_is_named() {
        let mut history = EventHistory::new(None);
        history.reach(Index(3));
        add(&mut history, Fact::rare("master.elected", "was elected"));
        for entry in 4..=CLASS_MAX as u64 + 5 {
            history.reach(Index(entry));
            add(&mut history, Fact::frequent("task.failed", "failed"));
        }
        let first = history.page(&after("0"), NOW, ClusterTime(0));
        assert_eq!((first.events.len(), first.events[0].name.as_str()), (PAGE_MAX, "master.elected"));
        assert!(first.has_more && first.next == first.events[PAGE_MAX - 1].id);
        // The events of the entries 4 and 5 were dropped.
        assert_eq!(first.missing_up_to, Some("5-1".parse().unwrap()));
        assert!(history.page(&after("4-1"), NOW, ClusterTime(0)).missing_up_to.is_some());
        assert_eq!(history.page(&after("5-1"), NOW, ClusterTime(0)).missing_up_to, None, "the client has this one");
    }

    #[test]
    fn a_snapshot_is_a_gap_for_clients_that_have_seen_less() {
        let mut history = EventHistory::new(Some(Index(20)));
        assert!(history.page(&after("20-1"), NOW, ClusterTime(0)).missing_up_to.is_some());
        assert_eq!(history.page(&after("21"), NOW, ClusterTime(0)).missing_up_to, None);
        history.skip_to(Index(31));
        assert!(history.take_news());
        let page = history.page(&after("21"), NOW, ClusterTime(0));
        assert_eq!((page.missing_up_to, page.next), (Some("31".parse().unwrap()), "31".parse().unwrap()));
    }
}
