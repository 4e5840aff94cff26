//! The actor that drives the master: it assigns attempts to workers.

use tenure_protocol::effects::Event;
use tenure_protocol::master::{Input, Mastership};

use crate::links::Credit;
use crate::machine_driver::MachineDriver;
use crate::mailbox::Recipient;

/// An input for the state machine. If it came from a peer, it holds flow-control credit of the link, which the peer
/// gets back when the input has been handled.
pub(crate) struct Message(pub(crate) Input, pub(crate) Credit);

/// The actor.
pub(crate) struct MasterActor {
    driver: MachineDriver<Mastership>,
    /// The results of attempts that have arrived since the last other input of this batch. They are passed on together,
    /// because otherwise the first one would get a log entry of its own.
    results: Vec<Input>,
}

impl Recipient for MasterActor {
    type Message = Message;
    const NAME: &'static str = "master";

    fn handle(&mut self, Message(input, _credit): Message) {
        if input.is_result() {
            self.results.push(input);
        } else {
            self.pass_results();
            self.step(input);
        }
    }

    fn end_batch(&mut self) {
        self.pass_results();
        self.driver.end_batch();
    }
}

impl MasterActor {
    pub(crate) fn new(driver: MachineDriver<Mastership>) -> Self {
        Self { driver, results: Vec::new() }
    }

    fn pass_results(&mut self) {
        let results = std::mem::take(&mut self.results);
        if !results.is_empty() {
            self.step(Input::Results(results));
        }
    }

    fn step(&mut self, input: Input) {
        self.driver.step(input, |event| match event {
            Event::Warning(line) => tracing::warn!("{line}"),
            Event::Note(line) => tracing::info!("{line}"),
            other => tracing::debug!(?other, "event ignored"),
        });
    }
}
