//! Tests of the indexes of workers, against a walk over all workers.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use crate::dice::Dice;
use crate::master::candidates::{Candidates, ClusterView, WorkerSearch};
use crate::master::faults::{FaultReport, Faults};
use crate::master::ledger::{LedgerEntry, LedgerKey, LedgerStage};
use crate::master::live_tasks::{LiveTasks, TaskClassRef};
use crate::master::worker_state::{RelayNode, WorkerState};
use crate::master::worker_table::WorkerTable;
use crate::profile::Profile;
use crate::types::{ClusterTime, Incarnation, NodeId, Seq, SessionId, TaskId};
use tenure_state::{
    Answer, Command, Failing, FailingScope, MasterCommand, NodeSession, Offer, Operation, PauseOperation, Pauses,
    Requirements, State, TaskSpec, WorkerOffer,
};

const OWN: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const LAN: Profile = Profile::LAN;

/// Returns a state with a worker on node B, after a client has sent this operation.
fn state_after(operation: Operation) -> State {
    let mut state = State::default();
    let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
    let (incarnation, ttl) = (Incarnation(1), LAN.session);
    apply(Command::Master(MasterCommand::OpenNode { node: B, incarnation, offer: offer().into(), ttl }));
    let Answer::Registered(session) = apply(Command::Register { ttl }) else { panic!("no session") };
    let answer = apply(Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation });
    assert_matches!(answer, Answer::Ok | Answer::Submitted(_));
    state
}

fn offer() -> Offer {
    Offer { slots: 1, kinds: ["echo".to_owned()].into(), ..Offer::default() }
}

fn echo() -> TaskSpec {
    TaskSpec::new("echo", "")
}

#[test]
fn the_index_chooses_the_same_workers_as_a_walk_over_all() {
    let state = state_after(Operation::Pause(PauseOperation::DrainWorker(B)));
    let orders = [Pauses::default(), state.waiting_tasks().pauses().clone()];
    let (live_tasks, mut placed) = (LiveTasks::default(), 0);
    for seed in 0..40 {
        let (dice, mut workers, mut faults) = (&mut Dice(seed), WorkerTable::new(OWN), Faults::default());
        for round in 0..200 {
            let (now, pauses) = (ClusterTime(100 * (round + dice.below(3))), &orders[dice.below(2) as usize]);
            (0..3).for_each(|_| change(dice, &mut workers, &mut faults, now));
            workers.set_pauses(pauses);
            workers.refresh(now);
            let cluster = ClusterView { live_tasks: &live_tasks, workers: &workers, faults: &faults, own: OWN, now };
            placed += compare(dice, Walk { cluster, pauses, taken: Vec::new() }, seed);

            let has_expired = |node: &NodeId| workers[node].session.as_ref().is_some_and(|it| it.deadline < now);
            let expired: BTreeSet<NodeId> = workers.keys().copied().filter(has_expired).collect();
            assert_eq!(workers.expired().collect::<BTreeSet<_>>(), expired, "seed {seed}");
            assert_eq!(workers.nodes(), workers.values().filter(|it| it.route.is_none()).count(), "seed {seed}");
        }
        workers.retain(|_, _| false);
        workers.set_pauses(&orders[0]);
        workers.refresh(ClusterTime(0));
        let mut empty = WorkerTable::new(OWN);
        empty.set_pauses(&orders[0]);
        assert_eq!(workers, empty, "seed {seed}: departed workers leave nothing behind");
    }
    assert!(placed > 5_000, "only {placed} tasks found a worker");
}

#[test]
fn a_task_is_placed_without_a_look_at_thousands_of_idle_workers() {
    let mut workers = WorkerTable::new(OWN);
    for node in (1..=3_000).map(NodeId) {
        let offer = Offer { label: format!("n{}", node.0), ..offer() };
        *workers.entry(node).or_default() = worker(node, offer.into(), ClusterTime::NEVER);
    }
    let (now, faults, mut live_tasks) = (ClusterTime(1), Faults::default(), LiveTasks::default());
    workers.refresh(now);
    let pinned = TaskSpec { needs: [("name".to_owned(), "n2999".to_owned())].into(), ..echo() };
    assert_eq!(workers.offers().narrowest(&Requirements::of(&pinned)).unwrap().size(), 1);

    let unserved = (0..Requirements::VISITED_MAX).map(|number| TaskSpec::new(format!("a{number}"), ""));
    let state = state_after(Operation::Submit(unserved.chain([echo(), pinned]).collect()));
    live_tasks.renew_unattempted(state.waiting_tasks());
    let requirements = Requirements::of(&echo());
    let mut candidates =
        Candidates::new(ClusterView { live_tasks: &live_tasks, workers: &workers, faults: &faults, own: OWN, now });
    let sample: Vec<&str> = candidates.sample_offers().into_iter().map(|offer| offer.label.as_str()).collect();
    assert_eq!(sample, ["n2", "n2999"]);
    let class = TaskClassRef {
        requirements: &requirements,
        time_limit: None,
        avoids: &[],
        must_avoid: false,
        is_isolated: false,
    };
    let mut search = WorkerSearch::new(class, &candidates).unwrap();
    assert_eq!((search.pick(&mut candidates), candidates.compared()), (Some(B), 1));
}

/// A placement that looks at every worker for every task.
struct Walk<'a> {
    cluster: ClusterView<'a>,
    pauses: &'a Pauses,
    taken: Vec<NodeId>,
}

