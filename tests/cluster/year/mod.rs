//! A year of an operator's work in a few minutes. Machines are replaced, added, removed, moved, copied and lost while a
//! client writes. Each step follows `docs/operating/operations.md` or `docs/operating/backup.md`.
//!
//! Two clusters run in parallel, because most of a step is waiting. `TENURE_YEAR` is the number of steps of both
//! together, and `TENURE_YEAR_SEED` the seed of the first one. If the test fails, its output shows the steps.
//!
//! # Invariants
//!
//! * After every step the cluster accepts writes again, and holds every write that was ever acknowledged.
//! * A step begins only when every node is ready after the step before. The manual asks no more of an operator.

mod fleet;
mod load;

use std::collections::BTreeSet;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tenure_api::types::{Members, Presence, Status};

use crate::support::{Turn, number_from, sized};
use fleet::Fleet;
use load::Load;

#[test]
#[ignore = "slow"]
fn a_year_of_operations_loses_nothing() {
    let (steps, seed) = (number_from("TENURE_YEAR", sized(12, 100)), number_from("TENURE_YEAR_SEED", 1));
    println!("TENURE_YEAR={steps} TENURE_YEAR_SEED={seed}");
    std::thread::scope(|scope| {
        for seed in [seed, seed + 1] {
            scope.spawn(move || live(seed, steps.div_ceil(2)));
        }
    });
}

fn live(seed: u64, steps: u64) {
    let _turn = Turn::take();
    let mut year = Year::begin(seed);
    for step in 1..=steps {
        let what = year.draw();
        println!("seed {seed}, step {step}: {what:?}");
        year.take(what);
        year.check();
    }
}

/// A procedure of the manual, or an accident that the manual covers.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A node is stopped and started, as for an upgrade.
    Restart,
    /// A node is killed and started again.
    Crash,
    /// All nodes lose their power simultaneously and start without a join list.
    PowerCut,
    /// A machine gets an empty disk and keeps its address.
    Replace,
    /// A new machine with a new address replaces an old one as a voter.
    Exchange,
    /// Two voters are added.
    Grow,
    /// Two voters are removed.
    Shrink,
    /// A node moves to another address with its data.
    Move,
    /// All nodes move to other addresses with their data.
    MoveAll,
    /// An old copy of a node's directory is started by mistake.
    OldCopy,
    /// A copy of a node's directory becomes a separate cluster, for a test.
    CopyCluster,
    /// A majority of the disks is lost permanently, and one of the remaining directories becomes the new cluster.
    Recover,
}

struct Year {
    fleet: Fleet,
    load: Load,
    random: SmallRng,
}

impl Year {
    /// Starts a cluster of three nodes and a client that writes.
    fn begin(seed: u64) -> Self {
        let mut fleet = Fleet::new(&format!("year-{seed}"));
        let indexes: Vec<usize> = (0..3).map(|_| fleet.buy()).collect();
        let list = fleet.list();
        indexes.iter().for_each(|index| fleet.start(*index, &["--join", &list]));
        indexes.iter().for_each(|index| fleet.ready(*index));
        let load = Load::start();
        load.ask(&fleet.nodes());
        Self { fleet, load, random: SmallRng::seed_from_u64(seed) }
    }

    fn draw(&mut self) -> Step {
        let size = if self.fleet.machines.len() == 3 { Step::Grow } else { Step::Shrink };
        let all = [
            Step::Restart,
            Step::Crash,
            Step::PowerCut,
            Step::Replace,
            Step::Replace,
            Step::Exchange,
            Step::Exchange,
            size,
            Step::Move,
            Step::MoveAll,
            Step::OldCopy,
            Step::CopyCluster,
            Step::Recover,
        ];
        *all.choose(&mut self.random).expect("there are some")
    }

