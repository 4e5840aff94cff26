//! Starts and polls a [`MaintenancePass`] over the files of this node or of other nodes.
//!
//! For example, a new voter asks all nodes to repair their missing copies. A pass can take longer than one request may.
//! So the caller chooses a random id, the *round*, and repeats the request with that id until the pass has ended.
//!
//! A pass reports its `Backlog`: the files that it has not dealt with, and the *obstacle*, the reason why they remain.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_actors::links::cluster::{FileAnswer, FileQuestion};
use tenure_protocol::NodeId;
use tenure_protocol::files::{Backlog, Input, MaintenancePass};
use tokio::time::{Instant, timeout_at};

use super::{CONCURRENT_NODES, Files, join_limited};

impl Files {
    /// Starts or polls a pass on any node, including this one. Waits up to a second for the pass to end.
    pub(crate) async fn poll_pass(&self, node: NodeId, pass: MaintenancePass, round: u64) -> Result<Backlog, String> {
        if node == self.peers.me {
            return Ok(self.poll_own_pass(pass, round).await);
        }
        // `Tend` is the message that starts or polls a pass.
        match self.peers.ask(node, &FileQuestion::Tend { chore: pass, round }).await? {
            FileAnswer::Backlog(backlog) => Ok(backlog),
            other => Err(self.peers.refusal(node, other)),
        }
    }

    /// Runs a pass on all members and voters. Returns the name of each node that has not finished in time, with the
    /// reason.
    pub(crate) async fn run_pass_everywhere(&self, pass: MaintenancePass, wait: Duration) -> Vec<(String, String)> {
        let deadline = Instant::now() + wait;
        let mut nodes = BTreeSet::from_iter(self.peers.voters().await);
        nodes.extend(self.peers.directory.others().into_iter().map(|peer| peer.node).chain([self.peers.me]));
        let rounds = Vec::from_iter(nodes.iter().map(|node| timeout_at(deadline, self.run_pass(*node, pass))));
        let results = join_limited(CONCURRENT_NODES, rounds).await;
        let reasons = results
            .into_iter()
            .map(|result| result.map_or_else(|_| Some("it has not finished yet".into()), Result::err));
        nodes
            .into_iter()
            .zip(reasons)
            .filter_map(|(node, reason)| Some((self.peers.distinct_name_of(node), reason?)))
            .collect()
    }

    /// Returns the result of a round on this node, or its progress after [`POLL_WAIT`].
    pub(super) async fn poll_own_pass(&self, pass: MaintenancePass, round: u64) -> Backlog {
        self.step(Input::OrderPass { pass, round });
        self.wait_until(POLL_WAIT, |machine| !machine.backlog(pass, round).is_working).await;
        self.machine().backlog(pass, round)
    }

    /// Runs a new pass on a node, and waits for it. The error says why work remains. The caller must set a timeout.
    async fn run_pass(&self, node: NodeId, pass: MaintenancePass) -> Result<(), String> {
        let round = rand::random();
        loop {
            let backlog = self.poll_pass(node, pass, round).await?;
            if !backlog.is_working {
                return backlog.obstacle.map_or(Ok(()), Err);
            }
        }
    }
}

/// Time for which a request waits for the end of its round.
const POLL_WAIT: Duration = Duration::from_secs(1);
