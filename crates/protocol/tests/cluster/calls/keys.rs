//! Transactions, keys with an owner or an end, sequences and watches: random calls and the checks of their responses.
//!
//! A transaction is strictly serializable. The log has its result at its revision, and this revision is not older than
//! any that was answered before the transaction began. A watch returns all changes between two revisions, in order.

use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::replica::Compaction;
use tenure_protocol::{Profile, Revision, SessionId, wire};
use tenure_state::dice::Dice;
use tenure_state::{
    Answer, Changes, Condition, Delete, Expect, KeyOperation, KeyPage, List, Operation, Put, Query, Refused,
    Transacted, Transaction, Watch,
};

use crate::calls::work::{History, Kind, value};
use crate::checks::book::Version;
use crate::checks::check::Verdict;
use crate::checks::oracle::{Oracle, token};
use crate::options::{Options, SECOND};
use crate::world::World;

/// A client that watches keys, from one response to the next.
#[derive(Clone, Debug, Default)]
pub struct Watcher {
    /// The watcher has all changes up to this revision.
    pub after: Revision,
    /// True if a call of the watcher is pending.
    pub is_asking: bool,
}

impl History {
    /// Draws a temporary write, a transaction or a list. They use keys of their own, because the checks of plain writes
    /// allow no other writes to their keys.
    pub(crate) fn key_work(&mut self, call: u64, options: &Options, dice: &mut Dice) -> (Kind, CallWork) {
        match dice.between(0, 9) {
            0..4 => self.transaction(call, options, dice),
            4 => {
                let list = List { prefix: "m".into(), after: String::new(), limit: 1_000, keys_only: false };
                let kind = Kind::List { prefix: list.prefix.clone(), after: self.frontier };
                (kind, CallWork::Read(Query::List(list), Consistency::Linearizable))
            }
            _ => self.temporary(call, options, dice),
        }
    }

    fn temporary(&mut self, call: u64, options: &Options, dice: &mut Dice) -> (Kind, CallWork) {
        let sequence = dice.happens(150);
        let key = if sequence { format!("{}-", key(options, dice)) } else { key(options, dice) };
        let owner = self.owner(dice).filter(|_| dice.happens(700));
        let ttl = dice.happens(300).then(|| Duration::from_millis(dice.pick(&[50, 1_000, 20_000])));
        let put = Put { sequence, owner, ttl, ..Put::new(key.clone(), value(call, 0)) };
        (Kind::Temporary { key, token: call << 16 }, CallWork::Write(Operation::Put(put)))
    }

    /// Draws a transaction with some conditions, and with some reads and writes in either branch.
    fn transaction(&mut self, call: u64, options: &Options, dice: &mut Dice) -> (Kind, CallWork) {
        let when = (0..dice.between(0, 2)).map(|_| self.condition(options, dice)).collect();
        let then = self.branch(call, 0, options, dice);
        let or_else = self.branch(call, 1_000, options, dice);
        let tokens = [tokens(&then), tokens(&or_else)];
        let transaction = Transaction { when, then, or_else };
        (Kind::Transaction { tokens, after: self.frontier }, CallWork::Write(Operation::Transact(transaction)))
    }

    /// Returns the next call of a host's watcher, unless one is pending.
    pub(crate) fn watch(&mut self, host: usize, dice: &mut Dice) -> Option<(Kind, CallWork)> {
        let prefix = if host.is_multiple_of(2) { String::new() } else { dice.pick(&["m", "k1", "m1"]).into() };
        let watcher = self.watchers.entry(host).or_default();
        if std::mem::replace(&mut watcher.is_asking, true) {
            return None;
        }
        let after = watcher.after;
        let watch = Watch { prefix: prefix.clone(), after };
        Some((Kind::Watch { host, prefix, after }, CallWork::Read(Query::Watch(watch), Consistency::Stale)))
    }

