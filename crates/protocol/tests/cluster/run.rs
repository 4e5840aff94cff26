//! Runs one seed: first with faults, then without, and then checks that the cluster has recovered.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tenure_protocol::{NodeId, Profile, Revision};

use crate::checks::check::Verdict;
use crate::host::Host;
use crate::options::{Options, SECOND};
use crate::world::World;

/// The totals of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Simulated time.
    pub nanos: u64,
    /// Steps of state machines.
    pub steps: u64,
    /// The hash of everything that happened.
    pub trace: u64,
    /// Entries committed.
    pub committed: usize,
    /// Tasks recorded.
    pub tasks: usize,
    /// Epochs with a leader.
    pub leaders: usize,
    /// Attempts taken back from their workers.
    pub taken_back: usize,
    /// Tasks that ended `Lost`.
    pub lost: usize,
    /// Calls answered.
    pub answered: u64,
    /// Calls without a response.
    pub unanswered: u64,
    /// Histories of a key, a task or a lock that were too complex to check.
    pub unjudged: usize,
    /// Grants of locks that a client was told of.
    pub grants: usize,
    /// Steps of work under rights.
    pub worked: u64,
    /// Changes of keys that watches have returned.
    pub watched: usize,
    /// Tasks that were removed by purges.
    pub purged: u64,
    /// Runs in which an operator filled the cluster.
    pub filled: usize,
    /// Replies and events that ZooKeeper's clients have checked.
    pub frames: u64,
    /// Locks that they have taken.
    pub locked: u64,
    /// Replies of actors that their callers have checked.
    pub replies: u64,
    /// Attempts of workflows that have followed a wait.
    pub woken: u64,
    /// Steps that were undone.
    pub undone: u64,
}

/// Runs one seed. A panic of a state machine counts as a violation.
pub fn run(seed: u64, options: Options, is_told: bool) -> Result<Report, String> {
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut world = World::new(seed, options, Profile::LAN);
        world.is_told = is_told;
        let verdict = live(&mut world).and_then(|()| judge_histories(&mut world));
        let report = Report {
            nanos: world.time,
            steps: world.steps,
            trace: world.trace,
            committed: world.check.committed.len(),
            tasks: world.check.oracle.tasks.len(),
            leaders: world.check.leaders(),
            taken_back: world.check.oracle.taken_back,
            lost: world.check.oracle.lost(),
            answered: world.history.answered,
            unanswered: world.history.unanswered(),
            unjudged: verdict.as_ref().copied().unwrap_or_default(),
            grants: world.history.witness.locks.grants(),
            worked: world.worked,
            watched: world.history.told_changes,
            purged: world.check.oracle.purged.values().sum(),
            filled: usize::from(world.is_filled),
            frames: world.zookeeper.frames,
            locked: world.zookeeper.locked,
            replies: world.hosting.replies,
            woken: world.check.oracle.workflows.as_ref().map_or(0, |laws| laws.woken),
            undone: world.check.oracle.workflows.as_ref().map_or(0, |laws| laws.undone),
        };
        verdict.map(|_| report).map_err(|why| format!("at {:.4} s: {why}", world.time as f64 / SECOND as f64))
    }));
    outcome.unwrap_or_else(|panic| {
        let words = panic.downcast_ref::<String>().cloned();
        let words = words.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("I0 a machine broke: {}", words.unwrap_or_default()))
    })
}

fn live(world: &mut World) -> Verdict {
    let (faults, end) = (world.options.faults, world.options.end);
    world.start_all();
    world.run_with_crowds()?;
    world.run_until(faults)?;
    world.one_slow_disk_delays_no_write()?;
    world.calm();
    world.run_until(faults + 5 * SECOND)?;
    // A leadership transfer that was requested before may still be in progress.
    world.run_while(faults + 6 * SECOND, |world| one_leader_soon_after_the_faults(world).is_ok())?;
    one_leader_soon_after_the_faults(world)?;
    world.is_idle = true;
    world.check_progress();
    let operator = served(world)[0];
    world.fill_the_cluster(operator)?;
    a_fresh_write_is_served(world)?;
    every_watch_is_told(world)?;
    world.purge_the_parked(operator)?;
    world.resume_everything(operator)?;
    world.tasks_are_taken_again(operator)?;
    world.end_dates(operator)?;
    world.let_tasks_pass_one_by_one(operator)?;
    world.run_until(end.max(world.time))?;
    // A submission or an order that had been given up may have been recorded since then.
    world.purge_the_parked(operator)?;
    world.resume_everything(operator)?;
    world.end_dates(operator)?;
    world.actors_recover()?;
    world.workflows_leave_nothing()?;
    crate::checks::voters::seats_come_to_rest(world)?;
    run_while_tasks_end(world)?;
    all_tasks_end_and_logs_are_equal(world)?;
    every_seat_is_taken(world)?;
    world.every_voter_has_the_archive()?;
    world.a_backup_is_complete(operator)?;
    world.files_come_to_rest()?;
    world.sessions_live_with_their_owners()?;
    world.all_work_is_under_rights()?;
    world.zookeeper_clients_are_served()?;
    world.large_task_starts_amid_small_ones(operator)?;
    world.changed_offers_are_used(operator)?;
    world.history.certainly_not_done_is_not_done(&world.check.oracle)
}

/// Checks that the calls and answers of the clients have a valid order. Returns the number of histories that were too
/// complex.
fn judge_histories(world: &mut World) -> Result<usize, String> {
    for at in 0..world.hosts.len() {
        world.note_relied_on(at, false);
    }
    world.history.witness.unjudged(world.options.is_clock_bound_kept)
}

