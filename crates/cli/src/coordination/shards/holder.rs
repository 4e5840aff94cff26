//! The main loop of `tenure shards NAME --count N -- CMD`: it keeps one command running for each grant of its session.
//!
//! A *grant* gives this process one shard, under a fencing token. To move a shard, the cluster *revokes* the grant. The
//! holder then stops the shard's command, and *releases* the shard. An *order* (`RunnerCommand`) tells a command to
//! run, stop or be killed.
//!
//! After each event, the holder compares its grants with its commands, and starts, stops and releases what differs.
//!
//! # Invariants
//!
//! * A shard has at most one command here, even if it is granted again with a new fencing token.
//! * A shard is released only after all processes of its command have ended.
//! * The session is closed only after all commands have ended. After an error, no shard is released on its own: closing
//!   the session releases them all.

use std::collections::BTreeMap;
use std::pin::pin;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use nix::sys::signal::Signal;
use tenure_api::coordination::shards;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{NewShardMember, ShardGrant, ShardMembership};
use tenure_protocol::client::GuardPolicy;
use tokio::sync::watch;

use super::runner::{RunnerCommand, ShardRunner};
use super::shard_session::{MemberReport, ShardSession};
use crate::coordination::held_session::{label_for, signals};
use crate::coordination::rights::under::Under;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// Joins a set of shards, and runs the commands until a signal or an error ends the membership. `under` has the flags
/// for the session and the command to run.
pub(super) async fn run(
    set: &str,
    new: &NewShardMember,
    under: &Under,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?.stale(false);
    let label = label_for(shards::GET.path(set));
    let (mut session, grace) = under.open(&cluster, &label).await?;
    let held = async {
        let runner = ShardRunner::new(set, &mut session, &under.command, new.count, grace, &frame.output)?;
        let member = ShardSession { cluster: runner.session.cluster(), set, session: runner.session.id() };
        let joined = member.join(new).await?;
        frame.output.note(format!("joined `{set}` as {}", member.session));
        ShardHolder::new(&runner).hold(&member, joined).await
    };
    let result = held.await;
    session.release(&result, &frame.output).await;
    result
}

struct ShardHolder<'a> {
    runner: &'a ShardRunner<'a>,
    /// The latest grants, by shard.
    grants: BTreeMap<u32, ShardGrant>,
    /// The commands that are running or waiting for their restart, by shard.
    commands: BTreeMap<u32, ShardCommand>,
    /// The futures that drive these commands. Each returns its shard.
    command_futures: FuturesUnordered<LocalBoxFuture<'a, (u32, Result<(), Diagnostic>)>>,
    /// The order for all commands. Any other than [`RunnerCommand::Run`] means that the member leaves.
    order: RunnerCommand,
    /// The shards to release, and whether this member is leaving the set. `ShardSession::report` sends each change to
    /// the cluster.
    report: watch::Sender<MemberReport>,
    result: Result<Exit, Diagnostic>,
}

/// The command of one grant.
struct ShardCommand {
    fence: u64,
    order: watch::Sender<RunnerCommand>,
}

impl<'a> ShardHolder<'a> {
    fn new(runner: &'a ShardRunner<'a>) -> Self {
        let (grants, commands, command_futures, report) = Default::default();
        Self { runner, grants, commands, command_futures, order: RunnerCommand::Run, report, result: Ok(Exit::OK) }
    }

