//! Supervision of the actors: if one of them ends, the node stops and reports the reason.
//!
//! No actor is restarted. An actor that fails has met a bug, and the state of its state machine cannot be trusted. Only
//! a restart of the whole process is known to be safe: it rebuilds everything from disk and keeps the promises that it
//! finds there. The user or the service manager restarts the process.
//!
//! A supervisor has the name `tenure.KIND/NODE.NUMBER`, and a child appends its own, for example `/master`. The
//! registry of ractor is global, and a process may run several nodes, even with the same id. `NUMBER` keeps their names
//! apart.

use std::sync::atomic::{AtomicU64, Ordering};

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use tenure_protocol::NodeId;

use crate::fatal::Fatal;

/// The parent of the actors of a node, of a remote client, or of the links.
pub(crate) struct Supervisor;

/// Tells the supervisor that the node stops on purpose, so that its actors may end.
pub(crate) struct ShutdownFlag;

impl ractor::Message for ShutdownFlag {}

pub(crate) struct SupervisorState {
    fatal: Fatal,
    is_stopping: bool,
}

impl Supervisor {
    /// Starts a supervisor that raises `fatal` when one of its children ends.
    pub(crate) async fn start(kind: &str, node: NodeId, fatal: Fatal) -> ActorRef<ShutdownFlag> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let name = format!("tenure.{kind}/{node}.{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Self::spawn(Some(name), Self, fatal).await.expect("the name is unique, and the start cannot fail").0
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Supervisor {
    type Msg = ShutdownFlag;
    type State = SupervisorState;
    type Arguments = Fatal;

    async fn pre_start(&self, _: ActorRef<ShutdownFlag>, fatal: Fatal) -> Result<SupervisorState, ActorProcessingErr> {
        Ok(SupervisorState { fatal, is_stopping: false })
    }

    async fn handle(
        &self,
        _: ActorRef<ShutdownFlag>,
        _: ShutdownFlag,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        state.is_stopping = true;
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<ShutdownFlag>,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let name = |actor: &ActorCell| actor.get_name().unwrap_or_else(|| child_name(&myself, actor.get_id()));
        match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                state.fatal.raise(format!("actor {} failed: {error}", name(&actor)));
            }
            SupervisionEvent::ActorTerminated(actor, _, reason) if !state.is_stopping => {
                let reason = reason.unwrap_or_else(|| "no reason given".into());
                state.fatal.raise(format!("actor {} ended: {reason}", name(&actor)));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns the full name of a child of this supervisor.
pub(crate) fn child_name(supervisor: &ActorCell, child: impl std::fmt::Display) -> String {
    format!("{}/{child}", supervisor.get_name().unwrap_or_default())
}
