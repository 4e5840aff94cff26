//! The costs of one phase of a run, and the law by which they may grow with the cluster.

use std::fmt;

use crate::fleet::Fleet;
use crate::network::Traffic;
use crate::node::{Node, may_vote};

/// The costs of a phase. Messages and bytes are counted in both directions.
pub struct Costs {
    phase: &'static str,
    nodes: usize,
    seconds: f64,
    /// The number of nodes that have come or gone.
    changes: usize,
    /// The most links that a worker has had in its life, and the messages and bytes of an average worker.
    worker: [f64; 3],
    /// The same of the master.
    master: [f64; 3],
}

impl Costs {
    /// Runs a phase in a cluster of about `nodes`. It returns the number of nodes that have come or gone.
    pub fn of(fleet: &mut Fleet, nodes: usize, phase: &'static str, run: impl FnOnce(&mut Fleet) -> usize) -> Self {
        fleet.nodes_mut().for_each(|node| node.traffic = Traffic::default());
        let began = fleet.now;
        let changes = run(fleet);
        let worker = figures(&fleet.nodes().filter(|node| !may_vote(node.id)).collect::<Vec<_>>());
        let master = figures(&[fleet.leader().expect("a phase ends with a master")]);
        let costs = Self { phase, nodes, seconds: fleet.now.since(began).as_secs_f64(), changes, worker, master };
        println!("{costs}");
        costs
    }

    /// Checks that a worker's costs have grown at most with log N since a smaller run, and the master's with N.
    ///
    /// Traffic is compared per second. But every worker lists all members, and must hear of each that comes or goes. So
    /// if many do, its traffic is compared per such change.
    pub fn assert_growth_from(&self, small: &Self) {
        let linear = self.nodes as f64 / small.nodes as f64;
        let logarithmic = (self.nodes as f64).log(small.nodes as f64);
        let longer = self.seconds / small.seconds;
        let more = if self.changes > 1 { self.changes as f64 / small.changes as f64 } else { longer };
        for (index, (name, of_worker, of_master)) in
            [("links", 1.0, 1.0), ("messages", more, longer), ("bytes", more, longer)].into_iter().enumerate()
        {
            let allowed = small.worker[index] * of_worker * logarithmic;
            assert!(self.worker[index] <= allowed, "a worker has too many {name}:\n{small}\n{self}");
            let allowed = small.master[index] * of_master * linear * MASTER_MARGIN;
            assert!(self.master[index] <= allowed, "the master has too many {name}:\n{small}\n{self}");
        }
    }
}

impl fmt::Display for Costs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>5} nodes, {:<16} {:>5.1} s", self.nodes, self.phase, self.seconds)?;
        for (name, [links, messages, bytes]) in [("worker", self.worker), ("master", self.master)] {
            let (messages, kilobytes) = (messages / self.seconds, bytes / self.seconds / 1000.0);
            write!(f, " | {name}: {links:>4} links, {messages:>5.0} messages/s, {kilobytes:>6.1} kB/s")?;
        }
        Ok(())
    }
}

fn figures(nodes: &[&Node]) -> [f64; 3] {
    let mean =
        |of: fn(Traffic) -> usize| nodes.iter().map(|node| of(node.traffic) as f64).sum::<f64>() / nodes.len() as f64;
    let links = nodes.iter().map(|node| node.opened_links).max().unwrap_or(0);
    [links as f64, mean(|traffic| traffic.messages), mean(|traffic| traffic.bytes)]
}

/// The master's costs follow the number of workers, which grows a little faster than the number of nodes.
const MASTER_MARGIN: f64 = 1.2;
