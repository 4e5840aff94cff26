//! `tenure elect`: runs a command when this client has won an election.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_state::{RightId, RightKind};

use super::claim::{FOREVER, myself};
use super::under::{OnSuccess, Under, run_under};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// `tenure elect NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the election
    #[arg(value_parser = parse::name)]
    name: String,
    /// Value shown to clients that observe the election [default: host name and process id]
    #[arg(long)]
    value: Option<String>,
    #[command(flatten)]
    under: Under,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let claim = NewClaim { value: args.value.unwrap_or_else(myself), ..NewClaim::default() };
    run_under(frame, RightId::new(RightKind::Election, args.name), claim, FOREVER, args.under, &OnSuccess::Release)
        .await
}