    fn take(&mut self, step: Step) {
        let index = self.random.random_range(0..self.fleet.machines.len());
        match step {
            Step::Restart => {
                self.fleet.stop(index);
                self.fleet.start(index, &[]);
            }
            Step::Crash => {
                self.fleet.cut(&[index]);
                self.fleet.start(index, &[]);
            }
            Step::PowerCut => {
                let all = self.fleet.running();
                self.fleet.cut(&all);
                all.iter().for_each(|index| self.fleet.start(*index, &[]));
            }
            Step::Replace => {
                self.fleet.stop(index);
                std::fs::remove_dir_all(&self.fleet.machines[index].data).expect("it has a disk");
                let list = self.fleet.list();
                self.fleet.start(index, &["--join", &list]);
            }
            Step::Exchange => self.exchange(index),
            Step::Grow => self.grow(),
            Step::Shrink => self.shrink(),
            Step::Move => {
                self.fleet.stop(index);
                self.fleet.machines[index].link = self.fleet.address();
                let list = self.fleet.list();
                self.fleet.start(index, &["--join", &list]);
            }
            Step::MoveAll => self.move_all(),
            Step::OldCopy => self.old_copy(index),
            Step::CopyCluster => self.copy_cluster(index),
            Step::Recover => self.recover(index),
        }
        self.load.ask(&self.fleet.nodes());
        self.fleet.running().iter().for_each(|index| self.fleet.ready(*index));
    }

    /// Replaces a machine. The new one is added first, so that there is never one too few.
    fn exchange(&mut self, old: usize) {
        // The old node is named by its id, because an earlier node on the same machine had the same name.
        let (number, list) = (self.fleet.number(old), self.fleet.list());
        let new = self.fleet.buy();
        self.fleet.start(new, &["--join", &list]);
        self.await_member(new);
        self.fleet.tenure(&["node", "remove", &number]);
        self.fleet.await_end(old);
        self.fleet.machines.remove(old);
    }

    fn grow(&mut self) {
        let list = self.fleet.list();
        for _ in 0..2 {
            let new = self.fleet.buy();
            self.fleet.start(new, &["--join", &list]);
            self.await_member(new);
        }
        // Both promotions run concurrently, so that the cluster can go from three voters to five. Four voters would
        // need three for a quorum.
        let names: Vec<String> = self.fleet.machines[3..].iter().map(|machine| machine.name.clone()).collect();
        std::thread::scope(|scope| {
            for name in &names {
                scope.spawn(|| self.fleet.tenure(&["node", "promote", name]));
            }
        });
    }

    fn shrink(&mut self) {
        for _ in 0..2 {
            let index = self.random.random_range(0..self.fleet.machines.len());
            let name = self.fleet.machines[index].name.clone();
            self.fleet.tenure(&["node", "demote", &name]);
            self.fleet.stop(index);
            self.fleet.machines.remove(index);
        }
    }

    fn move_all(&mut self) {
        let all = self.fleet.running();
        for &index in &all {
            self.fleet.stop(index);
            self.fleet.machines[index].link = self.fleet.address();
        }
        let list = self.fleet.list();
        all.iter().for_each(|index| self.fleet.start(*index, &["--join", &list]));
    }

    /// Starts an old copy of a node's directory. The copy is made while the node is stopped, and started after the node
    /// has continued for a while.
    fn old_copy(&mut self, index: usize) {
        let copy = self.copy(index);
        self.fleet.ready(index);
        self.load.goes_on(|| self.fleet.logs());
        self.fleet.start(copy, &[]);
        // The copy may exit on its own or join as another node. Neither may disturb the cluster.
        self.load.goes_on(|| self.fleet.logs());
        self.check();
        self.fleet.cut(&[copy]);
        self.fleet.machines.remove(copy);
    }

