//! `tenure lock`: runs a command under a lock.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_state::{RightId, RightKind};

use super::claim::myself;
use super::under::{OnSuccess, Under, run_under};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// `tenure lock NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the lock
    #[arg(value_parser = parse::name)]
    name: String,
    /// Wait for the lock instead of failing if it is held. To limit the wait, give a time, as in --wait=5s. While the
    /// cluster has no quorum, --timeout is added to this time
    #[arg(long, num_args = 0..=1, default_missing_value = "1000d", require_equals = true, value_parser = parse::duration, value_name = "TIME")]
    wait: Option<Duration>,
    /// Take a shared (read) lock, which several clients can hold at the same time
    #[arg(long)]
    shared: bool,
    #[command(flatten)]
    under: Under,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let wait = args.wait.unwrap_or_default();
    let claim = NewClaim { shared: args.shared, value: myself(), ..NewClaim::default() };
    let result =
        run_under(frame, RightId::new(RightKind::Lock, args.name), claim, wait, args.under, &OnSuccess::Release).await;
    result.map_err(|error| match error.code {
        Code::Held if wait.is_zero() => error.hint("add --wait to wait until the lock is free"),
        Code::Held => error
            .cause(format!("it was not released within {}", parse::duration_text(wait)))
            .hint("use --wait without a duration to wait until the lock is free"),
        _ => error,
    })
}
