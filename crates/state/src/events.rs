//! Events: the notable changes of a cluster, in their causal order.
//!
//! Most events follow from an entry of the log. Every replica derives the same ones, with the same ids, so a reader can
//! continue at another node. *Observations*, such as the suspicion that a node has failed, are known only to the
//! replica that answers.
//!
//! The replica sends each event with its text, and not only with its name. So a client of an earlier release can show
//! events that a later release has introduced.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{ClusterTime, NodeId};

/// The place of an event in the log. The order of the ids is the order of the events.
///
/// The text is `120-1` for the first event of entry 120, and `120-0-1` for the first observation before this entry.
/// `120` is the place before both.
///
/// ```
/// use tenure_state::events::EventId;
///
/// let first: EventId = "120-1".parse().unwrap();
/// assert!(first > "120-0-7".parse().unwrap() && first < "121".parse().unwrap());
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EventId {
    /// The index of the log entry.
    pub entry: u64,
    /// The number of the event in the entry, counted from one. Zero for an observation before the entry.
    pub place: u32,
    /// The number of the observation, counted from one. Zero for an event that follows from the log.
    pub seen: u32,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterEvent {
    /// The place of the event in the log.
    pub id: EventId,
    /// A name for programs, for example `master.elected`.
    pub name: String,
    /// The cluster time of the event.
    pub time: ClusterTime,
    /// The time since the event, as far as the answering replica knows.
    pub age: Duration,
    /// The node that the event is about, or on which it happened.
    pub node: Option<NodeId>,
    /// The task, session, schedule or kind that the event is about. `None` if it is about the node.
    pub subject: Option<String>,
    /// The sentence after its subject.
    pub predicate: String,
}

/// A request for the events after a position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EventsAfter {
    /// Only events after this one.
    pub after: EventId,
    /// Only events of tasks, schedules and kinds whose names begin with this, and those about the whole cluster.
    pub prefix: String,
    /// True if the answer may wait until there is an event. The replica answers after some seconds in any case.
    pub waits: bool,
}

/// Events in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EventPage {
    /// The events.
    pub events: Vec<ClusterEvent>,
    /// The value of `after` for the next request.
    pub next: EventId,
    /// True if there are further events already.
    pub has_more: bool,
    /// The place up to which events may be missing, because the replica no longer has all of them. `None` if the answer
    /// continues without a gap.
    pub missing_up_to: Option<EventId>,
}

impl ClusterEvent {
    /// Returns the event as a sentence. `name_of` returns the name of a node.
    #[must_use]
    pub fn sentence(&self, name_of: impl Fn(NodeId) -> String) -> String {
        let subject = match (&self.subject, self.node) {
            (Some(subject), _) => subject.clone(),
            (None, Some(node)) => name_of(node),
            (None, None) => "a node".to_owned(),
        };
        format!("{subject} {}", self.predicate)
    }
}

impl fmt::Display for ClusterEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence(|node| node.to_string()))
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { entry, place, seen } = self;
        match (place, seen) {
            (0, 0) => write!(f, "{entry}"),
            (_, 0) => write!(f, "{entry}-{place}"),
            _ => write!(f, "{entry}-{place}-{seen}"),
        }
    }
}

impl FromStr for EventId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.split('-');
            let entry = parts.next()?.parse().ok()?;
            let place = parts.next().unwrap_or("0").parse().ok()?;
            let seen = parts.next().unwrap_or("0").parse().ok()?;
            parts.next().is_none().then_some(Self { entry, place, seen })
        };
        parse().ok_or_else(|| format!("`{}` is not the id of an event; use for example 120-1", text.escape_debug()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_comes_back_from_its_text_and_observations_come_before_the_next_entry() {
        let ids = ["0", "7-1", "7-2", "8", "8-0-1", "8-0-2", "8-1"];
        let parsed: Vec<EventId> = ids.iter().map(|id| id.parse().unwrap()).collect();
        assert!(parsed.is_sorted());
        assert_eq!(parsed.iter().map(EventId::to_string).collect::<Vec<_>>(), ids);
        for wrong in ["", "-1", "7-", "7-1-1-1", "soon", "99999999999999999999"] {
            assert!(wrong.parse::<EventId>().is_err(), "{wrong}");
        }
    }
}