impl Walk<'_> {
    fn pick(&self, class: TaskClassRef<'_>) -> Option<NodeId> {
        let ClusterView { workers, faults, now, .. } = self.cluster;
        let (mut best, mut free) = ((true, true), Vec::new());
        for (&node, worker) in workers.iter() {
            let Some(NodeSession { offer, .. }) = worker.present(now) else { continue };
            let (at, slots) = (worker.location(node), offer.slots as usize);
            if slots == 0
                || !class.requirements.is_met_by(offer)
                || self.pauses.is_drained(node)
                || self.pauses.is_drained(at)
            {
                continue;
            }
            let fault = faults.for_work(class.requirements).and_then(|it| it.places.get(&node.into()));
            let suspicion = (fault.is_some(), class.avoids.contains(&node.into()));
            best = best.min(suspicion);
            let load = worker.ledger.load() + self.taken.iter().filter(|&&other| other == node).count();
            if worker.is_full || load >= slots {
                continue;
            }
            let is_due = !class.requirements.is_last_try && fault.is_some_and(|it| it.next_probe() <= Some(now));
            // All numbers of slots divide 60.
            free.push((suspicion, 60 * load / slots, at == OWN, node, is_due));
        }
        free.retain(|&(suspicion @ (is_failing, is_tried), .., node, is_due)| {
            let waits = is_tried && class.must_avoid && suspicion > best;
            !waits && (!is_failing || best.0 || (is_due && !self.taken.contains(&node)))
        });
        let is_probe = |node, is_due| is_due && class.avoids.is_empty() && !self.taken.contains(&node);
        free.iter().find(|it| is_probe(it.3, it.4)).or(free.iter().min()).map(|it| it.3)
    }
}

/// Places tasks of three random task classes in both ways, and returns the number of those that found a worker.
fn compare(dice: &mut Dice, mut walk: Walk<'_>, seed: u64) -> usize {
    let needs = [(); 3].map(|()| Requirements::new(word(dice), labels(dice, 4), dice.below(2) == 0));
    let avoids = [(); 2].map(|()| NodeId(dice.below(16)).into());
    let classes = needs.each_ref().map(|requirements| TaskClassRef {
        requirements,
        time_limit: None,
        avoids: &avoids[..dice.below(3) as usize],
        must_avoid: dice.below(2) == 0,
        is_isolated: false,
    });
    let mut candidates = Candidates::new(walk.cluster);
    let mut searches = classes.map(|class| WorkerSearch::new(class, &candidates));
    for _ in 0..20 {
        let number = dice.below(3) as usize;
        let picked = searches[number].as_mut().and_then(|search| search.pick(&mut candidates));
        assert_eq!(picked, walk.pick(classes[number]), "seed {seed}");
        if let Some(node) = picked {
            assert!(candidates.has_room(), "seed {seed}");
            candidates.take(node, &needs[number]);
            walk.taken.push(node);
        }
    }
    walk.taken.len()
}

/// Changes a random worker, or its faults.
fn change(dice: &mut Dice, workers: &mut WorkerTable, faults: &mut Faults, now: ClusterTime) {
    let (node, at) = (NodeId(dice.below(16)), NodeId(dice.below(5)));
    match dice.below(14) {
        0 => workers.remove(&node),
        1 => workers.entry(node).or_default().is_full ^= true,
        2 => workers.entry(node).or_default().is_dead ^= true,
        3 | 4 => workers.entry(node).or_default().route = Some(RelayNode { via: at, moves: Incarnation(1) }),
        5 | 6 => {
            let ledger = &mut workers.entry(node).or_default().ledger;
            ledger.drop_in_flight();
            for task in (0..dice.below(4)).map(TaskId) {
                ledger.insert(
                    LedgerKey::Reserved(task),
                    LedgerEntry::new(LedgerStage::Reserved, Some(task), Requirements::default(), now),
                );
            }
        }
        7 => {
            let failing = Failing { kind: word(dice), since: now, why: "no".into() };
            faults.inherit(node, FaultReport { failing, scope: FailingScope::default(), submitter: None }, now);
        }
        8 | 9 => faults.clear(node),
        _ => {
            let (kinds, slots) = ([word(dice), word(dice)].into(), dice.below(7) as u32);
            let offer = Offer { label: word(dice), slots, kinds, labels: labels(dice, 2) };
            let deadline = ClusterTime(now.0 + 100 * dice.below(50));
            *workers.entry(node).or_default() = worker(node, offer.into(), deadline);
        }
    }
}

fn worker(node: NodeId, offer: WorkerOffer, deadline: ClusterTime) -> WorkerState {
    let (incarnation, session) = (Incarnation(1), SessionId(node.0));
    let session = NodeSession { node, incarnation, session, offer, ttl: LAN.session, deadline, outside: None };
    WorkerState { session: Some(session), is_linked: true, greeted: Some(incarnation), ..WorkerState::default() }
}

fn word(dice: &mut Dice) -> String {
    dice.below(2).to_string()
}

/// Returns each of three labels in one of `odds` cases.
fn labels(dice: &mut Dice, odds: u64) -> BTreeMap<String, String> {
    let all = ["name", "tenure.x", "zone"].map(|name| (name.to_owned(), word(dice)));
    all.into_iter().filter(|_| dice.below(odds) == 0).collect()
}