    /// Handles events until the member leaves and its last command has ended.
    async fn hold(mut self, member: &ShardSession<'_>, joined: ShardMembership) -> Result<Exit, Diagnostic> {
        let (session, mut signals) = (self.runner.session, signals()?);
        // `changed` returns the next state of the membership. `reported` sends the reports, and matters only if it
        // fails. `expired` returns shortly before the session would expire.
        let mut changed = pin!(member.changed(joined.revision).fuse());
        let mut reported = pin!(member.report(self.report.subscribe()).fuse());
        let mut expired = pin!(session.must_stop(GuardPolicy::COMMAND).fuse());
        self.on_membership(joined);
        while self.order == RunnerCommand::Run || !self.commands.is_empty() {
            self.reconcile();
            tokio::select! {
                membership = &mut changed => match membership {
                    Ok(membership) => {
                        if membership.is_member {
                            changed.set(member.changed(membership.revision).fuse());
                        }
                        self.on_membership(membership);
                    }
                    Err(error) => self.fail(error, RunnerCommand::Stop),
                },
                Some((shard, result)) = self.command_futures.next() => self.on_end(shard, result),
                Some(signal) = signals.recv() => self.on_signal(signal),
                Err(error) = &mut reported => self.fail(error, RunnerCommand::Stop),
                // The session is about to expire. Each command's guardian, the process that supervises it, also kills
                // it at this time. This branch is for a frozen guardian, and for a member without commands.
                () = &mut expired => self.fail(self.runner.lost(session.end_reason()), RunnerCommand::Kill),
            }
        }
        self.result
    }

    fn on_membership(&mut self, membership: ShardMembership) {
        self.grants = membership.grants.into_iter().map(|grant| (grant.shard, grant)).collect();
        if !membership.is_member {
            self.fail(
                self.runner.lost("the session has ended, or another client has removed it from the set"),
                RunnerCommand::Kill,
            );
        }
    }

    fn on_end(&mut self, shard: u32, result: Result<(), Diagnostic>) {
        self.commands.remove(&shard);
        if let Err(error) = result {
            self.fail(error, RunnerCommand::Stop);
        }
    }

    /// Forwards a notification signal to the commands. The first other signal stops them, and a second one kills them.
    fn on_signal(&mut self, signal: Signal) {
        match signal {
            Signal::SIGUSR1 | Signal::SIGUSR2 | Signal::SIGWINCH => self.runner.pass_on(signal),
            _ if self.order == RunnerCommand::Run => {
                self.runner.output.note(format!("received {signal}; stopping the commands and leaving the set"));
                self.order = RunnerCommand::Stop;
            }
            // A terminal that closes may send SIGHUP twice, which is no request to kill.
            Signal::SIGHUP => {}
            _ => {
                self.order = RunnerCommand::Kill;
                if let Ok(exit) = &mut self.result {
                    *exit = if signal == Signal::SIGTERM { Exit::TERMINATED } else { Exit::INTERRUPTED };
                }
            }
        }
    }

    /// Leaves the set because of an error. The first error is reported, except that the loss of the shards replaces an
    /// earlier internal error, because it explains that error.
    fn fail(&mut self, error: Diagnostic, order: RunnerCommand) {
        // The stricter order wins: `Run` < `Stop` < `Kill`.
        self.order = self.order.max(order);
        if self.result.as_ref().err().is_none_or(|first| (first.code, error.code) == (Code::Internal, Code::Lost)) {
            self.result = Err(error);
        }
    }

    /// Brings the commands in line with the grants, and reports the shards that may move.
    fn reconcile(&mut self) {
        for (shard, command) in &self.commands {
            let order = self.order.max(match self.grants.get(shard).filter(|grant| grant.fence == command.fence) {
                Some(grant) if grant.is_revoked => RunnerCommand::Stop,
                Some(_) => RunnerCommand::Run,
                None => RunnerCommand::Kill,
            });
            command.order.send_if_modified(|last| std::mem::replace(last, order) != order);
        }
        let without_command = self.grants.values().filter(|grant| !self.commands.contains_key(&grant.shard));
        let (revoked, new): (Vec<_>, Vec<_>) = without_command.cloned().partition(|grant| grant.is_revoked);
        let is_draining = self.order != RunnerCommand::Run;
        if !is_draining {
            new.into_iter().for_each(|grant| self.start(grant));
        }
        if self.result.is_ok() {
            let stopped = revoked.iter().map(|grant| grant.fence).collect();
            self.report.send_replace(MemberReport { is_draining, stopped });
        }
    }

    fn start(&mut self, ShardGrant { shard, fence, .. }: ShardGrant) {
        let (order, orders) = watch::channel(RunnerCommand::Run);
        self.commands.insert(shard, ShardCommand { fence, order });
        self.command_futures
            .push(self.runner.run(shard, fence, orders).map(move |result| (shard, result)).boxed_local());
    }
}
