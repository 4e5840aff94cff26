//! The route `/v1/nodes/{node}/hand-over`, and the check that the removal of a node loses no files.
//!
//! Suppose that n3 has the only copy of a command's output. Before n3 is removed, it *hands over* such files, so that
//! another place has them. Its *backlog* is the files that remain. A hand-over may outlast a request, so it has a
//! random id, the *round*, with which a client polls it. If files cannot be handed over, the backlog's `obstacle` says
//! why.
//!
//! There are three entry points. A client polls `hand_over`, the removal of a node calls `check_handed_over`, and a
//! drain calls `ask_to_hand_over` only to begin the hand-over and count its files.

use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::cluster::roster::{self, HandOver, HandOverQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::Name;
use tenure_api::text::counted;
use tenure_protocol::NodeId;
use tenure_protocol::files::{Backlog, MaintenancePass};
use tenure_state::{Operation, RosterChange};

use super::roster::Aim;
use crate::cluster::node_access::Presence;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(roster::HAND_OVER, hand_over);
}

async fn hand_over(state: HttpState, headers: HeaderMap, node: Name, query: HandOverQuery) -> HandlerResult<HandOver> {
    // Several nodes may have this name. `Aim::Removal` chooses the same one as a removal would.
    let node = state.find(&node, Aim::Removal, &headers).await?.node;
    let round = query.round.unwrap_or_else(rand::random);
    let Backlog { files, bytes, is_working, obstacle } = state.backlog(node, round).await?;
    let mut answer = HandOver::default();
    (answer.node, answer.label, answer.round) = (node.to_string(), state.node.name_of(node), round);
    (answer.files, answer.bytes, answer.is_working, answer.obstacle) = (files, bytes, is_working, obstacle);
    Ok(answer)
}

impl HttpState {
    /// Lets a node hand its files over for a moment, and returns an error if any remain.
    pub(super) async fn check_handed_over(&self, node: NodeId, round: Option<u32>) -> HandlerResult<()> {
        let (round, begin) = (round.unwrap_or_else(rand::random), Instant::now());
        let mut backlog = self.backlog(node, round).await?;
        // This loop does not spin, because each poll waits at the node.
        while backlog.is_working && begin.elapsed() < WAIT {
            backlog = self.backlog(node, round).await?;
        }
        let (name, files) = (self.node.name_of(node), counted(backlog.files, "file"));
        let (message, remedy) = match backlog {
            Backlog { is_working: true, .. } => (
                format!("{name} is still handing over {files}"),
                format!("repeat the command, or the request with `?round={round}`"),
            ),
            Backlog { files: 0, .. } => return Ok(()),
            _ => (
                format!("{name} cannot hand over {files}"),
                "remove the cause, or the jobs with these outputs".to_owned(),
            ),
        };
        let hint = format!("{remedy}; `tenure node remove --force` accepts the loss");
        Err(backlog.obstacle.into_iter().fold(Diagnostic::new(Code::Conflict, message).hint(hint), Diagnostic::cause))
    }

    /// Begins or polls a hand-over at a node, which waits a second for its end. The caller checks the permission.
    pub(crate) async fn ask_to_hand_over(&self, node: NodeId, round: u32) -> Result<Backlog, String> {
        let files = self.node.files().ok_or("the asked node exchanges no files")?;
        let answer = tokio::time::timeout(WAIT, files.poll_pass(node, MaintenancePass::HandOver, round.into())).await;
        answer.unwrap_or_else(|_| Err(format!("{} does not answer", self.node.name_of(node))))
    }

    /// Like [`Self::ask_to_hand_over`], after checking that the client may remove the node. If the node does not
    /// respond, the backlog has the number of outputs that only this node had, as it last reported through gossip.
    async fn backlog(&self, node: NodeId, round: u32) -> HandlerResult<Backlog> {
        admission::allow_write(&Operation::Roster(RosterChange::Remove(node)))?;
        Ok(self.ask_to_hand_over(node, round).await.unwrap_or_else(|why| {
            let is_alive = self.node.members().iter().any(|it| it.node == node && it.presence == Presence::Alive);
            let files = self.node.last_alarms(node).sole_outputs.map_or(0, u64::from);
            // A node that is down and has reported no such outputs has nothing to hand over, so no obstacle is shown.
            Backlog { files, obstacle: (is_alive || files > 0).then_some(why), ..Backlog::default() }
        }))
    }
}

/// Time for which a request waits for a hand-over, or for one response of its node.
const WAIT: Duration = Duration::from_secs(3);
