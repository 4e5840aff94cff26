//! Golden scripts: text files in `scripts/SUBJECT/`, each of which shows one rule with the behaviour of whole nodes.
//!
//! The first line of a script is the rule. Steps follow: some commands, a line `---`, and the expected output. The
//! hosts are named after their roles when the script begins: `m` is the master, `x`, `y`, ... are the other nodes, and
//! `c` is the client outside the cluster. `TENURE_BLESS=1` replaces the expected output by the actual one. Check every
//! change by hand.
//!
//! The command `state` begins with a new [`BareState`] instead of a cluster, and `workflows` with [`BareWorkflows`].

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use protocol::client::{CallError, CallWork, Consistency};
use protocol::durable::{Ballot, GENESIS};
use protocol::effects::{Event, LocalInput, Role};
use protocol::message::Body;
use protocol::state::bounds::Quota;
use protocol::state::{
    self, About, Answer, AttemptReport, ClientEnd, Delivery, Expect, MasterCommand, OpenSession, Operation, Outcome,
    Put, Query, RosterChange, StepAction, TaskLimits, TaskPlan, TaskSpec, TaskState, When,
};
use protocol::types::{Attempt, NodeId, TaskId, UnixTime};
use protocol::version::Version;
use protocol::{Incarnation, Profile, founding, replica, worker};

use crate::bare_state::BareState;
use crate::calls::work::value;
use crate::checks::oracle::Decided;
use crate::files::FileLoad;
use crate::host::Part;
use crate::hosting::ActorLoad;
use crate::jobs;
use crate::load::SlowDisks;
use crate::options::{MS, Options, Replacement, SECOND};
use crate::travel::place;
use crate::workflows::{self, BareWorkflows};
use crate::world::{Seen, World};

#[test]
fn every_script_says_what_is_so() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/scripts");
    let entries = |folder: PathBuf| {
        let entries = std::fs::read_dir(folder).expect("the scripts lie in one folder per subject");
        entries.map(|entry| entry.expect("a readable entry").path())
    };
    let mut paths: Vec<PathBuf> = entries(folder).flat_map(entries).collect();
    paths.sort();
    let mut wrong = String::new();
    for path in &paths {
        let text = std::fs::read_to_string(path).expect("a readable script");
        let found = play(&text);
        if found != text && std::env::var_os("TENURE_BLESS").is_some() {
            std::fs::write(path, &found).expect("a writable script");
        } else if found != text {
            let _ = writeln!(wrong, "==== {}\n{found}", path.display());
        }
    }
    assert!(wrong.is_empty(), "these scripts saw something else:\n{wrong}");
}

/// Runs a script and returns its text with the actual output.
pub fn play(text: &str) -> String {
    let mut stage: Option<Box<dyn Player>> = None;
    let mut found = String::new();
    for block in text.split("\n\n") {
        let commands = block.split("\n---").next().expect("split gives at least one part").trim_end();
        for line in commands.lines().filter(|line| !line.starts_with('#')) {
            match (&mut stage, line.strip_prefix("cluster ")) {
                _ if line.split(' ').next() == Some("state") => {
                    stage = Some(Box::new(BareState::new(&Words::of(line))));
                }
                _ if line == "workflows" => stage = Some(Box::new(BareWorkflows::new())),
                (None, Some(rest)) => stage = Some(Box::new(Stage::new(&Words::of(rest)))),
                (Some(stage), None) => stage.run(line),
                _ => panic!("a script begins with a cluster, and only once: {line}"),
            }
        }
        if !found.is_empty() {
            found.push('\n');
        }
        found.push_str(commands);
        found.push('\n');
        let seen = stage.as_mut().map(|stage| stage.output()).unwrap_or_default();
        if block.contains("\n---") {
            found.push_str("---\n");
            seen.iter().for_each(|line| found.push_str(&format!("{line}\n")));
        }
    }
    found
}

/// The subject of a script.
pub trait Player {
    /// Runs one command.
    fn run(&mut self, line: &str);

    /// Returns the output since the last call.
    fn output(&mut self) -> Vec<String>;
}

