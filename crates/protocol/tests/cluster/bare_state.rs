//! The commands of scripts that begin with `state`. They show rules about thousands of sessions or workers with join
//! tokens, which the simulator cannot hold, and rules about jobs. Nodes are named by number, and node 1 is the only
//! voter.

mod calls;
mod hooks;
mod inputs;
mod prefixes;
mod retries;
mod schedules;
mod uploads;

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::durable::{ConfState, SnapMeta};
use tenure_protocol::erasure::Erasures;
use tenure_protocol::replica::{RecoveredIdentity, SavedState};
use tenure_protocol::types::{ClusterId, Incarnation, LogId, NodeId, Seq, TaskId};
use tenure_protocol::version::{Build, Version};
use tenure_state::bounds::Quota;
use tenure_state::{
    Answer, Command, ImageRestorer, Join, MasterCommand, NewJoinToken, Operation, Query, Refused, RosterChange, State,
    TokenHash, WorkerKey, WorkerOffer,
};

use crate::checks::hooks::details;
use crate::checks::quotas::QuotaUse;
use crate::jobs::words::{in_words, task_ids};
use crate::script::{Player, Words, span};

/// A replicated state without nodes around it. No session is renewed.
#[derive(Default)]
pub struct BareState {
    pub state: State,
    lines: Vec<String>,
}

