//! `tenure actor call` and `tenure actor send`: messages for a durable actor.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use tenure_api::actors::messages::{CALL, SEND};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{NewMessage, TurnOutcome, millis};

use super::actor::ActorArgs;
use crate::shell::frame::CommandFrame;
use crate::shell::output::json_in_a_line;
use crate::shell::value::{ByteSource, ShortForms};

/// `tenure actor call|send KIND KEY JSON`
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    /// Message as JSON; `-` reads it from stdin, and `@FILE` from a file
    #[arg(value_name = "JSON", required_unless_present = "file", conflicts_with = "file")]
    message: Option<OsString>,
    /// Read the message from this file, `-` for stdin
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Idempotency key. A second message to this actor with the same key is not handled again, and receives the first
    /// response. Reusing the key for a different method is an error. If the handler of a call fails, the key can be
    /// used again
    #[arg(long, visible_alias = "idempotency-key", value_parser = parse::name, value_name = "IDEMPOTENCY_KEY")]
    once: Option<String>,
    /// Minimum retention period of the idempotency key, up to 30d [default: 1h]
    #[arg(long, value_parser = parse::duration, value_name = "TIME", requires = "once")]
    keep: Option<Duration>,
}

pub(super) async fn call(args: &Args, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let answer = frame.cluster()?.deliver(CALL, args.actor.path(), args.read(frame)?).await;
    let answer = answer.map_err(|error| args.with_hint(error))?;
    if frame.output.is_json() {
        frame.output.exact_json(&answer);
    } else if let Some(reply) = &answer.reply {
        frame.output.line(json_in_a_line(reply.as_str()));
    }
    if answer.outcome == TurnOutcome::Replied {
        return Ok(());
    }
    let failure = answer.failure.unwrap_or_default();
    let verb = if failure.rejection.is_some() { "rejected the message" } else { "failed" };
    let why = format!("{} {verb}: {}", args.actor, failure.detail);
    Err(Diagnostic::new(Code::TaskFailed, why).hint("the message has changed nothing"))
}

pub(super) async fn send(args: &Args, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let sent = frame.cluster()?.deliver(SEND.document(), args.actor.path(), args.read(frame)?).await;
    let sent = sent.map_err(|error| args.with_hint(error))?;
    if frame.output.is_json() {
        frame.output.json(sent);
    } else {
        frame.output.line(&sent.id);
    }
    Ok(())
}

impl Args {
    /// Reads the message, and checks that it is JSON.
    fn read(&self, frame: &CommandFrame) -> Result<NewMessage, Diagnostic> {
        // The short forms are `-` for stdin and `@FILE` for a file. After `--`, the argument is taken literally.
        let short = if frame.is_last_literal { ShortForms::None } else { ShortForms::StdinAndFile };
        let source = ByteSource::of(self.message.as_deref(), self.file.as_deref(), short).expect("clap asks for one");
        let message = serde_json::from_slice(&parse::text_of_file(&source.read()?)).map_err(|error| {
            Diagnostic::new(Code::MalformedJson, format!("the message is not JSON: {error}"))
                .hint(r#"protect its quotes from the shell, as in '"balance"' or '{"deposit": 5}'"#)
        })?;
        Ok(NewMessage { message, once: self.once.clone(), keep_ms: self.keep.map(millis) })
    }

    /// Says how to continue if the outcome of the message is unknown.
    fn with_hint(&self, error: Diagnostic) -> Diagnostic {
        match (error.maybe_applied, &self.once) {
            (false, _) => error,
            (true, Some(_)) => error.hint("repeat the command with the same --once; the message takes effect once"),
            (true, None) => {
                error.hint("the actor may still handle the message; a retry is safe only if it was sent with --once")
            }
        }
    }
}
