//! One step of a state machine: its input, its effects, and the checks that follow it.

use super::*;

impl World {
    /// Gives an input to a state machine and carries out the effects.
    pub fn step(&mut self, at: usize, local: LocalInput) {
        let part = target(&local);
        if self.steps > STEPS_MAX {
            return self.judge(Err("I10 this run has no end".into()));
        }
        self.draw_lending(at, &local);
        let now = self.hosts[at].local(self.time);
        let mut effects = std::mem::take(&mut self.spare);
        if let LocalInput::Replica(replica::Input::Persisted { seq }) = local
            && let Some(machines) = &mut self.hosts[at].machines
        {
            for outgoing in machines.gate.open(seq) {
                self.transmit(at, outgoing.to, outgoing.body);
            }
        }
        if let LocalInput::Replica(replica::Input::Consensus { from, message }) = &local {
            self.check.note_contact(at, now, *from, message);
        }
        let is_for_core = matches!(
            local,
            LocalInput::Replica(
                replica::Input::Tick
                    | replica::Input::Consensus { .. }
                    | replica::Input::Persisted { .. }
                    | replica::Input::Evidence { .. }
            )
        );
        if self.is_told && self.is_worth_telling(&local) {
            println!("{} n{} {part:?} <- {local:?}", stamp(self.time), at + 1);
        }
        if self.hosts[at].step(self.time, local, &mut effects) {
            self.steps += 1;
            let counts = effects.persist.len() << 24 | effects.send.len() << 16 | effects.local.len() << 8;
            self.trace = mix(mix(self.trace, self.time), (counts | effects.publish.len() | at << 40) as u64);
            if part == Part::Replica {
                self.feed_gateway(at, now);
                self.run_errands(at);
                self.feed_archiver(at);
            }
            let is_foreign = self.note_foreign(at);
            self.carry_out(at, part, &mut effects);
            if part == Part::Replica && !is_foreign {
                let verdict = self.check_history(at);
                self.judge(verdict);
                let verdict = self.check_replica(at, now, is_for_core);
                self.judge(verdict);
                let verdict = self.hosts[at].replica_mut().map_or(Ok(()), |replica| self.endings.check(at, replica));
                self.judge(verdict);
            }
            self.arm(at, part);
        }
        self.spare = effects;
    }

    fn carry_out(&mut self, at: usize, part: Part, effects: &mut Effects) {
        for batch in effects.persist.drain(..) {
            if let Some(replica) = self.hosts[at].replica().filter(|_| !self.hosts[at].is_foreign) {
                let verdict = self.check.logs_match(replica.consensus(), &batch);
                self.judge(verdict);
            }
            self.hosts[at].disk.batches.0 = batch.seq;
            self.hosts[at].disk.waiting.push_back(batch);
            self.begin_sync(at);
        }
        for work in effects.images.drain(..) {
            let behind = self.hosts[at].disk.batches.0;
            self.hosts[at].disk.images.push_back((behind, work));
            self.begin_image(at);
        }
        for outgoing in effects.send.drain(..) {
            let Some(machines) = &mut self.hosts[at].machines else { continue };
            if let Some(outgoing) = machines.gate.pass(outgoing) {
                self.transmit(at, outgoing.to, outgoing.body);
            }
        }
        for local in effects.local.drain(..) {
            self.hand_on(at, part, local);
        }
        for event in effects.publish.drain(..) {
            if self.hosts[at].is_foreign { self.publish_foreign(at, &event) } else { self.publish(at, event) }
        }
    }

    fn check_replica(&mut self, at: usize, now: Nanos, is_for_core: bool) -> Verdict {
        let Self { hosts, check, time, options, .. } = self;
        let host = &hosts[at];
        let Some(replica) = host.replica() else { return Ok(()) };
        let core = replica.consensus();
        let before = check.committed.len();
        check.one_cluster(replica)?;
        crate::checks::voters::barred_nodes_have_no_vote(hosts, core.conf())?;
        check.commits_are_durable_and_agree(at, core, |node, id| hosts.iter().any(|host| host.held(node, id)))?;
        check.one_complete_leader_per_epoch(at, host.id, now, core)?;
        if is_for_core {
            check.a_leader_alone_steps_down(at, host.id, now, core)?;
        }
        if options.has_only_slow_disks && options.slow_disks.is_some_and(|disks| disks.during.0 <= *time) {
            check.slow_disks_lead_to_no_new_epoch(host.id, core)?;
        }
        check.equal_state_at_equal_index(at, replica)?;
        let lease = core.lease_until(now).map(|until| (core.epoch(), host.global(until)));
        check.one_valid_lease(at, *time, lease)?;
        if let (Some(seen), Some(decided)) = (&mut self.seen, &mut check.oracle.decided) {
            seen.extend(decided.drain(..).map(Seen::Decided));
        }
        if check.committed.len() > before {
            self.trace = mix(self.trace, self.check.oracle.state.digest());
            self.archived_tasks_are_on_disks()?;
            self.sessions_end_with_a_reason()?;
            self.survivors_stop_in_time()?;
            return self.no_attempt_outlives_its_session();
        }
        Ok(())
    }

    /// Checks that a worker has stopped the attempts under its session before this session expires in the log, by its
    /// own clock (D5). A worker may be late because of a pause or a slow message. It then checks its clock before it
    /// obeys or reports anything.
    fn no_attempt_outlives_its_session(&self) -> Verdict {
        if !self.options.is_clock_bound_kept {
            return Ok(());
        }
        for &session in &self.check.oracle.expired {
            for host in &self.hosts {
                if let Some(worker) = host.worker()
                    && host
                        .running
                        .iter()
                        .any(|(&fence, &under)| under == session && self.survival_of(host, fence).is_zero())
                    && host.paused_until <= self.time
                    && worker.next_deadline() > host.local(self.time)
                {
                    return Err(format!("I6 {} still works under {session}, which has expired", host.id));
                }
            }
        }
        Ok(())
    }

    /// Returns true if an input is printed. Heartbeats, syncs and deadlines are printed only with `TENURE_TRACE`.
    fn is_worth_telling(&self, local: &LocalInput) -> bool {
        !matches!(
            local,
            LocalInput::Replica(
                replica::Input::Tick | replica::Input::Persisted { .. } | replica::Input::Consensus { .. }
            ) | LocalInput::Replica(replica::Input::Applied(_) | replica::Input::Clock { .. })
                | LocalInput::Master(master::Input::Tick)
                | LocalInput::Worker(worker::Input::Tick)
                | LocalInput::Client(client::Input::Tick)
        ) || std::env::var_os("TENURE_TRACE").is_some()
    }
}

/// Maximum number of steps. Only a run with an endless loop has more.
const STEPS_MAX: u64 = 1_000_000;
