//! A sidecar: one copy of the user's program, in any language, which runs beside one node of a test cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use nix::unistd::Pid;

use crate::child::Child;
use crate::error::{StartError, io};
use crate::wiring::Wiring;
use crate::{Application, Processes};

/// The copy beside one node.
#[derive(Debug)]
pub(super) struct Sidecar {
    program: PathBuf,
    /// The name and the HTTP address of its node.
    label: String,
    node: SocketAddr,
    pub(super) log: PathBuf,
    /// `None` while the test has stopped it.
    pub(super) child: Option<Child>,
    pub(super) wiring: Wiring,
}

impl Sidecar {
    pub(super) fn new(
        program: PathBuf,
        application: Application,
        nodes: &Processes,
        index: usize,
    ) -> Result<Self, StartError> {
        let (label, node) = (nodes.label(index).to_owned(), nodes.http(index));
        let log = nodes.folder().join(format!("{label}-program.log"));
        Ok(Self { program, label, node, log, child: None, wiring: Wiring::new(application)? })
    }

    pub(super) fn start(&mut self) -> Result<(), StartError> {
        let mut command = Command::new(&self.program);
        // The credentials of another cluster would be refused, and Python would lose its buffered output in a crash.
        command.env_remove("TENURE_TOKEN").env_remove("TENURE_CA").env("PYTHONUNBUFFERED", "1");
        command.env("TENURE_NODES", self.node.to_string()).env("TENURE_COPY", &self.label);
        self.wiring.configure(&mut command);
        self.child = Some(Child::spawn(command, &self.log).map_err(io(format!("start {}", self.program.display())))?);
        Ok(())
    }

    /// Returns true if this process belongs to the copy.
    pub(super) fn includes(&self, pid: u32) -> bool {
        self.child
            .as_ref()
            .zip(i32::try_from(pid).ok())
            .is_some_and(|(child, pid)| pid > 0 && child.includes(Pid::from_raw(pid)))
    }
}