    /// Creates a watch from a given revision, for the end of a run.
    pub(crate) fn watch_from(
        &mut self,
        (host, begin): (usize, u64),
        prefix: &str,
        after: Revision,
    ) -> (u64, CallWork, Duration) {
        let call = self.number();
        let watch = Watch { prefix: prefix.into(), after };
        self.expect_answer(call, (host, begin), Kind::Watch { host, prefix: prefix.into(), after });
        (call, CallWork::Read(Query::Watch(watch), Consistency::Stale), Duration::from_secs(20))
    }

    /// Checks that a watch returned exactly the changes that happened.
    pub(crate) fn judge_watch(
        &mut self,
        host: usize,
        prefix: &str,
        after: Revision,
        answer: &Answer,
        oracle: &Oracle,
    ) -> Verdict {
        let watcher = self.watchers.entry(host).or_default();
        watcher.is_asking = false;
        match answer {
            Answer::Changes(Changes { changes, next }) => {
                let expected = oracle.book.between(prefix, after, *next);
                if *next < after || !changes.iter().eq(expected.iter().copied()) {
                    return Err(format!(
                        "I3 a watch of {prefix:?} from {after} to {next} was told {changes:?}, and there was {expected:?}"
                    ));
                }
                self.told_changes += changes.len();
                watcher.after = watcher.after.max(*next);
                Ok(())
            }
            Answer::Refused(Refused::Compacted { oldest }) if *oldest > after => {
                watcher.after = *oldest;
                Ok(())
            }
            answer => Err(format!("I3 a watch from {after} was answered with {answer:?}")),
        }
    }

    /// Checks that the log has the result of a transaction, at a revision that is possible.
    pub(crate) fn judge_transaction(
        &mut self,
        tokens: [Vec<u64>; 2],
        after: Revision,
        done: &Transacted,
        oracle: &Oracle,
    ) -> Verdict {
        let is_known = oracle.book.transactions.get(&done.revision).is_some_and(|all| all.contains(done));
        if !is_known || done.revision < after {
            return Err(format!("I3 the log has no {done:?} after {after}"));
        }
        let [then, or_else] = tokens;
        let (taken, left) = if done.held { (then, or_else) } else { (or_else, then) };
        if let Some(token) = taken.iter().find(|token| oracle.book.written.get(token) != Some(&done.revision)) {
            return Err(format!("I3 {token} was acknowledged at {} and is not there", done.revision));
        }
        self.undone.extend(left);
        self.frontier = self.frontier.max(done.revision);
        Ok(())
    }

    /// Checks that the log has this write, at the revision and under the key of the response.
    pub(crate) fn judge_temporary(&mut self, key: &str, token: u64, answer: &Answer, oracle: &mut Oracle) -> Verdict {
        let (key, revision) = match answer {
            Answer::Written(revision) => (key, *revision),
            Answer::Sequenced { key, revision } => (key.as_str(), *revision),
            Answer::Refused(_) => {
                self.undone.push(token);
                return Ok(());
            }
            answer => return Err(format!("I3 a write of {key} was answered with {answer:?}")),
        };
        self.frontier = self.frontier.max(revision);
        if oracle.versions(key).contains(&Version { revision, value: Some(token) }) {
            return Ok(());
        }
        Err(format!("I3 the log has no {token} in {key} at {revision}"))
    }

    /// Checks that a list has the keys as of its revision. This revision must not be older than `bound`.
    pub(crate) fn judge_list(
        &mut self,
        prefix: &str,
        bound: Option<Revision>,
        page: &KeyPage,
        oracle: &Oracle,
    ) -> Verdict {
        let found: Vec<_> = page.entries.iter().map(|(key, value)| (key.clone(), value.modified)).collect();
        let expected = oracle.book.keys_at(prefix, page.at);
        if found != expected || bound.is_some_and(|after| page.at < after) {
            return Err(format!("I3 a list after {bound:?} shows {found:?} at {}, there was {expected:?}", page.at));
        }
        self.frontier = if bound.is_some() { self.frontier.max(page.at) } else { self.frontier };
        Ok(())
    }

