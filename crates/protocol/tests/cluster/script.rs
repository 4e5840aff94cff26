//! Golden scripts: text files in `scripts/SUBJECT/`, each of which shows one rule with the behaviour of whole nodes.
//!
//! The first line of a script is the rule. Steps follow: some commands, a line `---`, and the expected output. The
//! hosts are named after their roles when the script begins: `m` is the master, `x`, `y`, ... are the other nodes, and
//! `c` is the client outside the cluster. `TENURE_BLESS=1` replaces the expected output by the actual one. Check every
//! change by hand.
//!
//! The command `state` begins with a new [`BareState`] instead of a cluster, and `workflows` with [`BareWorkflows`].

mod calls;
mod counts;
mod output;
mod words;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::effects::LocalInput;
use tenure_protocol::message::Body;
use tenure_protocol::types::TaskId;
use tenure_protocol::version::Version;
use tenure_protocol::{Incarnation, Profile, founding, replica, worker};
use tenure_state::bounds::Quota;
use tenure_state::{
    About, AttemptReport, ClientEnd, Expect, OpenSession, Operation, Put, Query, RosterChange, StepAction,
};

pub use self::words::{Words, span};
use crate::bare_state::BareState;
use crate::calls::work::value;
use crate::files::FileLoad;
use crate::host::Part;
use crate::hosting::ActorLoad;
use crate::jobs;
use crate::load::SlowDisks;
use crate::options::{MS, Options, Replacement, SECOND};
use crate::workflows::BareWorkflows;
use crate::world::World;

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
                _ if line == "state" => stage = Some(Box::new(BareState::new())),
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
            speaks: Version(words.number("speaks", Version::NEWEST.0.into()) as u16),
            old_log: words.named.get("old-log").map(|text| Version(text.parse().expect("a version"))),
            zookeeper: words.plain.contains(&"zookeeper").then_some(0),
            actors: words.plain.contains(&"actors").then_some(ActorLoad::Scripted),
            workflows: words.plain.contains(&"workflows").then_some(0),
            has_plain_results: words.plain.contains(&"plain-results"),
            has_resources: words.plain.contains(&"resources"),
            spare_gpus: words.number("spare-gpus", 0),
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
            "shut-down" => {
                let time = |name, otherwise| words.named.get(name).copied().map_or(otherwise, span);
                let (drain, actors) = (time("drain", 30 * SECOND), time("actors", 0));
                all().iter().for_each(|name| self.world.shut_down(self.host(name), drain, actors));
            }
            "last-host" => all().iter().for_each(|name| self.world.make_last_host(self.host(name))),
            "order-drain" => {
                let drain = tenure_state::PauseOperation::DrainWorker(self.world.hosts[self.host(words.plain[1])].id);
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
            "foreign-file" => {
                let (at, task) = (self.host(words.plain[0]), self.named(words.plain[1]));
                self.world.add_foreign_archive_file(at, task, words.plain.contains(&"beside"));
            }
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
                    |_, _, body| matches!(body, Body::ToMaster(tenure_protocol::worker::ToMaster::Finish { .. }));
            }
            "lose" if words.plain == ["hellos"] => {
                self.world.lose = |_, _, body| matches!(body, Body::ToMaster(worker::ToMaster::Hello { .. }));
            }
            "lose" if words.plain == ["geneses"] => {
                self.world.lose = |_, _, body| matches!(body, Body::Founding(founding::Message::Genesis(_)));
            }
            "lose" if words.plain == ["offers"] => {
                self.world.lose =
                    |_, _, body| matches!(body, Body::Archive(tenure_protocol::archive::Message::Offer(_)));
            }
            "lose" if words.plain == ["nothing"] => self.world.lose = |_, _, _| false,
            "evidence" => {
                let (at, peer) = (self.host(words.plain[0]), self.host(words.plain[1]));
                let run = self.world.hosts[peer].run;
                self.world.tell_evidence(at, peer, run);
            }
            "replace" => self.world.replace(),
            "wipe" => all().iter().for_each(|name| self.world.lose_disk(self.host(name))),
            "copy-disk" => all().iter().for_each(|name| self.world.copy_disk(self.host(name))),
            "restore-disk" => all().iter().for_each(|name| self.world.restore_disk(self.host(name))),
            "drill" => self.world.run_drill().expect("no script breaks an invariant"),
            "start-clone" => self.world.start_clone(self.host(words.plain[0])),
            "end-clone" => self.world.end_clone(self.host(words.plain[0])),
            "rebuild" => self.world.rebuild(self.host(words.plain[0])),
            "check-dates" => self.world.histories.checks_dates = true,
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
                self.call(&words, |_| {
                    CallWork::Write(Operation::DecideHeld(tenure_state::HeldVerdict::Release, tasks))
                });
            }
            "cancel" => {
                let task = self.named(words.plain[1]);
                self.call(&words, |_| CallWork::Write(Operation::Cancel { task, reason: "no use".into() }));
            }
            "limit" => {
                let limit = tenure_state::Limit { at_once: Some(words.number("at-once", 1) as u32), rate: None };
                let set = tenure_state::LimitOperation::Set { name: words.plain[1].to_owned(), limit };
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
                let run = tenure_state::Host { node: host.id, incarnation: Incarnation(host.run) };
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
                let watch = tenure_state::Watch { prefix: words.plain[1].to_owned(), after };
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
}
