//! Graceful shutdowns of several nodes, in the order of steps that a real node takes, and their laws:
//!
//! * Within its drain time, a voter does not take the quorum away from a node that still works.
//! * A node that has finished stays only for a node that still works, and only if the quorum needs it.
//! * The last host of an actor ends a round when the other leaving nodes have reached it: not before, and soon after.

use tenure_protocol::replica::Departure;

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
            if (seed >> at) & 1 == 1 {
                world.make_last_host(at);
            }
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
    /// True while it has to keep its actors for the other leaving nodes.
    is_last_host: bool,
    /// The progress that it has last announced, and the time of that announcement.
    progress: (Departure, u64),
    /// The time at which it has begun to transfer its leadership.
    transfer: Option<u64>,
    /// The time of its exit, if no node could ask it to stay then.
    free_exit: Option<u64>,
    /// True if the output of a script has said that it stays.
    has_stayed: bool,
}

impl Shutdown {
    fn has_finished(&self) -> bool {
        self.progress.0 == Departure::Finished
    }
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
            is_last_host: false,
            progress: (Departure::Working, began),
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

    /// Lets a node that shuts down serve the others before it stops its actors.
    pub fn make_last_host(&mut self, at: usize) {
        self.shutdowns.get_mut(&at).expect("it shuts down").is_last_host = true;
    }

    /// Notes that a worker has drained, and returns true, if that is a step of a shutdown.
    pub(super) fn note_drained(&mut self, at: usize) -> bool {
        let shutdown = self.shutdowns.get_mut(&at).filter(|shutdown| shutdown.run == self.hosts[at].run);
        shutdown.map(|shutdown| shutdown.is_drained = true).is_some()
    }

    /// Takes the next step of a shutdown, if one is due.
    pub(super) fn continue_shutdown(&mut self, at: usize) {
        let Shutdown { is_drained, actors_end, is_last_host, .. } = self.shutdowns[&at];
        let has_done_own_work = is_drained && self.time >= actors_end;
        let has_served = !is_last_host || (has_done_own_work && self.serve_others(at));
        let mut shutdown = self.shutdowns[&at];
        if !shutdown.has_finished() && has_done_own_work && has_served {
            (shutdown.progress, shutdown.is_last_host) = ((Departure::Finished, self.time), false);
            self.shutdowns.insert(at, shutdown);
            self.step(at, LocalInput::Replica(replica::Input::Leave));
            self.step(at, LocalInput::Replica(replica::Input::Depart(Departure::Finished)));
        }
        let Some(replica) = self.hosts[at].replica() else { return };
        let status = replica.status(self.hosts[at].local(self.time));
        let is_in_drain_time = self.time < shutdown.deadline;
        let may_transfer = shutdown.transfer.is_none_or(|since| self.time < since + TRANSFER_MAX);
        if shutdown.has_finished() {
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

    /// Begins the next round of a last host, if that is due. Returns true when the host may stop its actors.
    fn serve_others(&mut self, at: usize) -> bool {
        let Shutdown { progress: (own, _), deadline, .. } = self.shutdowns[&at];
        let Some(replica) = self.hosts[at].replica().filter(|_| self.time < deadline) else { return true };
        let slowest = replica.status(self.hosts[at].local(self.time)).slowest_departure;
        let mut next = Departure::Serving(1);
        if let Departure::Serving(round) = own {
            if slowest < own {
                self.judge(self.serves_for_a_reason(at, own));
                return false;
            }
            let reached = if slowest == Departure::Finished { slowest } else { own };
            self.judge(self.leaves_no_node_behind(at, reached));
            self.show(at, || format!("ends round {round}"));
            if slowest == Departure::Finished || round == ROUNDS {
                return true;
            }
            next = Departure::Serving(round + 1);
        }
        self.shutdowns.get_mut(&at).expect("it shuts down").progress = (next, self.time);
        self.step(at, LocalInput::Replica(replica::Input::Depart(next)));
        false
    }

    /// Checks that each node whose shutdown must be known has made the progress on which a last host relies.
    fn leaves_no_node_behind(&self, at: usize, reached: Departure) -> Verdict {
        let is_behind = |shutdown: &Shutdown| shutdown.progress.0 < reached && !self.is_unreported(shutdown.began);
        match self.other_shutdowns(at).find(|(_, shutdown)| is_behind(shutdown)) {
            Some((other, _)) => Err(format!("F48 n{} ends a round, although n{} is behind", at + 1, other + 1)),
            None => Ok(()),
        }
    }

    /// Checks that a last host waits only for a node that is behind. The news needs a voter to travel.
    fn serves_for_a_reason(&self, at: usize, own: Departure) -> Verdict {
        let has_news = self.shutdowns.values().any(|shutdown| self.is_unreported(shutdown.progress.1));
        let has_voter = (0..self.hosts.len()).any(|other| self.votes(other) && self.hosts[other].machines.is_some());
        if has_news || !has_voter || self.other_shutdowns(at).any(|(_, shutdown)| shutdown.progress.0 < own) {
            return Ok(());
        }
        Err(format!("F48 n{} waits, although no node is behind", at + 1))
    }

    fn other_shutdowns(&self, at: usize) -> impl Iterator<Item = (usize, &Shutdown)> {
        let running = (0..self.hosts.len()).filter(move |other| *other != at && self.hosts[*other].machines.is_some());
        running.filter_map(|other| Some((other, self.shutdown_of(other)?)))
    }

    /// Returns true if a node without the log, which has to ask, may not know of an event at this time yet.
    fn is_unreported(&self, time: u64) -> bool {
        self.is_recent(time + 100 * MS)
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
        let has_worked = |shutdown: &Shutdown| !shutdown.has_finished() || self.is_recent(shutdown.progress.1);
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
        let works = |shutdown: &Shutdown| !shutdown.has_finished() && !self.is_recent(shutdown.began);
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

/// The number of rounds of a last host. A real one has more.
const ROUNDS: u8 = 2;

/// The interval at which a node that shuts down checks its status.
const POLL: u64 = 5 * MS;

/// The time for which a leader waits for its successor.
const TRANSFER_MAX: u64 = 625 * MS;