    fn condition(&mut self, options: &Options, dice: &mut Dice) -> Condition {
        if let Some((right, fence)) = self.claims.grant(dice).filter(|_| dice.happens(500)) {
            return Condition::Held { right, fence };
        }
        let name = key(options, dice);
        match (dice.between(0, 3), self.owner(dice)) {
            (0, Some(session)) => Condition::Lives(session),
            (1, _) => Condition::Value { key: name, value: value(self.recent_call(dice), 0) },
            _ => Condition::Key { expect: self.expectation(&name, dice), key: name },
        }
    }

    /// Draws the operations of one branch, on different keys. A key that is written is also read after the write.
    fn branch(&mut self, call: u64, place: u64, options: &Options, dice: &mut Dice) -> Vec<KeyOperation> {
        let mut steps = Vec::new();
        for (at, name) in (1..=options.keys.min(3)).map(|number| format!("m{number}")).enumerate() {
            match dice.between(0, 4) {
                0 => steps.push(KeyOperation::Get(name)),
                1 => steps.push(KeyOperation::Delete(Delete { key: name, expect: Expect::Any })),
                2 | 3 => {
                    let owner = self.owner(dice).filter(|_| dice.happens(300));
                    let put = Put { owner, ..Put::new(name.clone(), value(call, place + at as u64)) };
                    steps.push(KeyOperation::Put(put));
                    steps.push(KeyOperation::Get(name));
                }
                _ => {}
            }
        }
        steps
    }

    /// Returns a session that was opened recently. It may have ended since.
    fn owner(&self, dice: &mut Dice) -> Option<SessionId> {
        let last = self.sessions.len().checked_sub(1)?;
        let first = last.saturating_sub(3);
        Some(self.sessions[dice.between(first as u64, last as u64) as usize])
    }
}

/// Returns a random key that only these calls write.
fn key(options: &Options, dice: &mut Dice) -> String {
    format!("m{}", dice.between(1, options.keys))
}

fn tokens(branch: &[KeyOperation]) -> Vec<u64> {
    let written = branch.iter().filter_map(|step| match step {
        KeyOperation::Put(put) => Some(token(&put.value)),
        _ => None,
    });
    written.collect()
}

/// Writes a value of this size and waits until the write is answered.
fn write(world: &mut World, key: &str, size: usize) {
    let (call, work) = world.history.scripted(0, world.time, |call| {
        let mut bytes = value(call, 0).to_vec();
        bytes.resize(size, 7);
        CallWork::Write(Operation::Put(Put::new(key, bytes)))
    });
    world.call(0, call, work, Duration::from_secs(2));
    let until = world.time + 2 * SECOND;
    let is_answered = world.run_while(until, |world| !world.history.is_pending(call)).expect("no invariant is broken");
    assert!(is_answered && !world.history.is_given_up(call), "{key} is written");
}

/// The random runs write too little for this: a replica holds 8 MiB of changes.
#[test]
fn waiting_watches_are_told_their_change_after_more_than_the_histories_hold() {
    // An installed snapshot would end the waits, so no replica writes one.
    let compaction = Compaction { bytes: 1 << 30, ..Compaction::default() };
    let mut world = World::new(27, Options { compaction, ..Options::calm(3) }, Profile::LAN);
    world.is_idle = true;
    world.start_all();
    world.run_until(8 * SECOND).expect("no invariant is broken");
    write(&mut world, "k1", 8);
    let begin = world.check.oracle.state.revision();
    let mut watches = Vec::new();
    for at in 0..3 {
        let (call, work, timeout) = world.history.watch_from((at, world.time), "quiet", begin);
        world.call(at, call, work, timeout);
        watches.push(call);
    }
    (0..10).for_each(|_| write(&mut world, "k1", wire::MAX_VALUE));
    assert!(watches.iter().all(|call| world.history.is_pending(*call)), "nothing has happened there");
    write(&mut world, "quiet", 8);
    let until = world.time + SECOND;
    let are_told = |world: &World| watches.iter().all(|call| !world.history.is_pending(*call));
    assert!(world.run_while(until, are_told).expect("no invariant is broken"), "all watches are answered");
    assert_eq!(world.history.told_changes, 3, "each with the change, and none is told to begin anew");
}
