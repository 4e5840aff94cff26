//! `tenure join-token`: lets workers join without the secret of the cluster.

use std::time::Duration;

use tenure_api::access::join_tokens;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::{WantedJoinToken, millis};

use crate::access::secret::protect_stdout;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// The verbs under `join-token`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Print a join token, which lets one worker join the cluster
    ///
    /// Save the token in a file on the worker's machine, and start the worker with `tenure node --join-token FILE`. The
    /// node that handles this request must have the cluster secret, and must serve HTTPS, or HTTP on loopback.
    New {
        /// Role of the joining node. A worker runs tasks, but never stores the log or votes
        #[arg(long, value_enum, default_value = "worker")]
        role: JoinRole,
        /// Time for which the token is valid, up to 12h
        #[arg(long, value_parser = parse::duration, default_value = "10m", value_name = "TIME")]
        ttl: Duration,
    },
}

/// The role of a node that joins with a token.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum JoinRole {
    /// Runs tasks.
    Worker,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (Verb::New { role, ttl }, output) = (verb, &frame.output);
    // If stdout is a file, make it private before the token is written to it.
    protect_stdout()?;
    let role = match role {
        JoinRole::Worker => "worker".to_owned(),
    };
    let wanted = WantedJoinToken { role, ttl_ms: millis(ttl) };
    let token = frame.cluster()?.call(join_tokens::CREATE.document(), (), &wanted).await?;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(token),
        Format::Name | Format::Table | Format::Wide => {
            output.line(&token.token);
            output.note(format!(
                "save this token in a file on the new machine, and start it with `tenure node --cluster {} \
                 --join-token FILE --listen ADDR`",
                token.cluster
            ));
        }
    }
    Ok(Exit::OK)
}
