//! The actor that drives the master: it assigns attempts to workers.

use protocol::effects::Event;
use protocol::master::{Input, Mastership};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::links::Credit;
use crate::machine_driver::MachineDriver;

/// An input for the state machine, and the credit that its sender gets back when it has been handled.
pub(crate) struct Message(pub(crate) Input, pub(crate) Credit);

impl ractor::Message for Message {}

/// The actor. Its data is in the [`MachineDriver`].
pub(crate) struct Master;

impl Actor for Master {
    type Msg = Message;
    type State = MachineDriver<Mastership>;
    type Arguments = MachineDriver<Mastership>;

    async fn pre_start(
        &self,
        _: ActorRef<Message>,
        driver: MachineDriver<Mastership>,
    ) -> Result<Self::State, ActorProcessingErr> {
        Ok(driver)
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        Message(input, _credit): Message,
        driver: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        driver.step(input, |event| match event {
            Event::Note(line) => tracing::info!("{line}"),
            other => tracing::debug!(?other, "event ignored"),
        });
        Ok(())
    }
}
