//! The flags with which `tenure dev` runs a copy of the user's program beside each node.
//!
//! The purpose is to test that program under faults. In the help text, *the schedule* is the fault schedule: the
//! sequence of faults that the test injects. It is unrelated to the schedules that submit tasks.

use std::ffi::OsString;

use tenure_api::diagnostic::Diagnostic;
use tenure_harness::{Application, Testbed};

/// The program and its connections.
#[derive(Debug, clap::Args)]
pub(super) struct ProgramArgs {
    /// Give each copy of the command a free TCP port in this environment variable, and wait until it listens there
    #[arg(long, value_name = "VARIABLE", requires = "command", value_parser = variable)]
    port: Vec<String>,
    /// Put a TCP proxy between each copy of the command and HOST:PORT or a URL, such as its database. The copy gets the
    /// address of its proxy in the environment variable, and the schedule disturbs its connections
    #[arg(long, value_name = "VARIABLE=ADDRESS", requires = "command", value_parser = proxy)]
    proxy: Vec<(String, String)>,
    /// A program to test with `--chaos` or `--control`. One copy runs beside each node, reaches that node through
    /// `TENURE_NODES`, and shares its faults
    #[arg(last = true, value_name = "COMMAND", requires = "faults")]
    command: Vec<OsString>,
}

impl ProgramArgs {
    /// Starts the copies, if there is a command, and waits until they listen at their ports.
    pub(super) async fn start(&self, testbed: &mut Testbed) -> Result<(), Diagnostic> {
        let Some((program, arguments)) = self.command.split_first() else { return Ok(()) };
        let (arguments, ports, proxies) = (arguments.to_vec(), self.port.clone(), self.proxy.clone());
        testbed.start_copies(program.into(), &Application { arguments, ports, proxies, ..Application::default() }).await
    }
}

fn variable(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains('=') || text.starts_with(|first: char| first.is_ascii_digit()) {
        return Err("give the name of an environment variable, such as PORT".into());
    }
    Ok(text.to_owned())
}

fn proxy(text: &str) -> Result<(String, String), String> {
    let (name, address) = text.split_once('=').ok_or("use for example DATABASE=localhost:5432")?;
    Ok((variable(name)?, address.to_owned()))
}
