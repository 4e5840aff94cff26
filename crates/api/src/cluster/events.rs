//! The endpoint for cluster events, and its responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::Schema;

endpoints! {
    group "cluster";

    /// Read the events of the cluster, in causal order.
    LIST: Endpoint<(), EventsQuery, ClusterEvents> = GET "/v1/events", "listEvents" {
        .header_after("after", "Last-Event-ID", "The same as `after`. It takes precedence if both are given.")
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
        /// Returns the events after the event with this id.
        after: Option<String>,
        /// Selects only events whose subject begins with this string, and events about the cluster itself.
        prefix: Option<String>,
        /// The maximum time to wait for an event, up to one minute.
        wait: Option<Duration>,
        /// Returns a stream of events instead of a single response.
        watch: bool,
    }
}

rows!(ClusterEvents<ClusterEvent>);

/// An event of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterEvent {
    /// The position of the event in the log, such as `120-1`. Ids are ordered in the same way as the events.
    pub id: String,
    /// The machine-readable name of the event, for example `master.elected`.
    pub name: String,
    /// The wall-clock time of the event, according to the responding node.
    pub date: String,
    /// The cluster time, as in the histories of tasks. It is the same at every node.
    pub at_ms: u64,
    /// The id of the node that the event is about, or on which it happened.
    pub node: Option<String>,
    /// The name of that node.
    pub label: Option<String>,
    /// The task, session, schedule or task type that the event is about. Null if the event is about the node.
    pub subject: Option<String>,
    /// A human-readable description of the event.
    pub text: String,
}

/// A page of events, in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "T: Default + Serialize + schemars::JsonSchema"))]
#[serde(default)]
pub struct ClusterEvents<T = ClusterEvent> {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The events. Empty if none occurred before the wait expired.
    pub events: Vec<T>,
    /// The value of `after` for the next request.
    pub next: String,
    /// True if more events are already available.
    pub has_more: bool,
    /// The position up to which events may be missing, because the node has discarded some of them.
    pub missing_up_to: Option<String>,
}

/// The data of the `gap` and `progress` events of a stream: a position in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EventPlace {
    /// The position. In a `gap` event, events up to this position may be missing. In a `progress` event, all events up
    /// to this position have been sent.
    pub up_to: String,
}
