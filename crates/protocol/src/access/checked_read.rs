//! Reads of a client whose token has a prefix. A request for a list of all names returns only the client's own.
//!
//! Suppose that a token with the prefix `photos/` lists all schedules. The replica knows nothing of tokens, so the node
//! that has received the request narrows the query and filters the response. That may take several queries:
//!
//! * Keys, counters, schedules, jobs, reports about stuck work (`Survey`), sets of shards and kinds of actor are
//!   queried with the client's prefix.
//! * Lists in the order of names begin at the prefix, and end after its last name.
//! * Tasks and sessions are in the order of their ids, so the rows of other teams are read and left out.
//!
//! `narrow` adapts the first query, and chooses the `Goal` that says when the read is complete. `judge` checks a
//! request against the client's `Access`, its role and prefix. `Access::visible` removes from a response what the
//! client may not see.
//!
//! # Invariants
//!
//! * Filtering never makes a page shorter, so a client that takes a short page for the end of the list misses nothing.
//!   A page of tasks may be short or empty, but it names the position at which the search continues.
//! * A wait for a change of the nodes does not end with a change that the client cannot see.

use super::{Access, AccessRequest, ClientRole, Forbidden, Unnamed, judge};
use tenure_state::{
    ActorQuery, Answer, HeldQuery, JobQuery, Query, RightId, RightKind, ScheduleRange, ShardQuery, WorkerView,
};

/// One read of a client. The caller sends [`CheckedRead::query`] to the cluster, and passes the response to
/// [`CheckedRead::take`], until that returns the response for the client.
#[derive(Debug)]
pub struct CheckedRead<'a> {
    access: &'a Access,
    /// The next query for the cluster.
    query: Query,
    goal: Goal,
    /// The client's rows of the pages so far.
    found: Option<Answer>,
}

/// The condition under which a read is complete.
#[derive(Clone, Copy, Debug)]
enum Goal {
    /// The first answer.
    Answer,
    /// A page with this number of rows, or the end of the list.
    Rows(usize),
    /// A list of nodes that differs from the one that the client knows. The number is the checksum of the known list,
    /// and only the parts that the client may see are compared.
    OtherNodes(u64),
}

impl<'a> CheckedRead<'a> {
    /// Decides if a client may read this. Like `judge`, it also returns the objects that the query identifies only by
    /// an id. The caller must look up their names, and check these against the prefix.
    pub fn begin(access: &'a Access, mut query: Query) -> Result<(Self, Vec<Unnamed>), Forbidden> {
        let goal = if access.prefix.is_empty() { Goal::Answer } else { narrow(&mut query, &access.prefix) };
        let unnamed = match goal {
            Goal::Answer => judge(access, AccessRequest::Read(&query))?,
            // The responses are filtered, so only the role counts.
            Goal::Rows(_) | Goal::OtherNodes(_) => judge(&without_prefix(access.role), AccessRequest::Read(&query))?,
        };
        Ok((Self { access, query, goal, found: None }, unnamed))
    }

    /// Returns the next query for the cluster.
    #[must_use]
    pub fn query(&self) -> &Query {
        &self.query
    }

    /// Takes the response to the last query. Returns the response for the client, or `None` if another query is needed.
    pub fn take(&mut self, answer: Answer) -> Option<Answer> {
        match self.goal {
            Goal::Answer => self.take_answer(answer),
            Goal::Rows(limit) => self.take_page(answer, limit),
            Goal::OtherNodes(known) => self.take_nodes(answer, known),
        }
    }

    /// Filters a single response. If a page of keys has no visible key, it queries the next page itself, because a
    /// client can only continue after a key that it has seen.
    fn take_answer(&mut self, mut answer: Answer) -> Option<Answer> {
        if let (Answer::Found { next, .. }, Query::NewestWithKey(_)) = (&mut answer, &self.query) {
            // The answer may name a task in `next` although the task has no record. No task type then shows which team
            // it belongs to, so a client with a prefix does not get its id.
            next.take_if(|_| !self.access.prefix.is_empty());
        }
        if let (Answer::Keys(page), Query::List(list)) = (&answer, &mut self.query)
            && let Some((last, _)) = page.entries.last().filter(|_| page.more)
            && !page.entries.iter().any(|(key, _)| self.access.covers_key(key))
        {
            list.after.clone_from(last);
            return None;
        }
        Some(self.access.visible(answer))
    }

