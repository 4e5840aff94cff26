//! Answers of the route for events.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read what has happened, in causal order.
    LIST: Endpoint<(), EventsQuery, ClusterEvents> = GET "/v1/events", "listEvents" {
        .header_after("after", "Last-Event-ID", "The same as `after`, and it has precedence.")
        .status(200, "A page of events.")
        .events(
            "With `watch`: the events `event` (`ClusterEvent`), `progress` and `gap` (`EventPlace`), and `problem`.",
        )
        .event::<EventPlace>()
    };
}

query! {
    /// The query of [`LIST`].
    EventsQuery {
        /// The id of the event after which to begin.
        after: Option<String>,
        /// Only events whose subject begins with this text, and those about the cluster.
        prefix: Option<String>,
        /// The time to wait for an event, at most a minute.
        wait: Option<Duration>,
        /// A stream instead of one answer.
        watch: bool,
    }
}

rows!(ClusterEvents<ClusterEvent>);

/// An event of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterEvent {
    /// The place in the log, such as `120-1`. The order of the ids is that of the events.
    pub id: String,
    /// The name for programs, for example `master.elected`.
    pub name: String,
    /// The date, as the node that answers knows it.
    pub date: String,
    /// The cluster time, as in the histories of tasks. It is the same at every node.
    pub at_ms: u64,
    /// The id of the node that the event is about, or on which it happened.
    pub node: Option<String>,
    /// The name of that node.
    pub label: Option<String>,
    /// The task, session, schedule or kind that the event is about. `None` if it is about the node.
    pub subject: Option<String>,
    /// The event as a sentence.
    pub text: String,
}

/// Events in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct ClusterEvents<T = ClusterEvent> {
    /// The schema of this document.
    pub schema: Schema,
    /// The events. Empty if there were none until the wait expired.
    pub events: Vec<T>,
    /// The value of `after` for the next request.
    pub next: String,
    /// True if there are further events already.
    pub has_more: bool,
    /// The place up to which events may be missing, because the node no longer has all of them.
    pub missing_up_to: Option<String>,
}

/// The data of the events `gap` and `progress` of a stream: a place in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EventPlace {
    /// The place. After `gap`, events up to here may be missing. After `progress`, all events up to here were sent.
    pub up_to: String,
}
