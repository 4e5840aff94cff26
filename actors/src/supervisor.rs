//! Supervision of the actors: if one of them ends, the node stops and reports the reason.
//!
//! No actor is restarted. An actor that fails has met a bug, and the state of its state machine cannot be trusted. Only
//! a restart of the whole process is known to be safe: it rebuilds everything from disk and keeps the promises that it
//! finds there. The user or the service manager restarts the process.

use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};

use crate::fatal::Fatal;

/// The parent of all actors of a node.
pub(crate) struct Supervisor;

/// Tells the supervisor that the node stops on purpose, so that its actors may end.
pub(crate) struct Stopping;

impl ractor::Message for Stopping {}

pub(crate) struct State {
    fatal: Fatal,
    is_stopping: bool,
}

impl Actor for Supervisor {
    type Msg = Stopping;
    type State = State;
    type Arguments = Fatal;

    async fn pre_start(&self, _: ActorRef<Stopping>, fatal: Fatal) -> Result<State, ActorProcessingErr> {
        Ok(State { fatal, is_stopping: false })
    }

    async fn handle(&self, _: ActorRef<Stopping>, _: Stopping, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.is_stopping = true;
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Stopping>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                state.fatal.raise(format!("actor {} failed: {error}", actor.get_id()));
            }
            SupervisionEvent::ActorTerminated(actor, _, reason) if !state.is_stopping => {
                let reason = reason.unwrap_or_else(|| "no reason given".into());
                state.fatal.raise(format!("actor {} ended: {reason}", actor.get_id()));
            }
            _ => {}
        }
        Ok(())
    }
}
