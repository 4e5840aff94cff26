//! `tenure group`: joins a group, and lists its members.
//!
//! `join` runs a command in one of two ways. By default, `run_under` treats the membership like a lock: it starts the
//! command after joining, and stops it if the membership is lost. With `--rejoin` or a health check, `run_registered`
//! keeps the command running, and a `GroupRegistration` joins and leaves the group beside it.
//!
//! `Under` holds the command line to run and the flags for the session. The command runs below a *guardian*, a separate
//! process that supervises it.

use nix::sys::signal::Signal;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::NewClaim;
use tenure_protocol::Nanos;
use tenure_state::{RightId, RightKind};
use tokio::sync::watch;

use super::claim::FOREVER;
use super::health::HealthCheck;
use super::holders;
use super::registration::GroupRegistration;
use super::under::{GRACE, OnSuccess, Under, run_under};
use crate::coordination::guardian::{GuardedCommand, GuardedEnd, GuardianWatch};
use crate::coordination::held_session::signals;
use crate::coordination::terminal::Terminal;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::queue_stderr;

/// The verbs under `group`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Run a command, and be a member of a group for as long as it runs
    ///
    /// By default, the command is stopped if the membership is lost, for example in an outage of the cluster. For a
    /// service that must keep running, use --rejoin or --health-check.
    Join {
        /// Name of the group
        #[arg(value_parser = parse::name)]
        name: String,
        /// Value shown to clients that list the group
        #[arg(long, default_value = "", hide_default_value = true)]
        value: String,
        /// Start the command immediately and keep it running, even if the cluster is unavailable. Join the group as
        /// soon as possible, and again whenever the membership has ended
        #[arg(long)]
        rejoin: bool,
        #[command(flatten)]
        health: HealthCheck,
        #[command(flatten)]
        under: Under,
    },
    /// List the members of a group
    Ls {
        /// Name of the group
        #[arg(value_parser = parse::name)]
        name: String,
        /// Print the members again whenever they change
        #[arg(long)]
        watch: bool,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Join { name, value, rejoin, health, under } if rejoin || health.is_checked() => {
            let group = RightId::new(RightKind::Group, name);
            let mut registration = GroupRegistration::new(frame.cluster()?, group, value, under.ttl, &frame.output);
            let result = run_registered(&mut registration, &health, &under, frame).await;
            registration.leave().await;
            result
        }
        Verb::Join { name, value, under, .. } => {
            let claim = NewClaim { value, ..NewClaim::default() };
            run_under(frame, RightId::new(RightKind::Group, name), claim, FOREVER, under, &OnSuccess::Release).await
        }
        Verb::Ls { name, watch: true } => {
            holders::watch(&RightId::new(RightKind::Group, name), holders::MEMBER_COLUMNS, frame).await
        }
        Verb::Ls { name, watch: false } => {
            let group = frame.cluster()?.holders(&RightId::new(RightKind::Group, name)).await?;
            holders::print(&group, holders::MEMBER_COLUMNS, &frame.output);
            Ok(Exit::OK)
        }
    }
}

/// Runs a command that does not depend on its membership. It is listed while it is healthy and has not got SIGTERM.
async fn run_registered(
    registration: &mut GroupRegistration<'_>,
    health: &HealthCheck,
    under: &Under,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    // The command shares stderr and may fill it, so a thread writes the messages of this process.
    queue_stderr();
    let mut signals = signals()?;
    // The session and the fencing token can change while the command runs, so these variables are removed.
    let environment = [("TENURE_FENCE", None), ("TENURE_SESSION", None)];
    // The command does not depend on a session, so its guardian gets no expiry, only the grace period.
    let limit = (Nanos::NEVER, under.grace.unwrap_or(GRACE));
    let mut guarded = GuardedCommand::start(&under.command, &environment, limit, GuardianWatch::Direct(None)).await?;
    // The command's process group is in the foreground of the terminal until this value is dropped.
    let _terminal = Terminal::lend(guarded.group());

    // True while this process should be a member. The health checks write it, and the registration follows it.
    let (is_wanted, wanted) = watch::channel(false);
    let mut membership = std::pin::pin!(registration.follow(wanted));
    let mut checks = std::pin::pin!(health.report(&is_wanted, &frame.output));
    let mut is_draining = false;
    loop {
        tokio::select! {
            ended = guarded.ended() => return match ended? {
                GuardedEnd::Guarded(code) => Ok(Exit(code)),
                GuardedEnd::Unguarded => {
                    let why = "the command was stopped, because the process that supervises it was killed";
                    Err(Diagnostic::new(Code::Lost, why))
                }
            },
            never = &mut membership => match never {},
            never = &mut checks, if !is_draining => match never {},
            Some(signal) = signals.recv() => {
                // Leave the group while the command shuts down, and keep the health checks from joining it again.
                if signal == Signal::SIGTERM {
                    is_draining = true;
                    is_wanted.send_replace(false);
                }
                guarded.forward(signal);
            }
        }
    }
}
