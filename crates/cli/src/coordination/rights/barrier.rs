//! `tenure barrier`: waits until enough clients have arrived.

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_state::{RightId, RightKind};
use tokio::time::Instant;

use super::claim::{FOREVER, claim_once, myself};
use crate::coordination::held_session::HeldSession;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;

/// `tenure barrier NAME PARTIES`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the barrier
    #[arg(value_parser = parse::name)]
    name: String,
    /// Number of clients that must arrive before the barrier opens
    parties: u32,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let session = HeldSession::open(&cluster, None, "barrier").await?;
    let claim = NewClaim { parties: Some(args.parties), value: myself(), ..NewClaim::default() };
    let wait = frame.timeout.unwrap_or(FOREVER);
    // Unlike other primitives, a barrier is not claimed again after a lost session: it may have opened meanwhile, and
    // this party would then count for the next round.
    let passed = claim_once(
        &session,
        &RightId::new(RightKind::Barrier, args.name.as_str()),
        claim,
        Instant::now() + wait.min(FOREVER),
    )
    .await;
    session.close().await;
    let passed = passed.map_err(|error| match (error.code, frame.timeout) {
        // `Held` means that the claim was still waiting when the time ran out.
        (Code::Held, Some(timeout)) => {
            let why = format!(
                "the barrier `{}` has not opened within {}",
                args.name.escape_debug(),
                parse::duration_text(timeout)
            );
            Diagnostic::new(Code::Timeout, why)
                .hint("this client has stopped waiting; run the command again, with a longer --timeout")
        }
        _ => error,
    })?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(passed),
        // Exactly one of the clients that pass together "leads": the one whose claim was granted first.
        _ => frame.output.line(if passed.leads == Some(true) { "leads" } else { "passed" }),
    }
    Ok(Exit::OK)
}
