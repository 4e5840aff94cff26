//! `tenure once`: runs a command unless it has succeeded before.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_state::{RightId, RightKind};

use super::claim::{FOREVER, myself};
use super::under::{OnSuccess, Under, run_under};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// `tenure once KEY -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Idempotency key that identifies the work
    #[arg(value_parser = parse::name)]
    key: String,
    #[command(flatten)]
    under: Under,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    // The library records the same outcome for work that returns nothing.
    let done = OnSuccess::Settle("null");
    let claim = NewClaim { value: myself(), ..NewClaim::default() };
    run_under(frame, RightId::new(RightKind::Once, args.key), claim, FOREVER, args.under, &done).await
}