    fn take_page(&mut self, page: Answer, limit: usize) -> Option<Answer> {
        let (next, unfiltered_rows) = (query_after(&page, &self.access.prefix), rows(&page));
        let visible_page = self.access.visible(page);
        let is_shortened = rows(&visible_page) < unfiltered_rows;
        let found = joined(self.found.take(), visible_page, limit);
        // If filtering has left fewer rows than the client has asked for, a further query fills them up. A page of
        // tasks has no `next` query, because it names the position from which the client itself continues.
        match next {
            Some(next) if is_shortened && rows(&found) < limit => {
                (self.query, self.found) = (next, Some(found));
                None
            }
            _ => Some(found),
        }
    }

    /// Filters a list of nodes. If the visible part still has the checksum `known`, it waits for the next change
    /// instead.
    fn take_nodes(&mut self, answer: Answer, known: u64) -> Option<Answer> {
        let Answer::Nodes(all) = &answer else { return Some(self.access.visible(answer)) };
        self.query = Query::AwaitNodes { known: WorkerView::sum(all) };
        let visible = self.access.visible(answer);
        let is_unchanged = matches!(&visible, Answer::Nodes(nodes) if WorkerView::sum(nodes) == known);
        (!is_unchanged).then_some(visible)
    }
}

/// Narrows a query to the first one that is sent for a client with this prefix. Other queries stay as they are, for
/// [`judge`].
fn narrow(query: &mut Query, prefix: &str) -> Goal {
    // Asks the cluster for a full page, and makes the client's own limit the goal.
    let request_full_page = |limit: &mut u32| Goal::Rows(std::mem::replace(limit, PAGE).min(PAGE) as usize);
    match query {
        // These guards hold if the query's prefix is wider than the token's. It is then narrowed to the token's.
        Query::List(list) if prefix.starts_with(&*list.prefix) => list.prefix = prefix.into(),
        Query::TaskHistory(search) if prefix.starts_with(&search.prefix) => search.prefix = prefix.into(),
        Query::SearchTasks { search, .. } if prefix.starts_with(&search.prefix) => search.prefix = prefix.into(),
        Query::Watch(watch) if prefix.starts_with(&*watch.prefix) => watch.prefix = prefix.into(),
        Query::Shards(ShardQuery::Sets(range)) | Query::Actors(ActorQuery::Kinds(range))
            if prefix.starts_with(&range.prefix) =>
        {
            range.prefix = prefix.into();
        }
        Query::Counters { prefix: asked, .. }
        | Query::ScheduleRuns { prefix: asked }
        | Query::FailedHooks { prefix: asked }
        | Query::Survey { prefix: asked }
        | Query::Jobs(JobQuery::Jobs { prefix: asked, .. })
        | Query::Stalls { prefix: asked }
        | Query::UndeliveredSignals { prefix: asked }
        | Query::ResourceDemands { prefix: asked }
        | Query::LaterDemands { prefix: asked }
        | Query::ScheduleDetails(ScheduleRange::Page { prefix: asked, .. })
        | Query::Held(HeldQuery::Count(asked))
            if prefix.starts_with(&**asked) =>
        {
            prefix.clone_into(asked);
        }
        // The following lists cannot be queried by prefix, so their pages are filtered.
        Query::FindTasks { filter, limit, .. } if filter.kind.is_none() => return request_full_page(limit),
        Query::Limits { after, limit } | Query::Kinds { after, limit } => {
            // These are sorted by name, so skip all names before the prefix.
            *after = after.take().max(Some(just_before(prefix)));
            return request_full_page(limit);
        }
        Query::Rights { limit, .. } | Query::Sessions { limit, .. } => return request_full_page(limit),
        // This query waits until the checksum of the nodes differs from `known`. The client has computed `known` from a
        // filtered list, so the cluster cannot compare it: read the list first, and let `take_nodes` compare. The guard
        // excludes `OLDEST_NODE`, a special value of this query, which asks for the cluster version and does not wait.
        &mut Query::AwaitNodes { known } if (Query::AwaitNodes { known }) != Query::OLDEST_NODE => {
            *query = Query::Nodes;
            return Goal::OtherNodes(known);
        }
        _ => {}
    }
    Goal::Answer
}

