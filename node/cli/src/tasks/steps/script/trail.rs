//! The files in which the steps of one attempt tell each other of their failures.
//!
//! One file has a line for each [`Event`], and each name has a file with its last [`Failure`].

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::failure::{Failure, Position, digest};
use super::order::{Event, Order, Process};
use crate::shell::exit::Exit;

/// The trail of an attempt, as one run of a step sees it.
pub(super) struct Trail {
    folder: PathBuf,
    events: File,
    /// The failures of other steps that this run is built on, by name.
    pub(super) built_on: Vec<(String, Failure)>,
}

impl Trail {
    /// Notes the beginning of a run.
    pub(super) fn begin(folder: PathBuf, name: &str) -> io::Result<Self> {
        let events = File::options().read(true).append(true).create(true).open(folder.join("events"))?;
        let mut trail = Self { folder, events, built_on: Vec::new() };
        let process = Process { id: Pid::this().as_raw(), parent: Pid::parent().as_raw() };
        trail.events.lock()?;
        let mut order = trail.read()?;
        trail.end_killed(&mut order)?;
        let others = order.failures_before(process).filter(|other| *other != name);
        trail.built_on = others.filter_map(|other| Some((other.to_owned(), trail.last_failure(other)?))).collect();
        trail.append(name, Event::Began(process))?;
        trail.events.unlock()?;
        Ok(trail)
    }

    pub(super) fn note(&self, name: &str, event: Event) -> io::Result<()> {
        self.events.lock()?;
        self.append(name, event).and(self.events.unlock())
    }

    pub(super) fn last_failure(&self, name: &str) -> Option<Failure> {
        serde_json::from_slice(&fs::read(self.folder.join(digest(name))).ok()?).ok()
    }

    pub(super) fn set_last_failure(&self, name: &str, failure: &Failure) -> io::Result<()> {
        fs::write(self.folder.join(digest(name)), failure.encode())
    }

    fn read(&mut self) -> io::Result<Order> {
        let (mut order, mut lines) = (Order::default(), Vec::new());
        self.events.read_to_end(&mut lines)?;
        let events = lines.split(|byte| *byte == b'\n').flat_map(serde_json::from_slice::<(String, Event)>);
        events.for_each(|(name, event)| order.apply(&name, event));
        Ok(order)
    }

    /// Notes the failures of the runs that were killed before they could do so.
    fn end_killed(&self, order: &mut Order) -> io::Result<()> {
        let killed = order.running().filter(|(_, process)| kill(Pid::from_raw(process.id), None) == Err(Errno::ESRCH));
        for name in Vec::from_iter(killed.map(|(name, _)| name.to_owned())) {
            self.set_last_failure(&name, &Failure::new(Position::after(self.last_failure(&name)), KILLED, &[]))?;
            self.append(&name, Event::Failed)?;
            order.apply(&name, Event::Failed);
        }
        Ok(())
    }

    fn append(&self, name: &str, event: Event) -> io::Result<()> {
        (&self.events).write_all((serde_json::to_string(&(name, event))? + "\n").as_bytes())
    }
}

/// The exit code that a shell shows after SIGKILL.
const KILLED: Exit = Exit(137);
