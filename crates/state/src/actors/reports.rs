//! Checks and applies the reports in which hosts record the turns of their actors.
//!
//! Suppose that a host freezes during a turn, loses its shard, and reports the turn after another host has run the same
//! message. That report must change nothing. So each report names the fencing token of the host's grant, and the
//! *stamp* of the mailbox, which changes whenever its first message or the actor's state may have changed.
//!
//! `judge_report` first checks the sender with `admit_report`, and then applies the report's `HostWork`. The messages
//! in a mailbox are called *letters*. The host of a durable actor (`SetPurpose::Actors`) can report:
//!
//! * `Turns` or `TurnsUnder`: it has run the first letters, and these are the results. The second variant adds the
//!   actor type's own retry policy.
//! * `Begin`: it is about to run letters that an earlier host may have crashed on. Counting these *takeovers* reveals a
//!   message that kills every host.
//! * `Release`: it gives up its shard. Each turn that is still running becomes a *holdover*, which the host may report
//!   later although it has lost the shard.
//!
//! The host of a singleton reports in two stages instead:
//!
//! * `Take` removes letters from the mailbox before the host passes them to the singleton. In place of each reply, the
//!   state stores the placeholder `Owed`, with the host's fencing token.
//! * `Reply` replaces one such placeholder with the singleton's reply.
//!
//! # Invariants
//!
//! * A report counts only under a live grant or holdover of its session (H3 in `docs/internals/rules.md`), and only for
//!   the present stamp of the mailbox (H4). So a late or repeated one changes nothing.

use bytes::Bytes;

use super::bounds::{MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_TAKEOVERS};
use super::holdovers::Holdover;
use super::records::{Actors, LetterContent, Mailbox, MailboxPhase, Reply};
use super::turns::{HostCode, check_room, done, value_of};
use super::{ActorAnswer, ActorFailure, ActorId, HostReport, HostWork, TakenMessages};
use crate::bounds::check_size;
use crate::mutants::{Bug, is_on};
use crate::types::{Fence, MessageId, SessionId};
use crate::{ClusterChange, SetId, SetPurpose, State, Step};

impl State {
    /// Applies the reports of the host with this session, and returns the answer for it.
    pub(super) fn judge_reports(
        &mut self,
        host: (&SetId, SessionId),
        reports: &[HostReport],
        changes: &mut Vec<ClusterChange>,
    ) -> ActorAnswer {
        let (mut accepted, mut taken) = (Vec::with_capacity(reports.len()), None::<TakenMessages>);
        for report in reports {
            let letters = match report.work {
                HostWork::Take(last) if self.rules().ends_abandoned_calls() => {
                    let singleton = ActorId { kind: host.0.clone(), key: report.key.clone() };
                    Some(self.actors.live_letters(&singleton, last, self.time))
                }
                _ => None,
            };
            let is_accepted = self.judge_report(host, report, changes);
            accepted.push(is_accepted);
            if let Some(letters) = letters.filter(|_| is_accepted) {
                taken.get_or_insert_default().extend(letters);
            }
        }
        match taken {
            Some(taken) => ActorAnswer::Taken(accepted, taken),
            None => ActorAnswer::Judged(accepted),
        }
    }

