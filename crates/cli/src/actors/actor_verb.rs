//! `tenure actor`: the verbs for durable actors.

use tenure_api::diagnostic::Diagnostic;

use super::actor::{self, ActorArgs};
use super::{dead_letters, lists, messages};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// The verbs under `actor`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Send a message to an actor, and print its reply; exits with 1 if the actor fails
    ///
    /// The message takes effect once, even if a node fails during the call. If no reply arrives within --timeout, the
    /// actor may still handle the message later. To make it safe to repeat the command, pass an idempotency key with
    /// --once.
    Call(messages::Args),
    /// Put a message in an actor's mailbox without waiting for a reply, and print the message's id
    ///
    /// A message that fails repeatedly becomes a dead letter. See `tenure actor dead`.
    Send(messages::Args),
    /// List the actor types and singletons, or the actors of one type
    Ls(lists::Args),
    /// Show one actor with its state, host and timers
    Show(ActorArgs),
    /// Remove an actor's state, timers and pending messages
    Rm(ActorArgs),
    /// List, replay and drop dead letters: messages that failed permanently while no caller was waiting for a reply
    #[command(subcommand)]
    Dead(dead_letters::Verb),
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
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
