//! `tenure actor`: the verbs for durable actors.

use api::diagnostic::Diagnostic;

use super::actor::{self, Address};
use super::{dead_letters, lists, messages};
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;

/// The verbs under `actor`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Send a message to an actor, and print its reply; exits with 1 if the actor fails
    ///
    /// The message takes effect once, even if a node fails meanwhile. If no reply comes within --timeout, the actor may
    /// still handle it. With --once, it is safe to repeat the command.
    Call(messages::Args),
    /// Store a message in the mailbox of an actor, and print its id
    ///
    /// If the message fails again and again, it becomes a dead letter.
    Send(messages::Args),
    /// List the kinds of actor and the singletons, or the actors of one kind
    Ls(lists::Args),
    /// Show one actor with its state, host and timers
    Show(Address),
    /// Remove the state, the timers and the waiting messages of an actor
    Rm(Address),
    /// List, replay and drop dead letters: messages that failed for good and had no caller to tell
    #[command(subcommand)]
    Dead(dead_letters::Verb),
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Call(args) => messages::call(&args, frame).await?,
        Verb::Send(args) => messages::send(&args, frame).await?,
        Verb::Ls(args) => lists::run(args, frame).await?,
        Verb::Show(address) => actor::show(&address, frame).await?,
        Verb::Rm(address) => actor::remove(&address, frame).await?,
        Verb::Dead(verb) => dead_letters::run(verb, frame).await?,
    }
    Ok(Exit::OK)
}
