//! Time limits of requests that wait for an event. Clients and the nodes that answer them use the same limits.

use std::time::Duration;

/// Time after which a client repeats a request that waits for an event. The event may be far off, so a missing response
/// is no failure. The repeated request replaces the earlier one at the node.
pub(crate) const AWAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a node keeps a request that waits for an event or for the response of another node. It is several
/// times as long as a client takes to repeat the request.
pub(crate) const HOLD: Duration = Duration::from_secs(6);

/// The longest delay until a node notices that it has kept a request for long enough.
pub(crate) const SWEEP: Duration = Duration::from_millis(1_500);

/// Time within which a node that serves a watch reports, even if nothing has changed. A longer silence is a failure.
pub(crate) const WATCH_TIMEOUT: Duration = Duration::from_secs(9);

/// The report that nothing has changed has one second to reach the client.
const _: () = assert!(HOLD.as_millis() + SWEEP.as_millis() + 1_000 <= WATCH_TIMEOUT.as_millis());
const _: () = assert!(2 * AWAIT_TIMEOUT.as_millis() < HOLD.as_millis());