/// Checks that one node leads soon after the faults, that no other node considers itself leader, and that the leader is
/// ready as master (I11).
fn one_leader_soon_after_the_faults(world: &World) -> Verdict {
    let leaders: Vec<_> = world.leaders().collect();
    let [(leader, _)] = leaders[..] else { return Err(format!("I11 after the faults, leaders are {leaders:?}")) };
    let host = &world.hosts[leader];
    let is_master = host.replica().is_some_and(|replica| replica.consensus().has_authority(host.local(world.time)));
    if is_master { Ok(()) } else { Err(format!("I11 n{} leads, but is no master", leader + 1)) }
}

/// Checks that a new write of every client is answered (I11).
fn a_fresh_write_is_served(world: &mut World) -> Verdict {
    let until = world.time + 6 * SECOND;
    let calls: Vec<u64> = served(world)
        .into_iter()
        .map(|at| {
            let (call, work, timeout) = world.history.fresh_write(at, world.time);
            world.call(at, call, work, timeout);
            call
        })
        .collect();
    let before = world.history.unanswered();
    let is_answered = world.run_while(until, |world| calls.iter().all(|call| !world.history.is_pending(*call)))?;
    if is_answered && world.check.oracle.versions("fresh").len() > calls.len() {
        return Ok(());
    }
    Err(format!("I11 a fresh write was not served; {} calls failed", world.history.unanswered() - before))
}

/// Checks that on every host a watch returns these writes, or reports that this host has forgotten them (I11).
fn every_watch_is_told(world: &mut World) -> Verdict {
    let until = world.time + 15 * SECOND;
    let first = world.check.oracle.versions("fresh")[1].revision;
    let calls: Vec<u64> = served(world)
        .into_iter()
        .map(|at| {
            let (call, work, timeout) = world.history.watch_from((at, world.time), "fresh", Revision(first.0 - 1));
            world.call(at, call, work, timeout);
            call
        })
        .collect();
    let is_answered = world.run_while(until, |world| calls.iter().all(|call| !world.history.is_pending(*call)))?;
    if is_answered && !calls.iter().any(|call| world.history.is_given_up(*call)) {
        return Ok(());
    }
    Err(String::from("I11 a watch was not told what happened"))
}

/// Returns all hosts except those that must stop: removed nodes, and nodes that were replaced at their address.
pub fn served(world: &World) -> Vec<usize> {
    let removed = &world.check.oracle.state.roster().removed;
    let is_served = |host: &Host| host.is_at_home && !removed.contains(&host.id);
    (0..world.hosts.len()).filter(|at| is_served(&world.hosts[*at])).collect()
}

/// Checks that no node without its disk is still a voter, and that no voter change is incomplete.
fn every_seat_is_taken(world: &World) -> Verdict {
    let Some(conf) = &world.check.oracle.conf else { return Err("I11 nobody votes".into()) };
    let excluded = &world.check.oracle.state.roster().excluded;
    let may_vote = |id: NodeId| !conf.voters.contains(&id) && !excluded.contains(&id);
    let is_wanted =
        world.hosts.iter().any(|host| host.is_node && host.is_at_home && !host.voting.never && may_vote(host.id));
    // A leader that has restarted does not know the address of a lost voter. So `replace_after` must have passed.
    if !is_wanted || world.options.replace_after > world.options.end - world.options.faults - 10 * SECOND {
        return Ok(());
    }
    match conf.voters.iter().find(|node| world.is_gone(**node)) {
        Some(node) => Err(format!("I11 {node} has lost its disk and its seat is not taken: {conf:?}")),
        None if !conf.outgoing.is_empty() => Err(format!("I11 a change is not complete: {conf:?}")),
        None => Ok(()),
    }
}

/// Gives the cluster more time as long as tasks end. A node with a single slot may need more than half a minute for
/// all. One task that waits for a better worker may hold up others for that long, if a limit lets them pass one by one.
fn run_while_tasks_end(world: &mut World) -> Verdict {
    let mut before = usize::MAX;
    while (1..before).contains(&world.check.oracle.unfinished) {
        before = world.check.oracle.unfinished;
        world.run_while(world.time + 60 * SECOND, |world| world.check.oracle.unfinished == 0)?;
    }
    Ok(())
}

/// Checks that all tasks have ended, and that all voters have applied the same log (I4, I11).
fn all_tasks_end_and_logs_are_equal(world: &mut World) -> Verdict {
    let oracle = &world.check.oracle;
    if let Some(place) = oracle.tasks.iter().position(|task| !task.is_ended) {
        let task = &oracle.tasks[place];
        return Err(format!(
            "I11 t{} has not ended: {} attempts, live {:?}, {} unfinished",
            place + 1,
            task.fences.len(),
            task.live,
            oracle.unfinished
        ));
    }
    if let Some(task) = world.history.acknowledged.iter().find(|task| oracle.tasks.len() < task.0 as usize) {
        return Err(format!("I4 {task} was acknowledged and is lost"));
    }
    // The log never ends, because sessions are renewed. So every voter gets one second to apply what is committed at
    // this time.
    let committed = world.check.committed.len() as u64 + 1;
    let until = world.time + SECOND;
    world.run_until(until)?;
    for host in &world.hosts {
        if let Some(replica) = host.replica()
            && world.check.oracle.conf.as_ref().is_some_and(|conf| conf.voters.contains(&host.id))
            && replica.consensus().applied().0 < committed
        {
            let applied = replica.consensus().applied();
            return Err(format!("I11 {} has applied {applied} of {committed} entries", host.id));
        }
    }
    Ok(())
}