impl Player for BareState {
    fn run(&mut self, line: &str) {
        let words = Words::of(line);
        let mut nodes = words.plain[1..].iter().map(|word| word.parse::<u8>().expect("the number of a node"));
        match words.plain[0] {
            "join" => nodes.for_each(|node| self.join(node)),
            "promote" => {
                nodes.for_each(|node| self.request(Operation::Roster(RosterChange::Promote(NodeId(node.into())))));
            }
            "open" => {
                for node in nodes {
                    let verdict = self.open(node.into(), &words).err().unwrap_or_else(|| "opened".into());
                    self.lines.push(format!("{node}: {verdict}"));
                }
            }
            // Opens sessions from this node on, until one is refused.
            "fill" => {
                let first = u64::from(nodes.next().expect("a first node"));
                let refusal = (first..5_000).find_map(|node| self.open(node, &words).err());
                self.lines.extend(refusal);
            }
            "advance" => {
                let before = self.state.time() + Duration::from_nanos(span(words.plain[1]));
                self.state.apply(before, &Command::Expire { before }, &mut Vec::new());
            }
            "retry" => {
                self.play_retry(&words);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            "call" => {
                self.play_call(&words);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            "hook" => {
                self.play_hook(&words);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            "complete" => self.play_complete(&words),
            "schedule" => self.play_schedule(&words),
            "prefix" => {
                self.play_prefix(&words);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            "upload" => {
                self.play_upload(&words);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            "workers" => {
                let admitted = Vec::from_iter(self.state.workers().admitted.iter().map(|node| node.0));
                self.lines.push(format!("admitted: {admitted:?}"));
            }
            "restore" => self.state = restored(self.state.image()),
            "succeed" => self.state = successor(&self.state),
            "quota" => self.request(Operation::SetQuota(Quota(words.number("mib", 64) << 20))),
            "records" => self.lines.push(format!("{} records", self.state.contents().tasks())),
            "erase" => {
                let answer = self.execute(Operation::Erase(task_ids(&words.plain[1..])));
                let all = Erasures::try_from(self.state.query(&Query::Erasures { after: 0 })).expect("the answer fits");
                let ranges = Vec::from_iter(all.ranges.iter().map(|(first, last)| first.0..=last.0));
                self.lines.push(format!("{}; ranges: {ranges:?}", in_words(&answer)));
            }
            // Lists the dead tasks without a replay, among the first hundred.
            "dead" => {
                let tasks = (1..=100).filter_map(|id| details(&self.state, TaskId(id)));
                let dead = tasks.filter(|it| it.stage.is_dead() && it.replay.is_none()).map(|it| it.task.0);
                self.lines.push(format!("dead: {:?}", Vec::from_iter(dead)));
            }
            subject @ ("job" | "member") => {
                let output = if subject == "job" { self.job(&words) } else { self.member(&words) };
                self.lines.push(output);
                assert!(restored(self.state.image()) == self.state, "a snapshot differs after `{line}`");
            }
            _ => panic!("unknown command: {line}"),
        }
    }

    fn output(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }
}

impl BareState {
    pub fn new() -> Self {
        let mut bare = Self::default();
        bare.state.found(&[NodeId(1)], 1);
        for version in (2..=Version::NEWEST.0).map(Version) {
            assert_eq!(bare.apply(&Command::Raise { version }), Answer::Ok);
        }
        bare
    }

    /// Opens the session of a node. The error names the limit that it exceeds.
    fn open(&mut self, node: u64, words: &Words) -> Result<(), String> {
        let offer = Box::new(WorkerOffer {
            kinds: (0..words.number("kinds", 0))
                .map(|kind| format!("{kind:0>256}"))
                .chain(words.named.get("kind").map(|kind| (*kind).to_owned()))
                .collect(),
            build: Some(Build { speaks: Version::NEWEST, release: "1".into() }),
            slots: words.named.contains_key("kind").into(),
            modules: (words.named.get("kind").zip(words.named.get("module")).into_iter())
                .map(|(kind, module)| ((*kind).to_owned(), (*module).to_owned()))
                .collect(),
            never_votes: words.named.get("vote") == Some(&"never"),
            ..WorkerOffer::default()
        });
        let (node, incarnation) = (NodeId(node), Incarnation(words.number("run", 1)));
        let ttl = words.named.get("ttl").map_or(TTL, |text| Duration::from_nanos(span(text)));
        match self.apply(&Command::Master(MasterCommand::OpenNode { node, incarnation, offer, ttl })) {
            Answer::Registered(_) => Ok(()),
            Answer::Refused(Refused::Quota(why)) => Err(why),
            other => panic!("{node} got {other:?}"),
        }
    }

    /// Admits a worker with a new join token.
    fn join(&mut self, node: u8) {
        let (hash, key, node) = (TokenHash([node; 32]), WorkerKey([node; 32]), NodeId(node.into()));
        self.request(Operation::CreateJoinToken(NewJoinToken { hash, ttl: TTL }));
        self.request(Operation::Join(Join { node, key, name: node.to_string(), token: Some(hash), at: 0 }));
    }

    /// Executes an operation that must succeed.
    fn request(&mut self, operation: Operation) {
        let answer = self.execute(operation);
        assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
    }

    /// Executes an operation under a new client session.
    pub fn execute(&mut self, operation: Operation) -> Answer {
        let Answer::Registered(session) = self.apply(&Command::Register { ttl: TTL }) else { panic!("no session") };
        let (before, seq) = (QuotaUse::of(&self.state), Seq(1));
        let answer = self.apply(&Command::Client { session, seq, first_incomplete: seq, operation: operation.clone() });
        before.follow(&operation, &self.state).unwrap_or_else(|why| panic!("{why}"));
        answer
    }

    pub fn apply(&mut self, command: &Command) -> Answer {
        self.state.apply(self.state.time(), command, &mut Vec::new())
    }
}

/// Returns the first state of the cluster that is restored from this one.
pub fn successor(state: &State) -> State {
    let meta = SnapMeta { last: LogId::default(), time: state.time(), conf: ConfState::default() };
    let saved = SavedState::new(meta, 0, state.clone()).expect("a valid place in the log");
    let data = saved.succeeded_by(RecoveredIdentity { cluster: ClusterId(2), node: NodeId(2) }, 0);
    restored(data.snapshot.expect("a successor has a snapshot").chunks.into_iter())
}

pub fn restored(image: impl Iterator<Item = Bytes>) -> State {
    let mut restore = ImageRestorer::default();
    image.for_each(|chunk| restore.take(&chunk).expect("a valid chunk"));
    restore.finish().expect("a valid image")
}

const TTL: Duration = Duration::from_secs(10);
