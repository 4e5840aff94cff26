//! `tenure sem`: runs a command with permits of a semaphore.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_state::{RightId, RightKind};

use super::claim::{FOREVER, myself};
use super::under::{OnSuccess, Under, run_under};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// `tenure sem NAME LIMIT -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the semaphore
    #[arg(value_parser = parse::name)]
    name: String,
    /// Total number of permits
    limit: u32,
    /// Number of permits to take
    #[arg(short = 'n', long, default_value_t = 1)]
    count: u32,
    #[command(flatten)]
    under: Under,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (count, limit) = (Some(args.count), Some(args.limit));
    let claim = NewClaim { count, limit, value: myself(), ..NewClaim::default() };
    run_under(frame, RightId::new(RightKind::Semaphore, args.name), claim, FOREVER, args.under, &OnSuccess::Release)
        .await
}
