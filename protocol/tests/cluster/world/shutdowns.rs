//! Graceful shutdowns of several nodes, in the order of steps that a real node takes, and their laws (F47):
//!
//! * Within its drain time, a voter does not take the quorum away from a node that still works.
//! * A node that has finished stays only for a node that still works, and only if the quorum needs it.

use protocol::replica::Departure;

use super::*;

#[test]
fn swarm_with_shutdowns() {
    let first = crate::number("TENURE_FIRST_SEED").unwrap_or(0);
    for seed in first..first + 4 * crate::swarm_size() {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

/// Shuts down some or all nodes of a busy cluster, together or one after another.
fn run(seed: u64) -> Verdict {
    let mut dice = Dice(seed ^ 0x5407_d04e);
    let (nodes, voters) = dice.pick(&[(3, 3), (3, 1), (5, 3), (5, 5)]);
    let mut world = World::new(seed, Options { voters: Some(voters), ..Options::calm(nodes) }, Profile::LAN);
    world.start_all();
    world.run_until(5 * SECOND)?;
    (world.options.loss, world.options.twice) = dice.pick(&[(0, 0), (0, 0), (100, 100)]);
    let (share, pause) = (dice.pick(&[500, 1_000]), dice.pick(&[0, MS, SECOND]));
    for at in 0..nodes {
        if dice.happens(share) {
            world.shut_down(at, dice.pick(&[2, 8, 8, 8]) * SECOND, dice.pick(&[0, 0, 300, 4_000]) * MS);
            world.run_until(world.time + dice.between(0, pause))?;
        }
    }
    let have_exited = |world: &World| world.shutdowns.keys().all(|at| world.hosts[*at].machines.is_none());
    let is_in_time = world.run_while(world.time + 20 * SECOND, have_exited)?;
    if is_in_time { Ok(()) } else { Err("F47 a shutdown has no end".into()) }
}

/// The shutdown of one process. Times are global.
#[derive(Clone, Copy)]
pub struct Shutdown {
    run: u64,
    began: u64,
    /// The end of the drain time.
    deadline: u64,
    /// The time at which the application's actors have stopped.
    actors_end: u64,
    is_drained: bool,
    /// The time at which it has announced that it has finished.
    finished: Option<u64>,
    /// The time at which it has begun to transfer its leadership.
    transfer: Option<u64>,
    /// The time of its exit, if no node could ask it to stay then.
    free_exit: Option<u64>,
    /// True if the output of a script has said that it stays.
    has_stayed: bool,
}

impl World {
    /// Begins the shutdown of a node with this drain time. Its actors take the time `actors` to stop.
    pub fn shut_down(&mut self, at: usize, drain: u64, actors: u64) {
        let (run, began) = (self.hosts[at].run, self.time);
        let shutdown = Shutdown {
            run,
            began,
            deadline: began + drain,
            actors_end: began + actors.min(drain),
            is_drained: false,
            finished: None,
            transfer: None,
            free_exit: None,
            has_stayed: false,
        };
        self.shutdowns.insert(at, shutdown);
        self.hosts[at].is_leaving = true;
        self.step(at, LocalInput::Replica(replica::Input::Depart(Departure::Working)));
        self.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Drain));
        self.queue.add(shutdown.deadline, Happening::Input { at, run, local: LocalInput::Worker(worker::Input::Stop) });
        self.queue.add(self.time, Happening::ShutDown { at, run });
    }

    /// Notes that a worker has drained, and returns true, if that is a step of a shutdown.
    pub(super) fn note_drained(&mut self, at: usize) -> bool {
        let shutdown = self.shutdowns.get_mut(&at).filter(|shutdown| shutdown.run == self.hosts[at].run);
        shutdown.map(|shutdown| shutdown.is_drained = true).is_some()
    }

    /// Takes the next step of a shutdown, if one is due.
    pub(super) fn continue_shutdown(&mut self, at: usize) {
        let mut shutdown = self.shutdowns[&at];
        if shutdown.finished.is_none() && shutdown.is_drained && self.time >= shutdown.actors_end {
            shutdown.finished = Some(self.time);
            self.shutdowns.insert(at, shutdown);
            self.step(at, LocalInput::Replica(replica::Input::Leave));
            self.step(at, LocalInput::Replica(replica::Input::Depart(Departure::Finished)));
        }
        let Some(replica) = self.hosts[at].replica() else { return };
        let status = replica.status(self.hosts[at].local(self.time));
        let is_in_drain_time = self.time < shutdown.deadline;
        let may_transfer = shutdown.transfer.is_none_or(|since| self.time < since + TRANSFER_MAX);
        if shutdown.finished.is_some() {
            if status.is_needed && is_in_drain_time {
                if !std::mem::replace(&mut shutdown.has_stayed, true) {
                    self.show(at, || "stays for the quorum".into());
                }
                self.judge(self.stays_for_a_reason(at));
            } else if status.role == Role::Leader && !status.successors.is_empty() && may_transfer {
                if shutdown.transfer.is_none() {
                    shutdown.transfer = Some(self.time);
                    self.step(at, LocalInput::Replica(replica::Input::Transfer { to: None }));
                }
            } else {
                match self.announced_worker().filter(|_| is_in_drain_time && self.votes(at)) {
                    Some(worker) => self.judge(self.quorum_outlasts(at, worker)),
                    None => shutdown.free_exit = Some(self.time),
                }
                self.shutdowns.insert(at, shutdown);
                self.show(at, || "exits".into());
                return self.crash(at);
            }
        }
        self.shutdowns.insert(at, shutdown);
        self.queue.add(self.time + POLL, Happening::ShutDown { at, run: shutdown.run });
    }

    /// Checks that a quorum remains when a voter exits. It may not have noticed yet that another voter was free to exit.
    fn quorum_outlasts(&self, at: usize, worker: usize) -> Verdict {
        let remains = |other: usize| {
            let free_exit = self.shutdown_of(other).and_then(|shutdown| shutdown.free_exit);
            other != at && (self.hosts[other].machines.is_some() || free_exit.is_some_and(|time| self.is_recent(time)))
        };
        if self.is_majority(remains) {
            return Ok(());
        }
        Err(format!("F47 n{} takes the quorum away from n{}, which still works", at + 1, worker + 1))
    }

    /// Checks that a voter stays only while another node works, and the voters that keep running are no quorum.
    fn stays_for_a_reason(&self, at: usize) -> Verdict {
        let has_worked = |shutdown: &Shutdown| shutdown.finished.is_none_or(|time| self.is_recent(time));
        if !self.shutdowns.iter().any(|(other, shutdown)| *other != at && has_worked(shutdown)) {
            return Err(format!("F47 n{} stays, although all other nodes have finished", at + 1));
        }
        let keeps_running = |other: usize| self.hosts[other].machines.is_some() && self.shutdown_of(other).is_none();
        if self.is_majority(keeps_running) && !self.is_recent(self.shutdowns[&at].began) {
            return Err(format!("F47 n{} stays, although the quorum does not need it", at + 1));
        }
        Ok(())
    }

    /// Returns a node that still works, and whose announcement must have arrived.
    fn announced_worker(&self) -> Option<usize> {
        let works = |shutdown: &Shutdown| shutdown.finished.is_none() && !self.is_recent(shutdown.began);
        (0..self.hosts.len()).find(|at| self.hosts[*at].machines.is_some() && self.shutdown_of(*at).is_some_and(works))
    }

    fn shutdown_of(&self, at: usize) -> Option<&Shutdown> {
        self.shutdowns.get(&at).filter(|shutdown| shutdown.run == self.hosts[at].run)
    }

    /// Returns true if the news of an event at this time may not have arrived yet.
    fn is_recent(&self, time: u64) -> bool {
        self.time < time + if self.options.loss == 0 { 10 * MS } else { 3 * SECOND }
    }

    fn votes(&self, at: usize) -> bool {
        self.check.oracle.conf.as_ref().is_some_and(|conf| conf.voters.contains(&self.hosts[at].id))
    }

    fn is_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        let voters = || (0..self.hosts.len()).filter(|at| self.votes(*at));
        2 * voters().filter(|at| counts(*at)).count() > voters().count()
    }
}

/// The interval at which a node that shuts down checks its status.
const POLL: u64 = 5 * MS;

/// The time for which a leader waits for its successor.
const TRANSFER_MAX: u64 = 625 * MS;
