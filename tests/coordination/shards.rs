//! Tests of `tenure shards`.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tenure_api::types::ShardSet;

use crate::command_line::{ask, err, out};
use crate::support::{Ledger, Running, TestCluster, command};

#[test]
fn a_shard_has_one_holder_across_a_join_a_drain_and_a_kill() {
    let cluster = TestCluster::of_any_size();
    let (set, seen) = (Set::new(&cluster, 4), cluster.ledger("seen"));
    let file = File::create(seen.path()).expect("the folder is there");
    let _watch = Running(shards(&cluster, &["--watch", "-o", "json"]).stdout(file).spawn().expect("it starts"));
    // Without the process watch, the shards of a killed member move when its session expires.
    let ttl = if tenure_platform::is_portable() { "6s" } else { "10m" };
    let mut first = set.join("a", ttl);
    set.until_held_by("aaaa");
    let second = set.join("b", ttl);
    set.until_held_by("aabb");
    assert_eq!((set.starts().len(), set.told.lines().len()), (6, 2), "two shards move, each after SIGTERM");

    let members = out(&ask(&cluster, &["shards", NAME]));
    let rows = Vec::from_iter(members.lines().map(|line| Vec::from_iter(line.split_whitespace().skip(1)).join(" ")));
    assert_eq!(rows, ["SHARDS MOVING STATE VALUE", "2 0 active a", "2 0 active b"]);
    let table = out(&ask(&cluster, &["shards", NAME, "-o", "wide"]));
    assert_eq!(table.lines().skip(1).filter_map(|line| line.chars().last()).collect::<String>(), "abab", "{table}");
    let row = table.lines().nth(1 + tenure_state::shard_of(b"ada", 4) as usize).expect("each shard has a row");
    let of_key = out(&ask(&cluster, &["shards", NAME, "--key", "ada"]));
    assert!(of_key.lines().skip(1).flat_map(str::split_whitespace).eq(row.split_whitespace()), "{of_key}");
    assert_eq!(out(&ask(&cluster, &["shards", "-o", "name"])), NAME);
    let members = |line: &String| serde_json::from_str::<ShardSet>(line).expect("it is a set").members.len();
    cluster.until("the watch shows both", || seen.lines().last().map(members) == Some(2));
    let refused = ask(&cluster, &["shards", NAME, "--count=5", "--", "true"]);
    assert!(err(&refused).contains("has 4 shards, not 5"), "{}", err(&refused));

    first.signal(Signal::SIGTERM);
    assert_eq!(first.code(), Some(0));
    set.until_held_by("bbbb");
    let mut third = set.join("c", ttl);
    set.until_held_by("bbcc");
    second.signal(Signal::SIGKILL);
    set.until_held_by("cccc");

    let guardian = set.starts().pop().expect("it runs").guardian;
    kill(guardian, Signal::SIGKILL).expect("it runs");
    assert_eq!(third.code(), Some(75));
    let _fourth = set.join("d", ttl);
    set.until_held_by("dddd");
}

#[test]
#[ignore = "slow"]
fn the_commands_of_a_frozen_or_expelled_member_end() {
    let cluster = TestCluster::of_any_size();
    let set = Set::new(&cluster, 2);
    let mut frozen = set.join("a", "3s");
    set.until_held_by("aa");
    frozen.signal(Signal::SIGSTOP);
    let mut expelled = set.join("b", "10m");
    set.until_held_by("bb");
    frozen.signal(Signal::SIGCONT);
    assert_eq!(frozen.code(), Some(75));

    let session = out(&ask(&cluster, &["shards", NAME, "-o", "name"]));
    assert!(ask(&cluster, &["session", "end", &session]).status.success());
    assert_eq!(expelled.code(), Some(75));
    let _next = set.join("c", "10m");
    set.until_held_by("cc");
}