    /// Applies one report of the host with this session. Returns true if it was accepted.
    fn judge_report(
        &mut self,
        (kind, session): (&SetId, SessionId),
        report: &HostReport,
        changes: &mut Vec<ClusterChange>,
    ) -> bool {
        let (actor, fence) = (&ActorId { kind: kind.clone(), key: report.key.clone() }, report.fence);
        let Some(code_version) = self.admit_report(actor, session, report, changes) else { return false };

        let is_current =
            |mailbox: &Mailbox| mailbox.phase == MailboxPhase::Ready(report.stamp) || is_on(Bug::IgnoresStamps);
        // `None` if the mailbox has changed since the host read it. Only releases and replies count then.
        let mailbox = self.actors.mailboxes.get(actor).copied().filter(is_current);

        // A singleton's reply is checked against these. `room` is the quota that this actor type may still use.
        let (room, quota) = (self.room_for_hosts(kind), self.quota);
        let names_actual_quota = self.rules().names_actual_quota();

        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        match (kind.purpose, &report.work, mailbox) {
            (SetPurpose::Actors, HostWork::Release(running), _) => {
                // Each of the `running` batches gets a copy of this holdover, with its own stamp.
                let template =
                    Holdover { session, fence, stamp: report.stamp, version: code_version, since: self.time };
                self.release_shard(actor, template, running, changes)
            }
            (SetPurpose::Actors, HostWork::Begin, Some(mailbox)) => {
                self.actors.count_takeover(actor, mailbox, fence, step)
            }
            // `turns` is `None` unless the work is `Turns` or `TurnsUnder`.
            (SetPurpose::Actors, work, Some(_)) => work.turns().is_some_and(|(turns, retry)| {
                self.record_turns(actor, HostCode { version: code_version, retry }, turns, changes)
            }),
            (SetPurpose::Singleton, HostWork::Take(last), Some(_)) => {
                // Remove the letters up to `last`. `complete` removes one letter for each reply that it is given.
                let taken = self.actors.letters_of(actor).take(MAX_BATCH_MESSAGES).filter(|(id, _)| id <= last).count();
                self.actors.complete(actor, std::iter::repeat_n(LetterContent::Owed(fence), taken), step);
                true
            }
            (SetPurpose::Singleton, HostWork::Reply(id, result), _) => {
                // `done` wraps a result as a stored reply. If the value does not fit, a failure is stored instead.
                let len = value_of(result).map_or(0, Bytes::len);
                let fits = check_size(len, MAX_ACTOR_VALUE).and_then(|()| check_room(len as u64, room.bytes));
                let content = match fits {
                    Ok(()) => done(result),
                    Err(why) => {
                        // The message names the full prefix or the cluster's actual quota.
                        let why = if names_actual_quota { quota.named_in(room.explain_in_words(why)) } else { why };
                        done(&Err(ActorFailure::Refused(why.to_string())))
                    }
                };
                self.actors.store_singleton_reply(*id, fence, content, step)
            }
            // The stamp is outdated, or the work does not fit this sort of actor.
            _ => false,
        }
    }

    /// Returns the version of the host's code if the host may report on this actor. If the report has the turns of a
    /// holdover, this also ends the holdover.
    fn admit_report(
        &mut self,
        actor: &ActorId,
        session: SessionId,
        report: &HostReport,
        changes: &mut Vec<ClusterChange>,
    ) -> Option<u32> {
        let Some(&holdover) = self.actors.holdovers.turns.get(actor) else {
            // This is the usual case: the report must come from the present holder of the actor's shard.
            let (host, grant) = self.rights.shards.holder(&actor.kind, actor.shard())?;
            let is_holder = (host.session, grant.fence) == (session, report.fence);
            return (is_holder || is_on(Bug::CommitsWithoutFence)).then_some(host.version);
        };
        // During a holdover, only the former host may report on this actor, and only the turns that it was running.
        if (holdover.session, holdover.fence, holdover.stamp) != (session, report.fence, report.stamp)
            || report.work.turns().is_none()
        {
            return None;
        }
        self.actors.holdovers.take(actor);
        // An operator may have removed the actor during the turn, which makes the report outdated. Messages that have
        // arrived since then get a new stamp, which wakes the present host.
        if self.actors.mailboxes.get(actor)?.phase != MailboxPhase::Ready(holdover.stamp) {
            self.actors.renew_stamp(actor, &mut Step { time: self.time, revision: &mut self.revision, changes });
            return None;
        }
        Some(holdover.version)
    }
}

impl Actors {
    /// Counts a host that takes over the first message from an earlier host. If too many hosts have done so, it fails
    /// the message and returns false.
    fn count_takeover(&mut self, actor: &ActorId, mailbox: Mailbox, fence: Fence, step: &mut Step<'_>) -> bool {
        // The pair is the number of takeovers so far, and the fencing token of the host that made the last one.
        match mailbox.takeovers {
            // This host has been counted already.
            (_, last) if last == fence => {}
            (MAX_TAKEOVERS.., _) => {
                self.give_up_first(actor, ActorFailure::KillsHosts, step);
                return false;
            }
            (0, _) => self.set_mailbox(actor, Mailbox { takeovers: (1, fence), ..mailbox }),
            (count, _) => {
                // This is at least the second takeover. Any message of the batch may be the one that crashes its hosts,
                // so the letters up to the batch's last one (`singly_through`) are delivered one by one.
                let singly_through = self.last_of_first(actor, MAX_BATCH_MESSAGES);
                self.set_mailbox(actor, Mailbox { takeovers: (count + 1, fence), singly_through, ..mailbox });
            }
        }
        true
    }

    /// Stores the reply of a singleton. Returns false unless the instance with this fencing token has taken the call
    /// and has not replied yet.
    fn store_singleton_reply(
        &mut self,
        id: MessageId,
        fence: Fence,
        content: LetterContent,
        step: &mut Step<'_>,
    ) -> bool {
        if self.replies.get(&id).is_none_or(|reply| reply.content != LetterContent::Owed(fence)) {
            return false;
        }
        let owed = self.take_reply(id).expect("found above");
        self.add_reply(id, Reply { content, ..owed });
        step.changes.push(ClusterChange::Replied(id));
        true
    }
}
