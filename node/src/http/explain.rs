//! The time limit for an answer of the cluster, and the explanation if none comes, as far as this node can give it.

use std::time::Duration;

use axum::http::HeaderMap;
use protocol::effects::Part;
use protocol::{ClusterId, NodeId, replica};

use super::{HttpState, access, stale};
use crate::client::Client;
use crate::diagnostic::{Code, Diagnostic};
use crate::error::Error;
use crate::gossip::IF_RECOVERED;
use crate::node_access::{Member, NodeAccess, Presence, name_of};
use crate::waiting;

impl HttpState {
    /// Returns a client with the permissions of the request and its time limit (`X-Timeout-Ms`). The default is five
    /// seconds.
    pub(super) fn client(&self, headers: &HeaderMap) -> Client {
        let asked = headers.get("x-timeout-ms").and_then(|value| value.to_str().ok()?.parse().ok());
        let timeout = asked.map_or(TIMEOUT, Duration::from_millis).min(TIMEOUT_MAX);
        let client = access::limited(self.node.client()).timeout(timeout);
        if stale::is_asked(headers) { client.stale() } else { client }
    }

    /// Waits for an answer. If there is none, the error explains the problem.
    pub(super) async fn answer<T>(&self, call: impl IntoFuture<Output = Result<T, Error>>) -> Result<T, Diagnostic> {
        match call.await {
            Ok(answer) => Ok(answer),
            Err(Error::NoQuorum { maybe_applied, waited, .. }) => {
                Err(self.no_quorum(waited).await.maybe_applied(maybe_applied))
            }
            Err(Error::Busy) => Err(self.node.client().busy()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the reason why there is no working master, as far as this node knows it.
    pub(super) async fn no_quorum(&self, waited: Duration) -> Diagnostic {
        let Some(status) = self.node.status().await else { return super::cluster::not_running() };
        self.node.unled(&status, &format!("no master answered within {waited:.1?}"))
    }
}

impl dyn NodeAccess {
    /// Returns the reason why there is no working master, as this node sees it. `otherwise` is the message if no other
    /// problem is visible.
    pub(crate) fn unled(&self, status: &replica::Status, otherwise: &str) -> Diagnostic {
        if let Some(wait) = &status.waits_for {
            return waiting::in_words(wait);
        }
        if status.cluster == ClusterId::NONE {
            return Diagnostic::new(Code::NoQuorum, "no cluster yet: this node is about to create or join one")
                .hint("try again; `tenure members` shows the known nodes");
        }
        let (members, foreigners) = (self.members(), self.foreigners());
        let presence = |node| members.iter().find(|member| member.node == node).map(|member| member.presence);
        // A node without the log knows the voters only from their own gossip.
        let voters: Vec<NodeId> = match status.part {
            Part::Outside => {
                let is_voter = |member: &&Member| member.part == Part::Voter && !foreigners.contains_key(&member.node);
                members.iter().filter(is_voter).map(|member| member.node).collect()
            }
            Part::Learner | Part::Voter => status.voters.clone(),
        };
        let (here, gone): (Vec<NodeId>, Vec<NodeId>) =
            voters.iter().copied().partition(|node| presence(*node) == Some(Presence::Alive));
        let need = voters.len() / 2 + 1;
        let master = status.leader.map(|node| name_of(&members, node));
        if let Some(index) = status.lacks.filter(|_| here.len() >= need) {
            let message = format!("{otherwise}; this node lacks the committed entry {index}");
            let hint = "an election takes a moment; if none succeeds, start the last master with its data folder; \
                        if its data is lost";
            return Diagnostic::new(Code::NoQuorum, message)
                .hint(format!("{hint}: {}", waiting::RECOVER))
                .master(master);
        }
        if here.len() >= need {
            return Diagnostic::new(
                Code::NoQuorum,
                format!("{otherwise}; {} of {} voters are alive", here.len(), voters.len()),
            )
            .hint("an election takes a moment; try again")
            .master(master);
        }
        let names: Vec<_> = here.iter().map(|node| name_of(&members, *node)).collect();
        let message =
            format!("no quorum: {} of {} voters answer ({}); need {need}", here.len(), voters.len(), names.join(", "));
        let is_beside_another = foreigners.keys().any(|node| presence(*node) == Some(Presence::Alive));
        // This node looks for the others at the addresses of its last run.
        let is_unseen = |node: &NodeId| !members.iter().any(|member| member.node == *node);
        let hint = if is_beside_another {
            format!("{IF_RECOVERED}; if not: {}", no_majority())
        } else if gone.iter().any(is_unseen) {
            format!(
                "if their addresses changed, start this node again with `--join` and the new ones; otherwise {}",
                no_majority()
            )
        } else {
            no_majority()
        };
        let diagnostic = Diagnostic::new(Code::NoQuorum, message).hint(hint).master(master);
        let mut gone: Vec<_> = gone.into_iter().map(|node| (name_of(&members, node), node)).collect();
        gone.sort();
        let diagnostic = gone.into_iter().fold(diagnostic, |diagnostic, (name, node)| {
            let seen = members.iter().find(|member| member.node == node);
            diagnostic.cause(match seen {
                Some(member) => format!("{name} {}  {}", member.link, member.presence.as_str()),
                None => format!("{name}  not seen since this node started"),
            })
        });
        foreigners.into_iter().fold(diagnostic, |diagnostic, (node, theirs)| {
            let name = name_of(&members, node);
            diagnostic.cause(format!("{name}  is in another cluster of this name, {theirs}"))
        })
    }
}

/// Returns the remedy for a missing majority of voters.
fn no_majority() -> String {
    let stale =
        "start the missing voters with their data; until then, `--stale` reads this node's data (`?stale` over HTTP)";
    format!("{stale}; if a majority lost its data for good: {}", waiting::RECOVER)
}

/// Time limit for the cluster's answer, if the request does not set one.
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
