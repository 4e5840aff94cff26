//! Blocking queries: queries that wait for a change before they are answered.
//!
//! For example, a client that waits for the result of a task sends a query that is answered when the task ends.
//!
//! Each query waits for one subject. When an applied entry changes the subject, the query runs again. Then it is
//! answered or waits again. A client that still waits repeats its query in time, and the new query takes the place of
//! the old one. A client that no longer waits sends no message.
//!
//! # Invariants
//!
//! * A request has one query here. The number of queries is bounded, and each one expires.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::batch::WaitingRequest;
use crate::client::Origin;
use crate::types::{ClaimId, JobId, MessageId, Nanos, NodeId, SessionId, TaskId};
use tenure_state::{Query, RightId, SetId};

/// All waiting queries, by subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct BlockingQueries {
    queries: BTreeMap<Subject, BTreeMap<Origin, BlockingQuery>>,
    /// The sum of the [weights](BlockingQuery::weight) of all queries.
    len: usize,
}

/// The subject that a query waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Subject {
    /// Any event of the cluster.
    Events,
    /// The session of a node that opens, ends or changes its offer.
    Nodes,
    /// The end of a task.
    Task(TaskId),
    /// The end of a claim of this session.
    Claims(SessionId),
    /// A change of a key with this prefix.
    Keys(String),
    /// The grant or the end of a claim.
    Claim(ClaimId),
    /// A change of a coordination primitive, such as a lock. `Right` is the older name for these.
    Right(RightId),
    /// A change of a set of shards.
    Shards(SetId),
    /// A change of the shards of this session, or mail for an actor that it hosts.
    Member(SessionId),
    /// The reply to a call of an actor.
    Reply(MessageId),
    /// A change of a job or of its members.
    Job(JobId),
}

/// A waiting query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockingQuery {
    /// The request that waits for the response.
    pub(super) waiter: WaitingRequest,
    /// The query to repeat.
    pub(super) query: Query,
    /// The time at which the query expires.
    pub(super) until: Nanos,
}

impl BlockingQueries {
    /// Adds a waiting query, which replaces an earlier try of the same request. Returns false if too many queries wait.
    pub(super) fn insert(&mut self, subject: Subject, blocked: BlockingQuery) -> bool {
        if self.len + blocked.weight() > WAITING_MAX {
            return false;
        }
        self.len += blocked.weight();
        let of_subject = self.queries.entry(subject).or_default();
        let earlier = of_subject.insert(blocked.waiter.origin.request(), blocked);
        self.len -= earlier.as_ref().map_or(0, BlockingQuery::weight);
        true
    }

    /// Removes and returns the queries that wait for this subject.
    pub(super) fn take(&mut self, subject: &Subject) -> impl Iterator<Item = BlockingQuery> + use<> {
        let queries = self.queries.remove(subject).unwrap_or_default();
        self.len -= queries.values().map(BlockingQuery::weight).sum::<usize>();
        queries.into_values()
    }

    /// Removes and returns all queries except watches and queries for events. It is called when this node's data may
    /// become outdated. Only those two types tolerate that for a while (see `freshness`), because they can continue at
    /// any replica.
    pub(super) fn take_unless_watching(&mut self) -> Vec<BlockingQuery> {
        self.take_if(|blocked| !matches!(blocked.query, Query::Watch(_) | Query::Events(_)))
    }