/// Returns the query for the next page that may have names with this prefix.
fn query_after(page: &Answer, prefix: &str) -> Option<Query> {
    let (after, limit) = (|last: &str| name_after(last, prefix), PAGE);
    Some(match page {
        Answer::Limits(page) => Query::Limits { after: Some(after(&page.last()?.name)?), limit },
        Answer::Kinds(page) => Query::Kinds { after: Some(after(&page.last()?.kind)?), limit },
        Answer::Rights(page) => Query::Rights { after: Some(right_after(&page.last()?.right, prefix)?), limit },
        Answer::Sessions(page) => Query::Sessions { after: page.last()?.id, limit },
        _ => return None,
    })
}

/// Returns the name after which a list continues, or `None` if no later name has the prefix.
fn name_after(last: &str, prefix: &str) -> Option<String> {
    (last < prefix || last.starts_with(prefix)).then(|| just_before(prefix).max(last.to_owned()))
}

/// Like [`name_after`], for coordination primitives, which are ordered by their kinds first.
fn right_after(last: &RightId, prefix: &str) -> Option<RightId> {
    match name_after(&last.name, prefix) {
        Some(name) => Some(RightId::new(last.kind, name.as_str())),
        None => {
            let next = RightKind::ALL.into_iter().find(|kind| *kind > last.kind)?;
            Some(RightId::new(next, just_before(prefix).as_str()))
        }
    }
}

/// Returns a name that comes shortly before the prefix. A list begins after a given name, and the prefix itself may be
/// a name that must be listed. For `photos/`, this is `photos.` followed by the greatest character.
fn just_before(prefix: &str) -> String {
    let mut name = prefix.to_owned();
    if let Some(earlier) = name.pop().and_then(|last| ('\0'..last).next_back()) {
        name.extend([earlier, char::MAX]);
    }
    name
}

/// Returns the number of rows in a page of one of the lists that `query_after` can continue, and zero otherwise.
fn rows(page: &Answer) -> usize {
    match page {
        Answer::Limits(page) => page.len(),
        Answer::Kinds(page) => page.len(),
        Answer::Rights(page) => page.len(),
        Answer::Sessions(page) => page.len(),
        _ => 0,
    }
}

/// Appends `page` to the `earlier` pages, and keeps the first `limit` rows.
fn joined(earlier: Option<Answer>, mut page: Answer, limit: usize) -> Answer {
    match (earlier, &mut page) {
        (Some(Answer::Limits(earlier)), Answer::Limits(rows)) => drop(rows.splice(..0, earlier)),
        (Some(Answer::Kinds(earlier)), Answer::Kinds(rows)) => drop(rows.splice(..0, earlier)),
        (Some(Answer::Rights(earlier)), Answer::Rights(rows)) => drop(rows.splice(..0, earlier)),
        (Some(Answer::Sessions(earlier)), Answer::Sessions(rows)) => drop(rows.splice(..0, earlier)),
        _ => {}
    }
    match &mut page {
        Answer::Limits(rows) => rows.truncate(limit),
        Answer::Kinds(rows) => rows.truncate(limit),
        Answer::Rights(rows) => rows.truncate(limit),
        Answer::Sessions(rows) => rows.truncate(limit),
        // A page of tasks that is cut must continue after the last task that remains.
        Answer::Found { tasks, tenants, next } if tasks.len() > limit => {
            tasks.drain(limit..).for_each(|task| drop(tenants.remove(&task.id)));
            *next = tasks.last().map(|last| last.id);
        }
        _ => {}
    }
    page
}

fn without_prefix(role: ClientRole) -> Access {
    Access { role, prefix: String::new() }
}

/// The largest page that a replica returns. Each query asks for it, because most rows may belong to other teams.
const PAGE: u32 = 1_000;
