//! The command `count`, which adds a fact about the cluster to the output of a script.

use std::collections::BTreeMap;

use tenure_protocol::durable::{Ballot, GENESIS};
use tenure_protocol::types::{NodeId, TaskId};
use tenure_state::Query;

use super::{Stage, Words};
use crate::travel::place;

impl Stage {
    /// Adds a count to the output: by default the grants and fences of these tasks, otherwise the versions of a key,
    /// the voters, the promises, the replicas or the cluster version.
    pub(super) fn count(&mut self, words: &Words) {
        let line = match words.plain[0] {
            "versions" => {
                let key = words.plain[1];
                format!("{key} has been written {} times", self.world.check.oracle.versions(key).len() - 1)
            }
            "deadlocks" => {
                let answer = self.world.check.oracle.state.query(&Query::Stalls { prefix: String::new() });
                let found = tenure_state::Stalls::try_from(answer).expect("the answer fits").deadlocks;
                format!("deadlocks: {:?}", Vec::from_iter(found.iter().map(|it| (&self.tasks[&it.task], &it.cause))))
            }
            "records" => {
                let kept = self.tasks.iter().filter(|(id, _)| self.world.check.oracle.state.task_stage(**id).is_some());
                let names: Vec<&str> = kept.map(|(_, name)| name.as_str()).collect();
                format!("records of {}", names.join(", "))
            }
            "archive" => {
                let line = |(id, name)| format!("{name} {}", self.world.whereabouts(id, |at| self.name(at)));
                self.tasks.iter().map(|(id, name)| line((*id, name))).collect::<Vec<_>>().join("\n")
            }
            "repairs" => {
                let at = self.host(words.plain[1]);
                format!("{}: {}", words.plain[1], self.world.archive_health(at).expect("it has an archiver"))
            }
            "deaths" => {
                let view = self.world.check.oracle.state.master_view(tenure_protocol::Epoch(0));
                let tasks = view.tasks.into_iter().chain(view.returned);
                let deaths = tasks.map(|it| (&self.tasks[&it.id], it.failure_history.map_or(0, |it| it.deaths)));
                format!("deaths: {:?}", BTreeMap::from_iter(deaths))
            }
            "refills" => {
                format!("{} members were granted in the entry of a result", self.world.check.oracle.jobs.refills)
            }
            "retries" => {
                let stats = self.world.hosts.iter().filter_map(|host| host.replica()?.stats());
                format!("the masters have counted {} retries", stats.map(|stats| stats.tasks.retries).sum::<u64>())
            }
            "ends" => {
                let ends = self.world.endings.tasks.values().map(|it| (it.serial, &self.tasks[&it.id], it.stage));
                format!("ends: {:?}", Vec::from_iter(ends))
            }
            "cuts" => {
                let cut = self.world.hosts.iter().filter(|host| host.disk.durable.base.index > GENESIS.index);
                format!("{} logs are cut", cut.count())
            }
            "voters" => self.voters(),
            "promises" => self.promises(),
            "histories" => self.histories(),
            "version" => self.version(),
            "replicas" => {
                let digests: Vec<u64> =
                    self.world.hosts.iter().filter_map(|host| Some(host.replica()?.state().digest())).collect();
                let is_equal = digests.windows(2).all(|pair| pair[0] == pair[1]);
                format!("{} replicas, {}", digests.len(), if is_equal { "all equal" } else { "not equal" })
            }
            _ => {
                let ids = self.tasks.iter().filter(|(_, name)| words.plain.contains(&name.as_str()));
                let ids: Vec<TaskId> = ids.map(|(id, _)| *id).collect();
                let tasks = ids.iter().filter_map(|id| self.world.check.oracle.tasks.get(id.0 as usize - 1));
                let mut fences: Vec<_> = tasks.flat_map(|task| task.fences.clone()).collect();
                let grants = fences.len();
                fences.sort_unstable();
                fences.dedup();
                format!("{grants} grants, {} fences", fences.len())
            }
        };
        self.calls.insert(u64::MAX - self.calls.len() as u64, (line, Vec::new()));
    }

    /// Returns the voters and learners by name. A node that has lost its disk is still a voter under its old identity
    /// until another one replaces it.
    fn voters(&self) -> String {
        let conf = self.world.check.oracle.conf.as_ref().expect("a cluster began");
        let names = |nodes: &[NodeId]| {
            let name = |node: &NodeId| {
                let (at, is_gone) = (place(*node), self.world.hosts[place(*node)].id != *node);
                format!("{}{}", self.name(at), if is_gone { " (lost)" } else { "" })
            };
            let mut names: Vec<String> = nodes.iter().map(name).collect();
            names.sort();
            names.join(", ")
        };
        let learners =
            if conf.learners.is_empty() { String::new() } else { format!("; learns: {}", names(&conf.learners)) };
        format!("votes: {}{learners}", names(&conf.voters))
    }

    /// Returns the version of the cluster, and the newest one that each running node speaks.
    fn version(&self) -> String {
        let is_running = |(_, at): &(&String, &usize)| self.world.hosts[**at].replica().is_some();
        let nodes = self.hosts.iter().filter(is_running);
        let nodes: Vec<_> = nodes.map(|(name, at)| format!("{name} speaks {}", self.world.hosts[*at].speaks)).collect();
        format!("version {}; {}", self.world.check.oracle.version(), nodes.join(", "))
    }

    /// Returns the wrong clocks that the running nodes report, and their reports that the voters have gone back.
    fn histories(&self) -> String {
        let mut lines = Vec::new();
        for (name, host) in self.hosts.iter().map(|(name, at)| (name, &self.world.hosts[*at])) {
            let Some(status) = host.replica().map(|replica| replica.status(host.local(self.world.time))) else {
                continue;
            };
            lines.extend(status.gone_back.map(|witness| {
                format!("{name} reports that the voters lack what {} has seen", self.name(place(witness)))
            }));
            lines.extend(status.wrong_clocks.iter().map(|clock| {
                let minutes = (clock.ahead_ms + 30_000).div_euclid(60_000);
                format!("{name} reports that {} is {minutes} minutes ahead", self.name(place(clock.node)))
            }));
        }
        if lines.is_empty() { "no node reports a problem".into() } else { lines.join("\n") }
    }

    /// Returns the promise and the genesis on the disk of each running node.
    fn promises(&self) -> String {
        let hosts = self.world.hosts.iter().filter(|host| host.machines.is_some() && host.is_node);
        let told = hosts.map(|host| {
            let durable = &host.disk.durable;
            let Ballot { round, node } = durable.promised;
            let rival =
                if round == 0 { "nobody".into() } else { format!("round {round} of {}", self.name(place(node))) };
            let begun = if durable.genesis.is_some() { "a genesis" } else { "none" };
            format!("{} has promised {rival} and holds {begun}", self.name(place(host.id)))
        });
        told.collect::<Vec<_>>().join("\n")
    }
}