    /// Removes and returns all queries.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = BlockingQuery> + use<> {
        self.len = 0;
        std::mem::take(&mut self.queries).into_values().flat_map(BTreeMap::into_values)
    }

    /// Removes and returns the queries that have expired.
    pub(super) fn take_due(&mut self, now: Nanos) -> Vec<BlockingQuery> {
        self.take_if(|blocked| blocked.until <= now)
    }

    /// Removes the queries that came over a link that broke.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.take_if(|blocked| blocked.waiter.from == node);
    }

    /// Returns the subjects with waiting queries that a change of this key concerns, the longest prefix first. Most
    /// keys need one or two searches, however many watches wait.
    pub(super) fn watching(&self, key: &str) -> Vec<Subject> {
        let (mut watched, mut longest) = (Vec::new(), Some(key));
        while let Some(rest) = longest {
            // The subjects are sorted, so look at the last watched prefix that sorts at or before `rest`. If `rest`
            // begins with it, it is a match, and the search continues with shorter prefixes. Otherwise no match can be
            // longer than the part that the two have in common.
            let last = self.queries.range(..=Subject::Keys(rest.to_owned())).next_back();
            let Some((Subject::Keys(prefix), _)) = last else { break };
            let common = common_prefix(rest, prefix);
            longest = Some(common);
            if common.len() == prefix.len() {
                watched.push(Subject::Keys(prefix.clone()));
                let mut shorter = common.chars();
                longest = shorter.next_back().map(|_| shorter.as_str());
            }
        }
        watched
    }

    /// Returns the subjects with waiting queries that a change of these sorted keys concerns. Each watched prefix needs
    /// one search, however many keys there are.
    pub(super) fn watching_any(&self, keys: &[Arc<str>]) -> Vec<Subject> {
        let has_key = |prefix: &str| {
            keys.get(keys.partition_point(|key| **key < *prefix)).is_some_and(|key| key.starts_with(prefix))
        };
        let subjects = self.queries.keys();
        subjects.filter(|subject| matches!(subject, Subject::Keys(prefix) if has_key(prefix))).cloned().collect()
    }

    /// Returns true if a query waits for the end of a task, or for a change of a key, claim, coordination primitive,
    /// shard, actor or job. A follower then asks the leader to report each commit immediately.
    pub(super) fn wants_commits(&self) -> bool {
        // The subjects sort in the order of their variants. So this looks for a `Task`, or for `Keys` or any later
        // variant.
        let first_of = |least| self.queries.range(least..).next().map(|(subject, _)| subject);
        !self.is_empty()
            && (matches!(first_of(Subject::Task(TaskId(0))), Some(Subject::Task(_)))
                || first_of(Subject::Keys(String::new())).is_some())
    }

    /// Returns true if a query waits for this subject.
    pub(super) fn has(&self, subject: &Subject) -> bool {
        self.queries.contains_key(subject)
    }

    /// Returns true if no query waits.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of waiting queries. A query that takes much memory counts several times.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    fn take_if(&mut self, should_take: impl Fn(&BlockingQuery) -> bool) -> Vec<BlockingQuery> {
        let mut taken = Vec::new();
        self.queries.retain(|_, queries| {
            taken.extend(queries.extract_if(.., |_, blocked| should_take(blocked)).map(|(_, blocked)| blocked));
            !queries.is_empty()
        });
        self.len -= taken.iter().map(BlockingQuery::weight).sum::<usize>();
        taken
    }
}

impl BlockingQuery {
    /// Returns the number of usual queries that take as much memory as this one.
    fn weight(&self) -> usize {
        match &self.query {
            Query::AwaitEnd { claims, .. } => 1 + claims.len() / CLAIMS_PER_QUERY,
            _ => 1,
        }
    }
}

/// Returns the longest common prefix of the two strings.
fn common_prefix<'a>(key: &'a str, other: &str) -> &'a str {
    let difference = key.char_indices().zip(other.chars()).find(|((_, one), other)| one != other);
    &key[..difference.map_or(key.len().min(other.len()), |((at, _), _)| at)]
}

/// The number of queries that may wait. A query that takes much memory counts several times. Further queries are
/// refused as `Busy`.
const WAITING_MAX: usize = 262_144;

/// The number of claims in an `AwaitEnd` query that take as much memory as one ordinary query.
const CLAIMS_PER_QUERY: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Revision;
    use tenure_state::Watch;

    #[test]
    fn a_key_concerns_the_watches_of_its_prefixes_and_no_others() {
        let prefixes = ["", "a", "a/", "a/b/c", "a/bc", "a/c", "a\u{e8}", "b"];
        let mut queries = BlockingQueries::default();
        for (number, prefix) in (1..).zip(prefixes) {
            let origin = Origin { node: NodeId(1), number, turn: 1 };
            let query = Query::Watch(Watch { prefix: prefix.into(), after: Revision(0) });
            let blocked = BlockingQuery { waiter: WaitingRequest::new(origin, NodeId(1)), query, until: Nanos(1) };
            assert!(queries.insert(Subject::Keys(prefix.into()), blocked));
        }
        for key in ["", "a", "a/b", "a/b/c/d", "a/b/d", "a/bcd", "a/d", "a\u{e8}/x", "a\u{e9}", "b/a", "c"] {
            let expected = prefixes.iter().rev().filter(|prefix| key.starts_with(**prefix));
            let expected: Vec<Subject> = expected.map(|prefix| Subject::Keys((*prefix).into())).collect();
            assert_eq!(queries.watching(key), expected, "{key}");
            assert!(queries.watching_any(&[key.into(), "z".into()]).iter().rev().eq(&expected), "{key}");
        }
        assert!(BlockingQueries::default().watching("a").is_empty());
    }
}
