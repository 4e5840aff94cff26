//! The operations that a schedule needs from a test cluster.

use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;
use tenure_platform::switches::Switches;
use tenure_protocol::{Profile, Revision};
use tenure_sdk::error::Error;

use super::{Holder, Timeline};
use crate::ProxyState;

/// A test cluster. Each operation does the same as the test cluster's public method of that name, but adds no note to
/// the timeline.
#[expect(async_fn_in_trait, reason = "a schedule runs on one thread, so its futures need not be `Send`")]
#[expect(clippy::missing_errors_doc, reason = "every error ends the schedule, and fails the test")]
pub trait Target {
    /// Returns the record of the faults.
    fn timeline(&self) -> &Timeline;

    /// Returns the timing profile of the nodes.
    fn profile(&self) -> Profile;

    /// Returns the nodes that are neither stopped nor paused.
    fn running(&self) -> Vec<usize>;

    /// Returns the nodes that vote, including the stopped ones. The list is empty if they are not known.
    async fn voters(&self) -> Vec<usize>;

    /// Returns the holders that are or may be copies of the program under test, with their nodes.
    async fn holders(&self) -> Result<Vec<Holder>, Error>;

    /// Returns the present revision of the cluster.
    async fn revision(&self) -> Result<Revision, Error>;

    /// Returns the switches of a node's client.
    fn switches(&self, node: usize) -> Switches;

    /// Kills these nodes together.
    fn kill(&mut self, nodes: &[usize]);

    /// Shuts a node down gracefully.
    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic>;

    /// Starts these stopped nodes, without waiting until they are ready.
    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic>;

    /// Freezes a node.
    fn pause(&mut self, node: usize);

    /// Lets a frozen node continue.
    fn resume(&mut self, node: usize);

    /// Interrupts or restores the link between two nodes. Returns true if it was interrupted before.
    fn set_cut(&mut self, pair: (usize, usize), is_cut: bool) -> Result<bool, Diagnostic>;

    /// Returns true if the nodes have proxies.
    fn has_proxies(&self) -> bool {
        false
    }

    /// Returns the environment variable of a proxy to which no node has ever connected.
    fn unused_proxy(&self) -> Option<String> {
        None
    }

    /// Sets the state of a node's proxies, and returns their previous state.
    fn set_proxies(&mut self, _node: usize, _state: ProxyState) -> ProxyState {
        ProxyState::Open
    }

    /// Lets time pass. Meanwhile, restarts the processes that exit because of a fault, and fails for any other exit.
    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic>;

    /// Waits until the running nodes work, as far as the remaining faults allow.
    async fn settle(&mut self) -> Result<(), Diagnostic>;

    /// Watches the processes after the last round, until a fault can excuse none of their exits. A process that a crash
    /// has broken may exit only some time after its start.
    async fn await_probation(&mut self) -> Result<(), Diagnostic> {
        Ok(())
    }
}
