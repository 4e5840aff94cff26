//! The simulated application of a host: it handles events, runs handlers and makes client calls.

use super::*;
use crate::checks::resources::Holder;
use crate::host::KINDS;

impl World {
    pub(super) fn publish(&mut self, at: usize, event: Event) {
        if self.is_told && !matches!(event, Event::Authority(_)) {
            println!("{} n{} says {event:?}", stamp(self.time), at + 1);
        }
        if let Some(seen) = &mut self.seen {
            seen.push(Seen::Said(at, event.clone()));
        }
        self.note_for_files(at, &event);
        match event {
            Event::Start(run) => self.begin_attempt(at, run),
            Event::Outside(address, news) => self.hear_news(at, address, news),
            Event::Abort { attempt, fence, why } => {
                self.stop_lending(at, fence);
                if self.abort_relayed(at, fence, why) {
                    return;
                }
                if why == worker::AbortCause::SessionLost {
                    self.hosts[at].handlers.remove(&fence);
                }
                self.abort_attempt(at, attempt.task, fence);
            }
            Event::Completed { call, result } => {
                if self.complete_for_files(at, call, &result)
                    || self.complete_for_gateway(at, call, &result)
                    || self.complete_for_hosting(call, &result)
                    || self.complete_for_workflows(call, &result)
                    || self.complete_for_backup(call, &result)
                {
                    return;
                }
                let is_safe = self.options.is_clock_bound_kept;
                let asked = self.history.asked(call);
                let verdict = self.history.complete((call, self.time), &result, &mut self.check.oracle, is_safe);
                self.judge(verdict);
                if let Some(asked) = asked {
                    self.heed(at, call, asked, &result);
                }
            }
            Event::Authority(Some(MasterAuthority { epoch, until })) => {
                let until = self.hosts[at].global(until);
                let verdict = self.check.one_valid_lease(at, self.time, Some((epoch, until)));
                self.judge(verdict);
            }
            Event::Kept { session, until } => self.note_kept(at, session, until),
            Event::Ended { session, why } => {
                let verdict = self.note_ended(at, session, why);
                self.judge(verdict);
            }
            Event::Fatal(_) if self.hosts[at].disk.has_failed => {
                let run = self.hosts[at].run;
                self.queue.add(self.time + MS, Happening::Leave { at, run });
            }
            Event::Fatal(why) if self.is_word_of_lists(&why) => {
                let run = self.hosts[at].run;
                self.queue.add(self.time + MS, Happening::Leave { at, run });
                self.queue.add(self.time + MS, Happening::Corrected);
            }
            // Only scripts mix builds below the floor. The process stays down until the script starts it.
            Event::Fatal(why) if self.is_idle && self.options.old_log.is_some() && why.contains("earlier release") => {
                self.seen.iter_mut().for_each(|seen| seen.push(super::Seen::Did(at, format!("stops: {why}"))));
                self.crash(at);
            }
            Event::Fatal(why) => self.judge(Err(format!("I0 {} must stop: {why}", self.hosts[at].id))),
            Event::Yielded { cluster } => {
                self.judge(Err(format!("I0 {} yields to the cluster {cluster}", self.hosts[at].id)));
            }
            Event::Violation(violation) => {
                let (rule, evidence) = (violation.rule, violation.evidence);
                self.judge(Err(format!("the monitor of {} found {rule:?}: {evidence}", self.hosts[at].id)));
            }
            Event::Drained if self.note_drained(at) => {}
            Event::Drained => {
                let (run, wait) = (self.hosts[at].run, self.finish_file_shutdown(at));
                self.queue.add(self.time + MS + wait, Happening::Leave { at, run });
            }
            Event::Authority(None)
            | Event::Role { .. }
            | Event::Part(_)
            | Event::Removed
            | Event::Founded(_)
            | Event::Note(_) => {}
            Event::Warning(line) => self.show(at, || format!("warns: {line}")),
        }
    }

    /// Checks an attempt that begins on a node or in a program.
    pub(super) fn check_start(&mut self, worker: NodeId, run: &worker::RunOrder) {
        let verdict = self.check.an_attempt_starts_once(worker, run);
        self.judge(verdict);
        let verdict = self.starts_after_the_stop(run.grant.attempt.task);
        self.judge(verdict);
        self.history.witness.started(self.time, run);
    }