#[test]
#[ignore = "slow"]
fn a_command_restarts_until_it_cannot_start() {
    let cluster = TestCluster::of_any_size();
    let runs = cluster.ledger("runs");
    let (record, path) = (runs.append("$TENURE_SHARD/$TENURE_SHARDS $TENURE_FENCE $(cat)"), runs.path().display());
    // The fifth run removes the program. The two runs before it end with the codes of a program that cannot start.
    let program = cluster.processes.folder().join("sh");
    std::os::unix::fs::symlink("/bin/sh", &program).expect("the folder is there");
    let program = program.to_str().expect("the path is text");
    let ends = format!("1) exit 0;; 2) exit 75;; 3) /no/such/program;; 4) exit 126;; 5) rm '{program}';;");
    let script = format!("{record}; case $(grep -c . '{path}') in {ends} esac");
    let ended = ask(&cluster, &["shards", NAME, "--count=1", "--", program, "-c", &script]);
    let restarts = ["code 0; it starts again in 100ms", "code 75; it starts again in 200ms", "code 127; it starts"];
    for said in restarts.into_iter().chain(["code 126; it starts", "cannot start `"]) {
        assert!(err(&ended).contains(said), "{}", err(&ended));
    }
    let runs = runs.lines();
    assert!(runs[0].starts_with("0/1 ") && runs == [runs[0].as_str(); 5], "the grant stays: {runs:?}");
    for args in [&["--count=2", "--", "/no/such/program"][..], &["--count=2"], &["--", "true"]] {
        assert_eq!(ask(&cluster, &[&["shards", NAME], args].concat()).status.code(), Some(2), "{args:?}");
    }
    assert_eq!(ask(&cluster, &["shards", NAME]).status.code(), Some(5), "no member is left");
}

#[test]
#[ignore = "slow"]
fn sighup_ends_a_member_with_a_note() {
    let cluster = TestCluster::of_any_size();
    let (started, said) = (cluster.ledger("started"), cluster.ledger("said"));
    let script = format!("{}; exec sleep 600", started.append("started"));
    let file = File::create(said.path()).expect("the folder is there");
    let mut command = shards(&cluster, &["--count=1", "--", "sh", "-c", &script]);
    let mut member = Running(command.stderr(file).spawn().expect("it starts"));
    cluster.until("the command runs", || !started.lines().is_empty());
    member.signal(Signal::SIGHUP);
    assert_eq!(member.code(), Some(0));
    assert!(said.lines().iter().any(|line| line.contains("received SIGHUP")), "{:?}", said.lines());
}

/// A set whose commands lock a file for their shard. A child that ignores SIGTERM keeps the lock until it is killed.
struct Set<'a> {
    cluster: &'a TestCluster,
    count: u32,
    started: Ledger,
    told: Ledger,
}

/// The start of a command.
struct Start {
    shard: String,
    fence: u64,
    member: String,
    guardian: Pid,
}

impl<'a> Set<'a> {
    fn new(cluster: &'a TestCluster, count: u32) -> Self {
        Self { cluster, count, started: cluster.ledger("started"), told: cluster.ledger("told") }
    }

    fn join(&self, member: &str, ttl: &str) -> Running {
        let (overlap, told) = (self.started.append("two holders"), self.told.append(""));
        let started = self.started.append(&format!("$TENURE_SHARD $TENURE_FENCE {member} $PPID"));
        let script = format!(
            "exec 9> lock-$TENURE_SHARD; flock -n 9 || {overlap}; told() {{ {told}; }}
             trap '' TERM; sleep 600 & trap told TERM; {started}; wait; wait"
        );
        let count = self.count.to_string();
        let args =
            ["-q", "--count", &count, "--value", member, "--ttl", ttl, "--grace=500ms", "--", "sh", "-c", &script];
        Running(shards(self.cluster, &args).stdout(Stdio::null()).spawn().expect("it starts"))
    }

    fn starts(&self) -> Vec<Start> {
        let parse = |line: &String| {
            let [shard, fence, member, guardian] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let guardian = Pid::from_raw(guardian.parse().expect("a number"));
            Start { shard: shard.into(), fence: fence.parse().expect("a number"), member: member.into(), guardian }
        };
        self.started.lines().iter().map(parse).collect()
    }

    /// Waits until these members, in the order of their names, have started the latest commands of the shards.
    #[track_caller]
    fn until_held_by(&self, members: &str) {
        self.cluster.until(members, || {
            let mut latest = BTreeMap::new();
            for Start { shard, fence, member, .. } in self.starts() {
                assert!(latest.insert(shard, (fence, member)).is_none_or(|(last, _)| last < fence), "fences grow");
            }
            let mut holders: Vec<_> = latest.into_values().map(|(_, member)| member).collect();
            holders.sort();
            holders.concat() == members
        });
    }
}

fn shards(cluster: &TestCluster, args: &[&str]) -> Command {
    let (nodes, folder) = (cluster.processes.https().join(","), cluster.processes.folder());
    let mut command = command(&[&["--node", &nodes, "shards", NAME], args].concat(), folder);
    command.current_dir(folder);
    command
}

const NAME: &str = "shop/orders 100%";