impl Player for Stage {
    fn run(&mut self, line: &str) {
        self.command(line);
    }

    fn output(&mut self) -> Vec<String> {
        self.seen()
    }
}

/// The words of a command: plain words, and values by name.
pub struct Words<'a> {
    pub plain: Vec<&'a str>,
    pub named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    pub fn of(line: &'a str) -> Self {
        let words = line.split_whitespace();
        let (named, plain): (Vec<&str>, Vec<&str>) = words.partition(|word| word.contains('='));
        Self { plain, named: named.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    pub fn number(&self, name: &str, otherwise: u64) -> u64 {
        self.named.get(name).map_or(otherwise, |text| text.parse().expect("a number"))
    }
}

/// A simulated cluster, and the names that a script uses.
struct Stage {
    world: World,
    /// The hosts by name.
    hosts: BTreeMap<String, usize>,
    tasks: BTreeMap<TaskId, String>,
    calls: BTreeMap<u64, (String, Vec<String>)>,
    /// True if grants are part of the output.
    tells_grants: bool,
}

impl Stage {
    fn new(words: &Words) -> Self {
        let nodes = words.number("nodes", 3) as usize;
        // A later command starts another node at the address of this one.
        let replaced = words.named.get("replaced").map(|name| name[1..].parse::<usize>().expect("a number") - 1);
        let mut options = Options {
            replaced_at_founding: replaced.map(|at| Replacement { at, when: 0, pause: 0, is_cut: false }),
            slots: words.number("slots", 4) as u32,
            voters: words.named.get("voters").map(|text| text.parse().expect("a number")),
            replace_after: words.number("replace-after", 300) * SECOND,
            // The messages of a rise would change the output of every script.
            speaks: Version(words.number("speaks", Version::FIRST.0.into()) as u16),
            zookeeper: words.plain.contains(&"zookeeper").then_some(0),
            actors: words.plain.contains(&"actors").then_some(ActorLoad::Scripted),
            workflows: words.plain.contains(&"workflows").then_some(0),
            has_plain_results: words.plain.contains(&"plain-results"),
            has_resources: words.plain.contains(&"resources"),
            has_commands: words.plain.contains(&"commands"),
            has_archive: words.plain.contains(&"archive"),
            files: (words.plain.contains(&"files"))
                .then(|| FileLoad { has_store: words.plain.contains(&"store"), ..FileLoad::default() }),
            heavy: words.named.get("heavy").map(|text| text.parse().expect("a number")),
            ..Options::calm(nodes)
        };
        if words.plain.contains(&"rare-snapshots") {
            options.compaction = replica::Compaction::default();
        }
        let mut world = World::new(words.number("seed", 27), options, Profile::LAN);
        world.is_idle = true;
        let zones = words.named.get("zones").copied().unwrap_or_default().chars();
        world.hosts.iter_mut().zip(zones).for_each(|(host, zone)| host.voting.zone = Some(zone));
        let mut stage =
            Self { world, hosts: BTreeMap::new(), tasks: BTreeMap::new(), calls: BTreeMap::new(), tells_grants: false };
        if words.plain.contains(&"cold") {
            for at in (0..stage.world.hosts.len()).filter(|at| stage.world.hosts[*at].is_node) {
                stage.hosts.insert(format!("n{}", at + 1), at);
            }
        } else {
            stage.world.start_all();
            stage.advance(8 * SECOND);
            let master = stage.world.leader().expect("a calm cluster elects a master in no time");
            let others = (0..nodes).filter(|at| *at != master);
            stage.hosts = others.zip(["x", "y", "z", "w"]).map(|(at, name)| (name.to_owned(), at)).collect();
            stage.hosts.insert("m".into(), master);
        }
        stage.hosts.insert("c".into(), nodes);
        stage.world.seen = Some(Vec::new());
        stage.world.check.oracle.decided = Some(Vec::new());
        stage
    }

    fn command(&mut self, line: &str) {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words = Words::of(rest);
        let all = || words.plain.clone();
        match verb {
            "advance" => self.advance(span(words.plain[0])),
            "start" => all().iter().for_each(|name| self.world.restart_in(self.host(name), 0)),
            "kill" => all().iter().for_each(|name| self.world.crash(self.host(name))),
            "never-vote" => {
                let at = self.host(words.plain[0]);
                self.world.hosts[at].voting.never = true;
                self.world.crash(at);
                self.world.restart_in(at, 100 * MS);
            }
            "build" => {
                let at = self.host(words.plain[0]);
                self.world.hosts[at].speaks = Version(words.plain[1].parse().expect("a version"));
                self.world.crash(at);
                self.world.restart_in(at, 100 * MS);
            }
            "pause" => self.world.pause(self.host(words.plain[0]), span(words.plain[1])),
            "isolate" => all().iter().for_each(|name| self.world.isolate(self.host(name))),
            "cut" => {
                let (one, other) = (self.host(words.plain[0]), self.host(words.plain[1]));
                self.world.cut(one, other);
                self.world.cut(other, one);
            }
            "forget" => self.world.forget_connection(self.host(words.plain[0]), self.host(words.plain[1])),
            "slow-disks" => {
                let sync = span(words.plain[0]);
                self.world.options.slow_disks = Some(SlowDisks::everywhere((sync, sync)));
            }
            "refuse-results" => self.world.options.refused_results = words.number("per-mille", 0),
            "break" => self.world.break_link(self.host(words.plain[0]), self.host(words.plain[1])),
            "drain" => {
                let at = self.host(words.plain[0]);
                self.world.hosts[at].is_leaving = true;
                self.world.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Drain));
            }
            "order-drain" => {
                let drain = state::PauseOperation::DrainWorker(self.world.hosts[self.host(words.plain[1])].id);
                self.call(&words, |_| CallWork::Write(Operation::Pause(drain)));
            }
            "leave" => {
                let at = self.host(words.plain[0]);
                self.world.hand_on(at, Part::Application, LocalInput::Replica(replica::Input::Leave));
            }
            "hand-over" => {
                let (from, to) = (self.host(words.plain[0]), words.plain.get(1));
                let to = to.map(|name| self.world.hosts[self.host(name)].id);
                self.world.hand_on(from, Part::Application, LocalInput::Replica(replica::Input::Transfer { to }));
            }
            "stop" => {
                let at = self.host(words.plain[0]);
                self.world.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Stop));
            }
            "outside" => self.world.start_program(self.host(words.plain[0])),
            "silence" => self.world.programs[0].cut_until = self.world.time + span(words.plain[0]),
            "warm-up" => self.world.warm_up(self.host(words.plain[0])).expect("no invariant is broken"),
            "poll-late" => self.world.programs[0].late_by = Some(span(words.plain[0])),
            "lend" => {
                let (at, task) = (self.host(words.plain[0]), self.named(words.plain[1]));
                let fence = self.world.check.oracle.task(task).and_then(|task| task.live).expect("a running task");
                let is_to_any = words.named.get("to") == Some(&"any");
                let loan = if is_to_any { worker::Loan::ToAny } else { worker::Loan::ToChildren };
                self.world.toggle_lending(at, fence, loan);
            }
            "check-order" => {
                self.world.check.oracle.order.get_or_insert_default();
                self.world.check_progress();
            }
            "check-progress" => self.world.check_progress(),
            "slow-errand" => {
                for name in all() {
                    let at = self.host(name);
                    self.world.next_errands.insert(at, span(words.named["for"]));
                }
            }
            "crowd" => self.world.set_crowd(words.number("nodes", 0)),
            "fill-archive" | "free-archive" => {
                for name in all() {
                    self.world.hosts[self.host(name)].disk.archive.0.borrow_mut().is_full = verb == "fill-archive";
                }
            }
            "archive-budget" => {
                for name in all() {
                    self.world.hosts[self.host(name)].disk.archive.0.borrow_mut().budget =
                        Some(words.number("bytes", 0));
                }
            }
            "damage" => self.world.damage_archived_task(self.host(words.plain[0]), self.named(words.plain[1])),
            "lose-file" => self.world.lose_archive_file(self.host(words.plain[0]), self.named(words.plain[1])),
            "read" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Read(Query::Task(task), Consistency::Linearizable));
            }
            "backup" => self.world.begin_backup(self.host(words.plain[0])),
            "check-archive" => self.world.check_archived_reads(10).map(drop).expect("no script breaks an invariant"),
            "files" => self.world.files_by_script(&words.plain, &self.hosts),
            "heal" => self.world.heal(),
            "hold-up" => {
                let part = match words.plain[1] {
                    "master" => Part::Master,
                    "worker" => Part::Worker,
                    other => panic!("nothing holds up {other}"),
                };
                let at = self.host(words.plain[0]);
                self.world.hosts[at].held_up = Some((part, span(words.plain[2])));
            }
            "let-go" => {
                let at = self.host(words.plain[0]);
                self.world.hosts[at].held_up = None;
            }
            "lose" if words.plain == ["responses"] => {
                self.world.lose = |_, _, body| matches!(body, Body::Response(_));
            }
            "lose" if words.plain == ["results"] => {
                self.world.lose =
                    |_, _, body| matches!(body, Body::ToMaster(protocol::worker::ToMaster::Finish { .. }));
            }
            "lose" if words.plain == ["hellos"] => {
                self.world.lose = |_, _, body| matches!(body, Body::ToMaster(worker::ToMaster::Hello { .. }));
            }
            "lose" if words.plain == ["geneses"] => {
                self.world.lose = |_, _, body| matches!(body, Body::Founding(founding::Message::Genesis(_)));
            }
            "lose" if words.plain == ["offers"] => {
                self.world.lose = |_, _, body| matches!(body, Body::Archive(protocol::archive::Message::Offer(_)));
            }
            "lose" if words.plain == ["nothing"] => self.world.lose = |_, _, _| false,
            "evidence" => {
                let (at, peer) = (self.host(words.plain[0]), self.host(words.plain[1]));
                let run = self.world.hosts[peer].run;
                self.world.tell_evidence(at, peer, run);
            }
            "replace" => self.world.replace(),
            "wipe" => all().iter().for_each(|name| self.world.lose_disk(self.host(name))),
            "recover" => self.world.recover(self.host(words.plain[0])),
            "tell" if words.plain == ["grants"] => self.tells_grants = true,
            "promote" | "demote" | "remove" => {
                let node = self.world.hosts[self.host(words.plain[1])].id;
                let change = match verb {
                    "promote" => RosterChange::Promote(node),
                    "demote" => RosterChange::Demote(node),
                    _ => RosterChange::Remove(node),
                };
                self.call(&words, |_| CallWork::Write(Operation::Roster(change)));
            }
            "submit" => self.submit(&words),
            "checkpoint" | "await" => {
                let task = self.named(words.plain[1]);
                let fences = &self.world.check.oracle.task(task).expect("a recorded task").fences;
                let fence = fences[words.number("attempt", 1) as usize - 1];
                let wait = words.named.get("for").map(|other| AttemptReport::Awaits(Some(self.named(other))));
                let report = |call| wait.unwrap_or_else(|| AttemptReport::Checkpoint(value(call, 0)));
                self.call(&words, |call| CallWork::Write(Operation::Report { task, fence, report: report(call) }));
            }
            "clock" => {
                let (at, hours) = (self.host(words.plain[0]), words.plain[1].parse::<i64>().expect("hours"));
                self.world.hosts[at].wrong_clock = Some((hours * 3_600_000, u64::MAX));
            }
            "release" => {
                let tasks = [self.named(words.plain[1])].into();
                self.call(&words, |_| CallWork::Write(Operation::DecideHeld(state::HeldVerdict::Release, tasks)));
            }
            "cancel" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Write(Operation::Cancel { task, reason: "no use".into() }));
            }
            "limit" => {
                let limit = state::Limit { at_once: Some(words.number("at-once", 1) as u32), rate: None };
                let set = state::LimitOperation::Set { name: words.plain[1].to_owned(), limit };
                self.call(&words, |_| CallWork::Write(Operation::Limit(set)));
            }
            "signal" => {
                let (task, name) = (self.named(words.plain[1]), words.plain[2].to_owned());
                let action = StepAction::Signal("yes".into());
                self.call(&words, |_| CallWork::Write(Operation::Step { task, name, action }));
            }
            "job" => {
                self.call(&words, |_| jobs::words::request(&words));
            }
            "acknowledge" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Write(Operation::Acknowledge(vec![task])));
            }
            "erase" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Write(Operation::Erase(vec![task])));
            }
            "quota" => {
                let quota = Quota(words.number("mib", 64) << 20);
                self.call(&words, |_| CallWork::Write(Operation::SetQuota(quota)));
            }
            "put" => {
                let (key, size) = (words.plain[1].to_owned(), words.number("size", 8) as usize);
                let expect = if words.plain.contains(&"absent") { Expect::Absent } else { Expect::Any };
                self.call(&words, |call| {
                    let mut bytes = value(call, 0).to_vec();
                    bytes.resize(size, 7);
                    CallWork::Write(Operation::Put(Put { expect, ..Put::new(key, bytes) }))
                });
            }
            "open" => {
                let ttl = Duration::from_millis(words.number("ttl", 3_000));
                let host = &self.world.hosts[self.host(words.plain[0])];
                let run = state::Host { node: host.id, incarnation: Incarnation(host.run) };
                let about = About {
                    label: words.plain[1].to_owned(),
                    host: host.is_node.then_some(run),
                    fast_release: words.plain.contains(&"fast"),
                };
                self.call(&words, |_| CallWork::Keep(OpenSession { ttl, about }));
            }
            "end" => {
                let session = self.world.check.oracle.owners.named(words.plain[1]).expect("a known session");
                let cause = ClientEnd::Killed;
                self.call(&words, |_| CallWork::Write(Operation::EndSession { session, cause }));
            }
            "get" => {
                let key = words.plain[1].to_owned();
                let is_stale = words.plain.contains(&"stale");
                let consistency = if is_stale { Consistency::Stale } else { Consistency::Linearizable };
                self.call(&words, |_| CallWork::Read(Query::Get(key), consistency));
            }
            "watch" => {
                let after = self.world.check.oracle.state.revision();
                let watch = state::Watch { prefix: words.plain[1].to_owned(), after };
                self.call(&words, |_| CallWork::Read(Query::Watch(watch), Consistency::Stale));
            }
            "wait" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Read(Query::Await(task), Consistency::Linearizable));
            }
            "hang-disk" => {
                let at = self.host(words.plain[0]);
                self.world.hosts[at].disk.hangs_until = self.world.time + span(words.plain[1]);
            }
            "connect" => self.world.connect_by_script(words.plain[0], self.host(words.plain[1])),
            "zk" => self.world.ask_by_script(rest),
            "at" => self.world.host_by_script(
                self.host(words.plain[0]),
                &words.plain[1..],
                words.named.get("once").copied(),
            ),
            "count" => {} // Answered when the step is told.
            "" => {}
            other => panic!("unknown command {other}"),
        }
        if verb == "count" {
            self.count(&words);
        }
    }

    /// Adds a count to the output: by default the grants and fences of these tasks, otherwise the versions of a key,
    /// the voters, the promises, the replicas or the cluster version.
    fn count(&mut self, words: &Words) {
        let line = match words.plain[0] {
            "versions" => {
                let key = words.plain[1];
                format!("{key} has been written {} times", self.world.check.oracle.versions(key).len() - 1)
            }
            "deadlocks" => {
                let answer = self.world.check.oracle.state.query(&Query::Stalls { prefix: String::new() });
                let found = state::Stalls::try_from(answer).expect("the answer fits").deadlocks;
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
                let view = self.world.check.oracle.state.master_view(protocol::Epoch(0));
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

    fn submit(&mut self, words: &Words) {
        let names: Vec<String> = words.plain[1..].iter().map(|name| (*name).to_owned()).collect();
        let kind = words.named.get("kind").copied().unwrap_or("quick").to_owned();
        let label = |name: &&str| if *name == "outside" { (*name).into() } else { format!("n{}", self.host(name) + 1) };
        let place = words.named.get("at").map(label);
        let is_once = words.named.get("run") == Some(&"once");
        let key = words.named.get("key").map(|key| (*key).to_owned());
        let timeout = Duration::from_millis(words.number("timeout", 0));
        let outage = Duration::from_nanos(words.named.get("survive").copied().map_or(0, span));
        let count = names.len() as u64;
        let now = self.world.hosts[0].usual_date(self.world.time);
        let date = |word| words.named.get(word).map(|text| When::At(UnixTime(now.0 + span(text) / MS)));
        let text = |word| words.named.get(word).map(|text| (*text).to_owned());
        let limits = words.named.get("limit").into_iter().flat_map(|names| names.split(','));
        let limits = TaskLimits { names: limits.map(str::to_owned).collect(), one_per: text("one-per") };
        let after = words.named.get("after").map(|name| self.named(name)).into_iter().collect();
        let keep = words.named.get("keep").map(|text| Duration::from_nanos(span(text)));
        let plan = TaskPlan { start: date("start"), deadline: date("deadline"), after, limits, ..TaskPlan::default() };
        let parent = words.named.get("parent").map(|name| {
            let task = self.named(name);
            let fence = self.world.check.oracle.task(task).expect("a recorded task").fences[0];
            state::Parent { task, fence: protocol::Fence(words.number("fence", fence.0)) }
        });
        let tasks = |call| {
            let specs = (0..count).map(|place_in_batch| {
                let mut spec = TaskSpec::new(kind.clone(), value(call, place_in_batch));
                spec.needs = place.iter().map(|place| ("at".to_owned(), place.clone())).collect();
                (spec.timeout, spec.once_key) = (timeout, key.clone());
                spec.retries = words.number("retries", spec.retries.into()) as u32;
                spec.keep = keep.unwrap_or(spec.keep);
                if is_once {
                    (spec.delivery, spec.retries) = (Delivery::AtMostOnce, 0);
                }
                spec
            });
            let tasks = specs.map(|spec| {
                let mut task = state::TaskDefinition::new(spec, plan.clone());
                task.options.parent = parent;
                task.options.tenant = words.named.get("tenant").map(|name| (*name).to_owned());
                task.options.submitter = words.named.get("by").map(|name| (*name).to_owned());
                task.options.on_failure =
                    words.named.get("hook").map(|&kind| state::TaskDefinition::from(TaskSpec::new(kind, "")).into());
                task.options.resources = jobs::words::amounts(words);
                task.options.survive_outage = outage;
                task.options.headers.extend(words.named.get("program").copied().map(workflows::program_header));
                task
            });
            CallWork::Write(Operation::submit(tasks.collect()))
        };
        let call = self.call(words, tasks);
        self.calls.get_mut(&call).expect("made just now").1 = names;
    }

    fn call(&mut self, words: &Words, work: impl FnOnce(u64) -> CallWork) -> u64 {
        let at = self.host(words.plain[0]);
        let (call, work) = self.world.history.scripted(at, self.world.time, work);
        let name = match &work {
            CallWork::Write(Operation::Submit(_) | Operation::SubmitPlanned { .. } | Operation::SubmitWith { .. }) => {
                "submit".to_owned()
            }
            CallWork::Write(Operation::Report { report: AttemptReport::Awaits(_), .. }) => {
                format!("wait of {}", words.plain[1])
            }
            CallWork::Write(Operation::Report { .. }) => format!("checkpoint of {}", words.plain[1]),
            CallWork::Write(Operation::DecideHeld(..)) => format!("release {}", words.plain[1]),
            CallWork::Write(Operation::Cancel { .. }) => format!("cancel {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Promote(_))) => format!("promote {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Demote(_))) => format!("demote {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Remove(_))) => format!("remove {}", words.plain[1]),
            CallWork::Write(Operation::Acknowledge(_)) => format!("acknowledge {}", words.plain[1]),
            CallWork::Write(Operation::Erase(_)) => format!("erase {}", words.plain[1]),
            CallWork::Write(Operation::Step { name, .. }) => format!("signal {name}"),
            CallWork::Write(Operation::Limit(_)) => format!("limit {}", words.plain[1]),
            CallWork::Write(Operation::Pause(_)) => format!("drain of {}", words.plain[1]),
            CallWork::Write(Operation::SetQuota(_)) => "quota".to_owned(),
            CallWork::Write(Operation::Job(..)) | CallWork::Read(Query::Jobs(_), _) => words.plain[1..3].join(" "),
            CallWork::Read(Query::Watch(_), _) => format!("watch {}", words.plain[1]),
            CallWork::Read(Query::Await(_), _) => format!("wait for {}", words.plain[1]),
            CallWork::Read(..) => format!("get {}", words.plain[1]),
            CallWork::HandOver { .. } => "hand over".to_owned(),
            CallWork::Write(Operation::EndSession { .. }) => format!("end {}", words.plain[1]),
            CallWork::Write(_) => format!("put {}", words.plain[1]),
            CallWork::Keep(_) => format!("open {}", words.plain[1]),
            CallWork::Renew(_) | CallWork::RenewAll(_) => panic!("no script renews by hand"),
        };
        let name = format!("{name} by {}", words.plain[0]);
        self.calls.insert(call, (name, Vec::new()));
        self.world.call(at, call, work, Duration::from_millis(words.number("within", 20_000)));
        call
    }

    fn advance(&mut self, span: u64) {
        let until = self.world.time + span;
        self.world.run_until(until).expect("no script breaks an invariant");
    }

    /// Returns the task with this name or id. A name is known from the end of the block that has submitted it.
    fn named(&self, name: &str) -> TaskId {
        let known = self.tasks.iter().find(|(_, known)| *known == name).map(|(task, _)| *task);
        known
            .or_else(|| name.strip_prefix('t')?.parse().ok().map(TaskId))
            .unwrap_or_else(|| panic!("no task is called {name}"))
    }

    fn host(&self, name: &str) -> usize {
        *self.hosts.get(name).unwrap_or_else(|| panic!("no host is called {name}"))
    }

    // ---- telling ----

    /// Returns the output since the last call.
    fn seen(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for seen in self.world.seen.replace(Vec::new()).unwrap_or_default() {
            let line = match seen {
                Seen::Said(at, event) => self.said(at, event),
                Seen::Decided(decided) => self.decided(decided),
                Seen::Fetched(attempt, at) => {
                    Some(format!("{} starts in the program, through {}", self.attempt(attempt), self.name(at)))
                }
                Seen::Line(line) => Some(line),
                Seen::Did(at, action) => Some(format!("{} {action}", self.name(at))),
            };
            lines.extend(line);
        }
        // Counts come last, like their command in the step.
        let counts = self.calls.split_off(&(u64::MAX / 2));
        lines.extend(counts.into_values().rev().map(|(line, _)| line));
        lines
    }

    fn said(&mut self, at: usize, event: Event) -> Option<String> {
        let who = self.name(at);
        match event {
            Event::Role { role: Role::Leader, .. } => Some(format!("{who} leads")),
            Event::Start(run) => Some(format!("{} starts at {who}", self.attempt(run.grant.attempt))),
            Event::Abort { attempt, why, .. } => {
                Some(format!("{} is stopped at {who}: {why:?}", self.attempt(attempt)))
            }
            Event::Completed { call, result } => {
                let (name, tasks) = self.calls.remove(&call)?;
                if let Ok(Answer::Submitted(submitted)) = &result {
                    for (task, name) in submitted.iter().zip(tasks) {
                        self.tasks.entry(task.task).or_insert(name);
                    }
                }
                Some(format!("{name}: {}", result_in_words(&result)))
            }
            Event::Ended { session, why } => {
                let name = self.world.check.oracle.owners.label(session).unwrap_or("a session");
                Some(format!("{name} is over for {who}: {why:?}"))
            }
            Event::Outside(_, worker::ExternalWorkerEvent::Silent) => Some(format!("the program is silent for {who}")),
            Event::Drained => Some(format!("{who} is drained")),
            _ => None,
        }
    }

    fn decided(&self, decided: Decided) -> Option<String> {
        match decided {
            Decided::Master(MasterCommand::Release { task, cause, .. }, Answer::Ok) => {
                Some(format!("{} is taken back: {cause:?}", self.task(task)))
            }
            Decided::Master(MasterCommand::Finish { task, outcome: Outcome::Suspended(why), .. }, Answer::Ok) => {
                Some(format!("{} is suspended: {why:?}", self.task(task)))
            }
            Decided::Master(MasterCommand::Finish { task, .. }, answer) => {
                let verdict = if answer == Answer::Ok { "counts" } else { "is refused" };
                Some(format!("a result of {} {verdict}", self.task(task)))
            }
            Decided::Master(MasterCommand::AssignSubmitted { .. }, Answer::Ok) if self.tells_grants => {
                Some("a task is granted in the entry that records it".into())
            }
            Decided::Master(
                MasterCommand::Assign { attempt, .. } | MasterCommand::AssignGpus { attempt, .. },
                Answer::Ok,
            ) if self.tells_grants => Some(format!("{} is granted", self.attempt(attempt))),
            Decided::Master(MasterCommand::Stopped { task, .. }, _) => Some(format!("{} has stopped", self.task(task))),
            Decided::Master(MasterCommand::Excuse { task, .. }, _) => Some(format!("{} is excused", self.task(task))),
            Decided::Master(..) => None,
            Decided::Over(name, cause) => Some(format!("{name} ends: {cause:?}")),
            Decided::Ended(task, state) => {
                let state = match state {
                    TaskState::Done { .. } => "Done",
                    TaskState::Failed { .. } => "Failed",
                    TaskState::Cancelled { .. } => "Cancelled",
                    TaskState::Lost { .. } => "Lost",
                    TaskState::Pending { .. } | TaskState::Assigned { .. } => "not at all",
                };
                Some(format!("{} ends {state}", self.task(task)))
            }
        }
    }

    fn name(&self, at: usize) -> String {
        self.hosts
            .iter()
            .find(|(_, host)| **host == at)
            .map_or_else(|| format!("n{}", at + 1), |(name, _)| name.clone())
    }

    fn attempt(&self, attempt: Attempt) -> String {
        format!("{}#{}", self.task(attempt.task), attempt.number)
    }

    /// Returns the name of a task. A task gets its name when the submission is answered; before that, the number is
    /// shown.
    fn task(&self, task: TaskId) -> String {
        self.tasks.get(&task).cloned().unwrap_or_else(|| task.to_string())
    }
}

fn result_in_words(result: &Result<Answer, CallError>) -> String {
    match result {
        Ok(Answer::Submitted(tasks)) if tasks.iter().all(|task| task.fresh) => "recorded".into(),
        Ok(Answer::Submitted(_)) => "recorded before".into(),
        Ok(Answer::Written(_)) => "written".into(),
        Ok(Answer::Value { found, .. }) => found.as_ref().map_or("nothing", |_| "a value").into(),
        Ok(answer @ Answer::Jobs(_)) => jobs::words::in_words(answer),
        Ok(Answer::Task(_) | Answer::Step(_)) => "done".into(),
        Ok(Answer::Purged { count, .. }) => format!("{count} changed"),
        Ok(Answer::Changes(told)) => format!("{:?} changed", Vec::from_iter(told.changes.iter().map(|it| &it.key))),
        Ok(Answer::Registered(_)) => "opened".into(),
        Ok(other) => format!("{other:?}"),
        Err(CallError::Deadline { maybe_applied: true, .. } | CallError::SessionExpired { maybe_applied: true }) => {
            "maybe done".into()
        }
        Err(_) => "certainly not done".into(),
    }
}

pub fn span(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.find(|letter: char| letter.is_alphabetic()).expect("a time has a unit"));
    let number: u64 = number.parse().expect("a number");
    match unit {
        "s" => number * SECOND,
        "ms" => number * MS,
        other => panic!("unknown unit {other}"),
    }
}