    pub(super) fn begin_attempt(&mut self, at: usize, run: worker::RunOrder) {
        self.check_start(self.hosts[at].id, &run);
        let fence = run.grant.fence;
        let offered = resources::offered(self.options.has_resources, self.hosts[at].run, 0);
        let (holder, verdict) = Holder::start(&run, self.hosts[at].holders.values(), offered);
        self.judge(verdict);
        self.hosts[at].holders.insert(fence, holder);
        self.hosts[at].running.insert(fence, run.grant.session);
        self.hosts[at].handlers.insert(fence, run.grant.attempt.task);
        if run.grant.kind == workflows::KIND {
            return self.begin_workflow(at, &run);
        }
        if let Some((span, mut outcome)) = behaviour(&run.grant.kind, run.grant.attempt, fence, self.dice.any()) {
            if self.options.has_plain_results
                && let Outcome::Done { effects, .. } = &mut outcome
            {
                effects.clear();
            }
            let run = self.hosts[at].run;
            self.queue.add(self.time + span.as_nanos() as u64, Happening::Handled { at, run, fence, outcome });
        }
        self.add_undo_records(at, run.grant.attempt.task, fence);
        self.write_checkpoints(at, run.grant.attempt.task, fence);
        self.report_delay(at, run.grant.attempt.task, fence);
    }

    /// Stops a handler after a short time. Some still report a result that they have finished by then, and some take
    /// long to return.
    pub(super) fn abort_attempt(&mut self, at: usize, task: TaskId, fence: Fence) {
        if self.hosts[at].running.remove(&fence).is_none() {
            return;
        }
        let stopped = || Outcome::Failed { message: "stopped".into(), retry: true, output: bytes::Bytes::new() };
        let is_keyed = self.check.oracle.task(task).is_some_and(|task| task.kind == KINDS[3] && task.plan.is_some());
        let (outcome, wait) = match self.dice.between(0, 999) {
            0..300 => (result(task, fence), self.dice.between(0, 20 * MS)),
            300..350 => (stopped(), 10 * SECOND),
            _ if is_keyed => (stopped(), self.dice.between(0, SECOND)),
            _ => (stopped(), self.dice.between(0, 20 * MS)),
        };
        self.write_checkpoints(at, task, fence);
        let run = self.hosts[at].run;
        self.queue.add(self.time + wait, Happening::Handled { at, run, fence, outcome });
    }

    pub(super) fn idea(&mut self, at: usize) {
        if self.is_idle {
            return;
        }
        let run = self.hosts[at].run;
        let wait = self.dice.between(self.options.pace / 2, self.options.pace * 3 / 2);
        self.queue.add(self.time + wait, Happening::Idea { at, run });
        self.draw_backup(at);
        let is_busy = self.hosts[at].machines.as_ref().is_none_or(|machines| machines.client.under_way() > 16);
        if !is_busy {
            // The number of unfinished tasks is limited, because all tasks must end within half a minute after the
            // faults.
            let room = 6 * self.options.nodes * self.options.slots as usize;
            let is_full = self.check.oracle.unfinished - self.check.oracle.parked > room.min(40);
            let (call, work, timeout) = if let Some(call) = self.draw_backlog(at) {
                call
            } else if let Some(call) = self.draw_short_tasks(at, is_full) {
                call
            } else if let Some(call) = self.draw_sized_tasks(at, is_full) {
                call
            } else if let Some(call) = self.draw_job_call(at, is_full) {
                call
            } else if let Some(call) = self.draw_policy_call(at, is_full) {
                call
            } else if let Some(call) = self.draw_plan(at, is_full) {
                call
            } else if self.options.sessions > 0 && self.dice.happens(self.options.sessions) {
                self.history.draw_session((at, self.time), &self.hosts[at], &mut self.dice)
            } else if self.options.rights > 0 && self.dice.happens(self.options.rights) {
                self.history.draw_right((at, self.time), &self.hosts[at], &self.check.oracle, &mut self.dice)
            } else {
                self.history.draw((at, self.time), &self.options, &mut self.dice, is_full)
            };
            self.call(at, call, work, timeout);
        }
    }

    /// Makes a call through a host's client.
    pub fn call(&mut self, at: usize, call: u64, work: client::CallWork, timeout: std::time::Duration) {
        self.hand_on(at, Part::Application, LocalInput::Client(client::Input::Call { call, work, timeout }));
    }
}
