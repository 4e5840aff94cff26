//! The actor that drives the master: it assigns attempts to workers.

use protocol::effects::Event;
use protocol::master::{Input, Mastership};

use crate::links::Credit;
use crate::machine_driver::MachineDriver;
use crate::mailbox::Recipient;

/// An input for the state machine, and the credit that its sender gets back when it has been handled.
pub(crate) struct Message(pub(crate) Input, pub(crate) Credit);

/// The actor.
pub(crate) struct Master {
    pub(crate) driver: MachineDriver<Mastership>,
}

impl Recipient for Master {
    type Message = Message;
    const NAME: &'static str = "master";

    fn handle(&mut self, Message(input, _credit): Message) {
        self.driver.step(input, |event| match event {
            Event::Note(line) => tracing::info!("{line}"),
            other => tracing::debug!(?other, "event ignored"),
        });
    }

    fn end_batch(&mut self) {
        self.driver.end_batch();
    }
}