    fn copy_cluster(&mut self, index: usize) {
        let original = self.fleet.machines[index].http.to_string();
        self.fleet.until("the original has a key", || {
            !self.fleet.run(&["kv", "ls", "load/", "--stale", "-o", "name", "--node", &original]).stdout.is_empty()
        });
        let copy = self.copy(index);
        let data = self.fleet.machines[copy].data.display().to_string();
        self.fleet.succeeds(&["node", "recover", "--yes", "--data", &data, "--cluster", "trial"]);
        self.fleet.start(copy, &["--cluster", "trial"]);
        self.fleet.ready(copy);
        let http = self.fleet.machines[copy].http.to_string();
        let listed = self.fleet.succeeds(&["kv", "ls", "load/", "-o", "name", "--node", &http]);
        assert!(!listed.is_empty(), "the copy has what the original had");
        self.fleet.stop(copy);
        self.fleet.machines.remove(copy);
    }

    /// Recovers the cluster from one node. This node was up to date when the other disks were lost, so it holds every
    /// acknowledged write.
    fn recover(&mut self, survivor: usize) {
        self.load.pause();
        let applied = |index: usize| -> Option<u64> {
            let http = self.fleet.machines[index].http.to_string();
            let status = self.fleet.run(&["status", "-o", "json", "--node", &http]);
            Some(serde_json::from_slice::<Status>(&status.stdout).ok()?.applied)
        };
        // The log also grows without writes, so the goal is fixed first.
        let mut all: Option<Vec<u64>> = None;
        self.fleet.until("all nodes answer", || {
            all = self.fleet.running().into_iter().map(applied).collect();
            all.is_some()
        });
        let goal = all.into_iter().flatten().max();
        self.fleet.until("the survivor holds every acknowledged write", || applied(survivor) >= goal);
        let all = self.fleet.running();
        self.fleet.cut(&all);
        let lost: Vec<usize> = all.iter().copied().filter(|index| *index != survivor).collect();
        for &index in &lost {
            std::fs::remove_dir_all(&self.fleet.machines[index].data).expect("it had a disk");
        }
        let data = self.fleet.machines[survivor].data.display().to_string();
        self.fleet.succeeds(&["node", "recover", "--yes", "--data", &data]);
        self.fleet.start(survivor, &[]);
        self.fleet.ready(survivor);
        let list = self.fleet.list();
        lost.iter().for_each(|index| self.fleet.start(*index, &["--join", &list]));
    }

    /// Copies a node's directory to a new machine, while the node is stopped. Returns the place of the copy.
    fn copy(&mut self, index: usize) -> usize {
        self.fleet.stop(index);
        let copy = self.fleet.buy();
        let (from, to) = (self.fleet.machines[index].data.clone(), self.fleet.machines[copy].data.clone());
        let copied = std::process::Command::new("cp").arg("-r").arg(from).arg(to).status().expect("cp is there");
        assert!(copied.success());
        self.fleet.start(index, &[]);
        copy
    }

    /// Waits until the cluster knows a new node.
    fn await_member(&self, index: usize) {
        let name = &self.fleet.machines[index].name;
        self.fleet.until("the cluster knows the new node", || {
            let http = self.fleet.machines[index].http.to_string();
            let said = self.fleet.run(&["members", "-o", "json", "--node", &http]);
            let members = serde_json::from_slice::<Members>(&said.stdout).unwrap_or_default().members;
            let alive = members.iter().filter(|member| member.state == Some(Presence::Alive)).count();
            alive == self.fleet.machines.len() && members.iter().any(|member| member.label == *name)
        });
    }

    /// Checks that writes continue and that no acknowledged write is missing.
    fn check(&self) {
        self.load.goes_on(|| self.fleet.logs());
        let acknowledged = self.load.acknowledged();
        let listed = self.fleet.tenure(&["kv", "ls", "load/", "-o", "name"]);
        let there: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
        let lost: Vec<&String> = acknowledged.difference(&there).collect();
        let first = &lost[..lost.len().min(5)];
        assert!(
            lost.is_empty(),
            "{} of {} writes are lost: {first:?}\n{}",
            lost.len(),
            acknowledged.len(),
            self.fleet.logs()
        );
    }
}
