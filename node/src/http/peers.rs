//! Requests of this node to another node, for data that only the other one has.
//!
//! Gossip tells this node the HTTP addresses of the others. With the secret of the cluster, this node proves that it may
//! ask, and the other one that it may answer.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::NodeId;

use super::HttpState;
use super::client::{Cluster, Credentials, Reply, Request};
use crate::diagnostic::{Code, Diagnostic};
use crate::node_access::{Presence, name_of};

impl HttpState {
    /// Reads a path of another node. A good answer may take as long as `wait`.
    pub(super) async fn ask_node(&self, node: NodeId, path: &str, wait: Duration) -> Result<Reply, Diagnostic> {
        let members = self.node.members();
        let name = name_of(&members, node);
        let gone = |why: String| Diagnostic::new(Code::NotFound, why);
        let Some(member) = members.iter().find(|member| member.node == node) else {
            return Err(gone(format!("the node {name} is not in the cluster any more")));
        };
        match member.presence {
            Presence::Alive | Presence::Suspect => {}
            Presence::Unreachable => return Err(gone(format!("the node {name} does not answer"))),
            Presence::Left => return Err(gone(format!("the node {name} has left the cluster"))),
        }
        let Some(address) = &member.http else {
            return Err(gone(format!("the node {name} serves no HTTP")));
        };
        let is_local = address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
        if is_local && member.link.ip() != self.node.identity().link.ip() {
            let why = format!("the node {name} serves HTTP only on its own machine, at {address}");
            return Err(gone(why).hint("ask there, or give the nodes an --http address for other machines"));
        }
        let mut causes = Vec::new();
        for (client, address) in self.clients(address, is_local)? {
            match client.waiting(wait).send_to(&address, Request::get(path).waits(wait)).await {
                Err(error) if matches!(error.code, Code::Unreachable | Code::Deadline) => causes.extend(error.causes),
                answer => return answer,
            }
        }
        // The client need not ask further nodes, because they would ask the same one.
        let unreached = gone(format!("the node {name} does not answer")).hint("try again when it is back");
        Err(causes.into_iter().fold(unreached, Diagnostic::cause))
    }

    /// Returns the ways to reach a node, likely ones first. Only the node itself knows if it uses HTTPS.
    fn clients(&self, address: &str, is_local: bool) -> Result<Vec<(Cluster, String)>, Diagnostic> {
        let plain = Cluster::new([address.to_owned()]).timeout(PATIENCE);
        let Some(keyring) = &self.keyring else { return Ok(vec![(plain, address.to_owned())]) };
        let secure = plain.clone().with(Credentials::default().secret(keyring.clone())?);
        let mut clients = vec![(secure.clone(), address.to_owned())];
        if is_local {
            clients.push((secure, format!("https://{address}")));
        } else if !self.is_private {
            // The nodes are `insecure`, as this one is.
            clients.push((plain, address.to_owned()));
        }
        Ok(clients)
    }
}

/// Time limit for an answer, in addition to the time for which the other node may wait.
const PATIENCE: Duration = Duration::from_secs(3);
