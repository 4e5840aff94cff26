//! Tests of the tree with random commands. They compare the state with `naive_tree`, and with a restored copy.

use std::assert_matches;
use std::collections::BTreeSet;

use super::naive_tree::{Applied, NaiveTree};
use super::random::Chance;
use super::tree::{ada, batch, connect};
use super::*;
use tenure_state::coverage::sized;
use tenure_state::types::UnixTime;
use tenure_state::wire;

const COMMANDS: usize = 200;

#[test]
fn the_tree_answers_like_its_naive_twin() {
    let mut faults = BTreeSet::new();
    for seed in 0..sized(50, 150) {
        let mut run = Run::new(seed);
        // These keys are older than the root.
        let plain = run.chance.below(3) * 6;
        for step in 0..COMMANDS {
            let command = run.command(step < plain);
            let answer = run.apply(&command).unwrap_or_else(|why| panic!("seed {seed}, step {step}: {why}"));
            run.compare_reads(&format!("seed {seed}, step {step}"));
            match answer {
                Answer::Connected(connection) => run.connections.push(connection),
                Answer::TreeChanged(done) => faults.extend(done.results.iter().filter_map(fault)),
                _ => {}
            }
        }
    }
    let all = ["Exists", "Forbidden", "Invalid", "Missing", "NoSession", "NotEmpty", "OwnedParent", "Version"];
    assert_eq!(faults.into_iter().collect::<Vec<_>>(), all, "random commands meet every fault but those of size");
}

