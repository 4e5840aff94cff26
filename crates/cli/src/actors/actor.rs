//! `tenure actor show` and `tenure actor rm`: the stored data of one actor.

use std::fmt;

use tenure_api::actors::actor;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::Actor;

use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, json_in_a_line, or_dash};
use crate::shell::times;

/// The kind and the key of an actor.
#[derive(Debug, clap::Args)]
pub struct ActorArgs {
    /// Actor type, which determines the code that handles the actor's messages
    #[arg(value_parser = parse::name)]
    kind: String,
    /// Key of the actor, such as the name of an account
    #[arg(value_parser = parse::name)]
    key: String,
}

impl ActorArgs {
    /// Returns the parameters for the path of an endpoint.
    pub(super) fn path(&self) -> (&str, &str) {
        (&self.kind, &self.key)
    }
}

impl fmt::Display for ActorArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the actor `{}` of type `{}`", self.key.escape_debug(), self.kind.escape_debug())
    }
}

pub(super) async fn show(address: &ActorArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let actor = frame.cluster()?.call(actor::GET, address.path(), &()).await?;
    if actor.state.is_none() && actor.waiting == 0 && actor.timers.is_empty() {
        return Err(Diagnostic::new(Code::NotFound, format!("nothing is stored for {address}"))
            .hint("`tenure actor ls KIND` lists the actors of a type"));
    }
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.exact_json(actor),
        Format::Name => frame.output.line(actor.key),
        Format::Table | Format::Wide => describe(&actor, &frame.output),
    }
    Ok(())
}

fn describe(actor: &Actor, output: &Output) {
    let line = |name: &str, value: String| {
        output.line(format!("{} {value}", output.paint(Paint::Dim, &format!("{name:<10}"))));
    };
    line("actor", format!("{}  {}", actor.kind, actor.key));
    line("host", format!("{}  shard {}  fence {}", or_dash(actor.node.as_ref()), actor.shard, or_dash(actor.fence)));
    line("waiting", actor.waiting.to_string());
    for timer in &actor.timers {
        line("timer", format!("{}  in {}", timer.name, times::rounded(timer.left_ms)));
    }
    if let Some(version) = actor.version {
        line("written", format!("at revision {}  by version {version}", actor.revision));
    }
    line("state", or_dash(actor.state.as_ref().map(|state| json_in_a_line(state.as_str()))));
}

pub(super) async fn remove(address: &ActorArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let removed = frame.cluster()?.call(actor::REMOVE.document(), address.path(), &()).await?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(removed),
        Format::Name => frame.output.line(&removed.key),
        Format::Table | Format::Wide => frame.output.line(format!("removed {address}")),
    }
    Ok(())
}
