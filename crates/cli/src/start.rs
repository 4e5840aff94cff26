//! The entry points of the commands.
//!
//! An `async fn` is compiled in the crate that awaits it. These functions box the futures, so the commands are compiled
//! in this crate, which is optimised for size and built in parallel with the library. Otherwise they would be compiled
//! in the binary's crate, which is built last.

use futures_util::future::LocalBoxFuture;
use tenure_api::diagnostic::Diagnostic;

use crate::access;
use crate::actors;
use crate::cluster;
use crate::coordination;
use crate::keys;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::tasks;
use crate::tasks::task_name::TaskName;

/// A command that runs until it has its exit code.
pub type CommandFuture<'a> = LocalBoxFuture<'a, Result<Exit, Diagnostic>>;

/// The arguments of a command.
pub trait Start {
    /// Returns the work of the command.
    fn start(self, frame: &CommandFrame) -> CommandFuture<'_>;
}

/// Implements [`Start`] for the arguments of commands, with the functions that run them.
#[macro_export]
macro_rules! commands {
    ($($arguments:ty => $run:path,)*) => {$(
        impl $crate::start::Start for $arguments {
            fn start(self, frame: &$crate::shell::frame::CommandFrame) -> $crate::start::CommandFuture<'_> {
                Box::pin($run(self, frame))
            }
        }
    )*};
}

commands! {
    access::join_token::Verb => access::join_token::run,
    access::token::Verb => access::token::run,
    actors::actor_verb::Verb => actors::actor_verb::run,
    cluster::events::Args => cluster::events::run,
    cluster::members::Args => cluster::members::run,
    cluster::quota::Args => cluster::quota::run,
    cluster::roster::MasterVerb => cluster::roster::master,
    cluster::roster::NodeVerb => cluster::roster::node,
    cluster::status::Args => cluster::status::run,
    coordination::rights::barrier::Args => coordination::rights::barrier::run,
    coordination::rights::counter::Verb => coordination::rights::counter::run,
    coordination::rights::elect::Args => coordination::rights::elect::run,
    coordination::rights::group::Verb => coordination::rights::group::run,
    coordination::rights::lock::Args => coordination::rights::lock::run,
    coordination::rights::once::Args => coordination::rights::once::run,
    coordination::rights::queue::Verb => coordination::rights::queue::run,
    coordination::rights::right::Verb => coordination::rights::right::run,
    coordination::rights::sem::Args => coordination::rights::sem::run,
    coordination::session::Verb => coordination::session::run,
    coordination::shards::Args => coordination::shards::run,
    keys::kv::Verb => keys::kv::run,
    keys::zookeeper::Import => keys::zookeeper::import,
    keys::zookeeper::ExportTarget => keys::zookeeper::export,
    tasks::kind::Verb => tasks::kind::run,
    tasks::limit::Verb => tasks::limit::run,
    tasks::map::job::Verb => tasks::map::job::run,
    tasks::map::Args => tasks::map::run,
    tasks::run::Args => tasks::run::run,
    tasks::schedule::Verb => tasks::schedule::run,
    tasks::steps::script::Args => tasks::steps::script::run,
    tasks::submit::Args => tasks::submit::run,
    tasks::task_verb::Verb => tasks::task_verb::run,
    tasks::worker::Verb => tasks::worker::run,
}

/// Starts `tenure top`, which has no arguments.
pub fn top(frame: &CommandFrame) -> CommandFuture<'_> {
    Box::pin(cluster::top::run(frame))
}

/// Starts `tenure explain`.
pub fn explain(task: TaskName, frame: &CommandFrame) -> CommandFuture<'_> {
    Box::pin(tasks::explain::run(task, frame))
}