/// The state, its simple twin, and a replica that is restored from an image now and then.
struct Run {
    world: World,
    naive: NaiveTree,
    replica: State,
    chance: Chance,
    seq: Seq,
    /// All connections so far, also those that have ended.
    connections: Vec<Connection>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let world = World::new();
        let (naive, replica) = (NaiveTree::below(""), world.state.clone());
        Self { world, naive, replica, chance: Chance::new(seed), seq: Seq(0), connections: Vec::new() }
    }

    fn apply(&mut self, command: &Command) -> Result<Answer, String> {
        let before = self.world.state.revision();
        let answer = self.world.apply(command.clone());
        let World { state, changes, now, .. } = &self.world;
        self.naive.follow(&Applied { command, before, answer: &answer, changes, state })?;
        let bytes = wire::encode(command, wire::MAX_COMMAND).unwrap();
        self.replica.apply(*now, &wire::decode(&bytes, wire::MAX_COMMAND).unwrap(), &mut Vec::new());
        if self.chance.one_in(20) {
            let mut restore = ImageRestorer::default();
            self.replica.image().try_for_each(|chunk| restore.take(&chunk)).map_err(|error| error.to_string())?;
            self.replica = restore.finish().map_err(|error| error.to_string())?;
        }
        if self.replica == *state { Ok(answer) } else { Err("the replica differs".into()) }
    }

    /// Compares a plain read, the plain list, and a path with its children after each of them.
    fn compare_reads(&mut self, context: &str) {
        let (key, caller) = (self.key(), self.caller());
        let (state, naive) = (&self.world.state, &self.naive);
        match state.query(&Query::Get(key.clone())) {
            Answer::Value { found, .. } if naive.is_open(&key, Permissions::READ) => {
                assert_eq!(found, naive.plain(&key), "{context}")
            }
            Answer::Refused(_) if !naive.is_open(&key, Permissions::READ) => {}
            other => panic!("{context}: {key:?} is {other:?}"),
        }
        let Answer::Keys(page) = state.query(&Query::List(List { limit: 1_000, ..List::default() })) else {
            panic!("{context}: no page")
        };
        let open = naive.paths().into_iter().filter_map(|key| Some((key.to_owned(), naive.plain(key)?)));
        assert_eq!(page.entries, open.collect::<Vec<_>>(), "{context}");

        let read = |after: &str| {
            state.query(&Query::Path(ReadPath { key: key.clone(), caller: caller.clone(), after: after.into() }))
        };
        let Some(node) = naive.find(&key).filter(|node| node.access.allows(&caller, Permissions::READ)) else {
            return assert_matches!(read(""), Answer::Refused(_), "{context}: {key:?}");
        };
        let is_key = |name: &str| naive.is_key(&if key.is_empty() { name.into() } else { format!("{key}/{name}") });
        let position = |name: &str| if is_key(name) { name.to_owned() } else { format!("{name}/") };
        let mut names = naive.children(&key);
        names.sort_by_key(|name| position(name));
        for skipped in 0..=names.len() {
            let after = names[..skipped].last().map_or(String::new(), |name| position(name));
            let view = PathView {
                value: node.value.clone(),
                stat: node.stat,
                access: node.access.allows(&caller, Permissions::ADMIN).then(|| node.access.clone()),
                children: names[skipped..].iter().map(|name| (*name).to_owned()).collect(),
                next: None,
                at: state.revision(),
            };
            assert_eq!(read(&after), Answer::Path(Box::new(view)), "{context}: {key:?} after {after:?}");
        }
    }

    fn command(&mut self, is_plain: bool) -> Command {
        let span = Duration::from_millis(self.one_of(&[0, 1, 300, 1_500]));
        self.world.advance(span);
        let operation = match self.chance.below(if is_plain { 8 } else { 32 }) {
            0..4 => Operation::Put(self.put()),
            4..6 => Operation::Delete(Delete { key: self.plain_key(), expect: Expect::Any }),
            6..8 => Operation::Transact(self.plain_transaction()),
            8..12 => return Command::Expire { before: self.world.now },
            12..14 => {
                let resumes = self.connection().filter(|_| self.chance.one_in(2)).map(|old| old.session);
                connect(resumes, self.one_of(&[1, 1, 1, 2]))
            }
            14 if !self.connections.is_empty() => match self.connection().unwrap() {
                connection if self.chance.one_in(2) => Operation::Tree(TreeOperation::Close(connection)),
                Connection { session, .. } => Operation::EndSession { session, cause: ClientEnd::Killed },
            },
            15 => {
                let above = Revision(self.chance.below(400) as u64);
                let keys = self.some(Self::imported);
                Operation::Tree(TreeOperation::Import(TreeImport { above, date: UnixTime(5), keys }))
            }
            _ => {
                let connection = self.connection().filter(|_| self.chance.one_in(4));
                batch(self.caller(), connection, self.some(|run| run.some(Self::step)))
            }
        };
        self.seq = self.seq.next();
        Command::Client { session: self.world.client, seq: self.seq, first_incomplete: self.seq, operation }
    }

    fn step(&mut self) -> TreeStep {
        let (key, value, access) = (self.key(), self.value(), self.access());
        let version = self.one_of(&[None, None, None, None, Some(0), Some(1)]);
        match self.chance.below(12) {
            0..5 => {
                let child = format!("{key}/{}", self.one_of(&["a", "x", "x", ""]));
                let key = if key.is_empty() || self.chance.one_in(2) { key } else { child };
                TreeStep::Create { key, value, access, life: self.life(), is_numbered: self.chance.one_in(6) }
            }
            5..7 => TreeStep::Set { key, value, version },
            7 => TreeStep::SetAccess { key, access, version },
            8..11 => TreeStep::Delete { key, version },
            _ => TreeStep::Check { key, version },
        }
    }

    fn imported(&mut self) -> ImportedKey {
        let (created_at, modified_at, children_created) = (UnixTime(1), UnixTime(2), self.one_of(&[0, 40]));
        let history = Stat { created_at, modified_at, version: 1, access_version: 7, ..Stat::default() };
        let stat = Stat { children_created, life: self.life(), ..history };
        ImportedKey { key: self.key(), value: self.value(), access: self.access(), stat }
    }

    fn put(&mut self) -> Put {
        let owner = self.connection().filter(|_| self.chance.one_in(5)).map(|connection| connection.session);
        let ttl = self.chance.one_in(5).then_some(Duration::from_secs(3));
        Put { owner, ttl, ..Put::new(self.plain_key(), self.value().unwrap_or_default()) }
    }

    fn plain_transaction(&mut self) -> Transaction {
        let keys: BTreeSet<String> = self.some(Self::plain_key).into_iter().collect();
        let operation = |key| match self.chance.below(4) {
            0 => KeyOperation::Get(key),
            1 => KeyOperation::Delete(Delete { key, expect: Expect::Any }),
            _ => KeyOperation::Put(Put { key, ..self.put() }),
        };
        Transaction { then: keys.into_iter().map(operation).collect(), ..Transaction::default() }
    }

    /// Returns a path that exists, or one of a few keys. Some are no paths, and some sort between a key and its
    /// children.
    fn key(&mut self) -> String {
        const KEYS: [&str; 16] = [
            "a", "a", "a/x", "a/x/y", "a/x/y/z", "a/x-y", "a-x", "a-x/y", "a0", "b", "b/x", "a//b", "/a", "a/",
            "a/./b", "b/",
        ];
        let paths: Vec<&str> = self.naive.paths().into_iter().collect();
        let from = if self.chance.one_in(2) { &paths[..] } else { &KEYS };
        self.chance.pick(from).unwrap().to_owned()
    }

    fn plain_key(&mut self) -> String {
        Some(self.key()).filter(|key| !key.is_empty()).unwrap_or_else(|| "a".into())
    }

    fn value(&mut self) -> Option<Bytes> {
        self.one_of(&[None, Some(""), Some("one"), Some("other")]).map(Bytes::from)
    }

    fn life(&mut self) -> Life {
        let owned = self.connection().map_or(Life::Lasting, |connection| Life::Session(connection.session));
        let idle = Life::Idle(Duration::from_secs(self.one_of(&[0, 1, 1, 4, 4, 4])));
        self.one_of(&[Life::Lasting, Life::Lasting, Life::Container, idle, owned])
    }

    fn access(&mut self) -> AccessList {
        let anyone =
            AccessRule { principal: Principal::Anyone, permissions: Permissions(self.chance.below(32) as u32) };
        let rules = vec![anyone, AccessRule { principal: ada(), permissions: Permissions::ALL }];
        if self.chance.one_in(4) { AccessList(rules) } else { AccessList::OPEN }
    }

    fn caller(&mut self) -> Caller {
        self.one_of(&[Caller::ANYONE, Caller::ADMIN, Caller { digests: vec!["ada:x".into()], ..Caller::ANYONE }])
    }

    fn connection(&mut self) -> Option<Connection> {
        self.chance.pick(&self.connections[self.connections.len().saturating_sub(3)..])
    }

    fn some<T>(&mut self, draw: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.one_of(&[1, 1, 1, 2, 2, 3])).map(|_| draw(self)).collect()
    }

    fn one_of<T: Clone>(&mut self, from: &[T]) -> T {
        self.chance.pick(from).unwrap()
    }
}

fn fault(result: &TreeResult) -> Option<String> {
    if let TreeResult::Refused { why, .. } = result { Some(format!("{why:?}")) } else { None }
}
