//! Checks of the replies and events that ZooKeeper's clients receive (K6).
//!
//! # Invariants
//!
//! * Replies have the order of the requests, and the log has the writes of a connection in that order.
//! * A read shows the tree at the revision of its reply. With clocks within their bound, no client knew a newer one
//!   before the read began.
//! * No reply has the revision of a change whose event is missing, and every event has its change.

use tenure_protocol::Revision;
use tenure_state::{Caller, Life, Permissions, Stepped, TreeResult};
use tenure_zookeeper::acl::digest_of;
use tenure_zookeeper::wire::{Code, EVENT_XID, EventKind, Header, PING_XID, Reply, Request, Stat, WatchNotification};

use super::client::{Client, Link, Session, USER, Watch};
use super::ideas::{BOX, LOCK};
use super::record::TreeRecord;
use super::script::in_words;
use crate::checks::check::Verdict;
use crate::naive_tree::NaiveTree;
use crate::world::World;

impl World {
    /// Handles a frame after the first one, which the server has sent at the time `sent`.
    pub(super) fn on_frame(&mut self, client: usize, sent: u64, frame: &[u8]) -> Verdict {
        let (Header { xid, zxid, code }, body) = Header::decode(frame).map_err(|error| error.to_string())?;
        let record = self.check.oracle.tree.as_ref().expect("a run with gateways has a record of the tree");
        let Client { link: Some(link), session: Some(session), is_user, .. } = &mut self.zookeeper.all[client] else {
            unreachable!("a client that was welcomed has both")
        };
        if xid == EVENT_XID {
            let WatchNotification { kind, path } =
                WatchNotification::decode(body).map_err(|error| error.to_string())?;
            judge_event(record, (link, session), &path[1..], kind)?;
            self.say(client, || format!("event {kind:?} of {path}"));
            if path[1..] == *LOCK && !self.is_idle {
                self.look_at_lock(client);
            }
            return Ok(());
        }
        if xid == PING_XID {
            return self.believe(client, sent);
        }
        let Some((_, request, floor)) = link.pending.pop_front().filter(|(next, ..)| *next == xid) else {
            return Err(format!("K6 the reply {xid} is out of order"));
        };
        let at = Revision(zxid as u64);
        let reply = Some(code).filter(|code| *code != Code::OK).map_or(Ok(()), Err);
        let reply = reply.map(|()| Reply::decode(request.op(), body).expect("a gateway sends valid replies"));
        let judged = match &request {
            // The watches are not restored yet, and the Java client ignores the revision of this reply.
            Request::Auth { .. } => return self.believe(client, sent),
            Request::CloseSession => {
                self.say(client, || "the session is closed".into());
                (self.zookeeper.all[client].session, self.zookeeper.all[client].link) = (None, None);
                return Ok(());
            }
            _ if at < session.seen => Err(format!("the client has seen {}", session.seen)),
            _ if Request::is_write(request.op()) => judge_write(record, link, &request, &reply, at),
            _ if at < floor && self.options.is_clock_bound_kept => Err(format!("{floor} was known before")),
            _ => judge_read(record.at(at), *is_user, &request, &reply),
        };
        let judged = judged.and_then(|()| note_watches(record, (link, session), &request, &reply, at));
        judged.map_err(|why| format!("K6 {request:?} came to {reply:?} at {at}, but {why}"))?;
        (session.seen, self.history.frontier) = (at, self.history.frontier.max(at));
        self.say(client, || in_words(&request, &reply));
        self.believe(client, sent)?;
        match (request, reply) {
            (Request::GetChildren { path, .. }, Ok(Reply::Names(names, _))) if path[1..] == *LOCK => {
                self.on_lock_listed(client, &names)
            }
            _ => Ok(()),
        }
    }
}

/// Checks that a reply tells the result of the connection's next transaction in the log.
fn judge_write(
    record: &TreeRecord,
    link: &mut Link,
    request: &Request,
    reply: &Result<Reply, Code>,
    at: Revision,
) -> Verdict {
    let written = record.written(link.id, link.writes).ok_or("the log has no such write")?;
    link.writes += 1;
    let parts = if let Request::Multi(parts) = request { &parts[..] } else { std::slice::from_ref(request) };
    let replies: Option<Vec<&Reply>> = match reply {
        Ok(Reply::Multi(parts)) => parts.iter().map(|part| part.as_ref().ok().map(|(_, reply)| reply)).collect(),
        single => single.as_ref().ok().map(|reply| vec![reply]),
    };
    let tells = |(reply, step): (&&Reply, &Stepped)| match (reply, step) {
        (Reply::Path(path, _), Stepped::Created(key, _)) => path[1..] == *key,
        (Reply::Stat(told), Stepped::Changed(stat)) => *told == stat_of(stat),
        (reply, step) => **reply == Reply::Empty && *step == Stepped::Passed,
    };
    let is_told = match (&replies, &written.result) {
        (Some(replies), TreeResult::Done(steps)) => {
            replies.len() == steps.len() && replies.iter().zip(steps).all(tells)
        }
        (replies, result) => replies.is_none() && matches!(result, TreeResult::Refused { .. }),
    };
    let is_same = parts.iter().map(|part| &path_of(part)[1..]).eq(&written.keys);
    if is_told && is_same && at >= written.revision { Ok(()) } else { Err(format!("the log has {written:?}")) }
}

/// Checks that the reply to a read shows this tree.
fn judge_read(tree: &NaiveTree, is_user: bool, request: &Request, reply: &Result<Reply, Code>) -> Verdict {
    let (Request::Exists { path, .. } | Request::GetData { path, .. } | Request::GetChildren { path, .. }) = request
    else {
        return reply.as_ref().map(drop).map_err(|_| "it cannot fail".into());
    };
    let caller = Caller { digests: Vec::from_iter(is_user.then(|| digest_of(USER.as_bytes()))), ..Caller::ANYONE };
    let expected = tree.find(&path[1..]).ok_or(Code::NO_NODE).and_then(|node| match request {
        _ if !node.access.allows(&caller, Permissions::READ) => Err(Code::NO_AUTH),
        Request::Exists { .. } => Ok(Reply::Stat(stat_of(&node.stat))),
        Request::GetData { .. } => Ok(Reply::Data(node.value, stat_of(&node.stat))),
        _ => {
            let names = tree.children(&path[1..]).into_iter().map(str::to_owned).collect();
            Ok(Reply::Names(names, Some(stat_of(&node.stat))))
        }
    });
    let mut reply = reply.clone();
    if let Ok(Reply::Names(names, _)) = &mut reply {
        names.sort();
    }
    if reply == expected { Ok(()) } else { Err(format!("the tree has {expected:?}")) }
}

/// Checks that no event is missing up to the revision of a reply, and records the watch that the request has set.
fn note_watches(
    record: &TreeRecord,
    (link, session): (&mut Link, &mut Session),
    request: &Request,
    reply: &Result<Reply, Code>,
    at: Revision,
) -> Verdict {
    for ((key, watch), since) in &mut session.watches {
        // A znode that came and went between two connections leaves no trace, as in ZooKeeper.
        let is_excused =
            matches!(request, Request::SetWatches(_)) && *watch == Watch::Absent && record.at(at).find(key).is_none();
        let mut events = record.events_after(*since).iter().take_while(|(revision, ..)| *revision <= at);
        if let Some(missed) = events.find(|(_, changed, kind)| !is_excused && **changed == **key && watch.is_for(*kind))
        {
            return Err(format!("no event has told of {missed:?}"));
        }
        *since = at;
    }
    if let Some((since, count)) = link.recursive
        && let Some(missed) = recursive_events(record, since).nth(count).filter(|(revision, ..)| *revision <= at)
    {
        return Err(format!("the recursive watch has not told of {missed:?}"));
    }
    let watch = match (request, reply) {
        (Request::Exists { watch: true, .. }, Err(Code::NO_NODE)) => Watch::Absent,
        (Request::Exists { watch: true, .. } | Request::GetData { watch: true, .. }, Ok(_)) => Watch::Data,
        (Request::GetChildren { watch: true, .. }, Ok(_)) => Watch::Children,
        (Request::AddWatch { .. }, _) => {
            link.recursive.get_or_insert((at, 0));
            return Ok(());
        }
        _ => return Ok(()),
    };
    session.watches.insert((path_of(request)[1..].to_owned(), watch), at);
    Ok(())
}

/// Checks that an event has a watch and a change, and removes the watches that it has fired.
fn judge_event(record: &TreeRecord, (link, session): (&mut Link, &mut Session), key: &str, kind: EventKind) -> Verdict {
    if let Some((since, count)) = link.recursive.as_mut().filter(|_| key.starts_with(BOX)) {
        let next = recursive_events(record, *since).nth(*count);
        *count += 1;
        let is_next = next.is_some_and(|(_, changed, event)| (changed, event) == (key, kind));
        return if is_next { Ok(()) } else { Err(format!("K6 {kind:?} of {key} came instead of {next:?}")) };
    }
    let fired = session.watches.extract_if(.., |(watched, watch), _| watched == key && watch.is_for(kind));
    let since = fired.map(|(_, since)| since).min();
    // A restored watch sums up several changes, and each of two watches of one znode gets its own event.
    let is_restoring = link.pending.iter().any(|(_, request, _)| matches!(request, Request::SetWatches(_)));
    let has_change = |since| record.events_after(since).iter().any(|(_, at, event)| (&**at, *event) == (key, kind));
    if is_restoring || since.is_some_and(has_change) {
        return Ok(());
    }
    Err(format!("K6 {kind:?} of {key} has no cause; its watch was set at {since:?}"))
}

/// Returns the events of the recursive watch that was set at this revision.
fn recursive_events(record: &TreeRecord, since: Revision) -> impl Iterator<Item = (Revision, &str, EventKind)> {
    let events = record.events_after(since).iter().map(|(revision, key, kind)| (*revision, &**key, *kind));
    events.filter(|(_, key, kind)| key.starts_with(BOX) && *kind != EventKind::ChildrenChanged)
}

impl Watch {
    fn is_for(self, kind: EventKind) -> bool {
        kind == EventKind::Deleted || (self == Self::Children) == (kind == EventKind::ChildrenChanged)
    }
}

/// Returns the path of a request about one znode.
pub(super) fn path_of(request: &Request) -> &str {
    match request {
        Request::Create(create) => &create.path,
        Request::Delete { path, .. }
        | Request::SetData { path, .. }
        | Request::SetAcl { path, .. }
        | Request::Check { path, .. }
        | Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetChildren { path, .. } => path,
        _ => "/",
    }
}

fn stat_of(stat: &tenure_state::Stat) -> Stat {
    let removed = stat.children_created as i32 - stat.children as i32;
    Stat {
        czxid: stat.created.0 as i64,
        mzxid: stat.modified.0 as i64,
        ctime: stat.created_at.0 as i64,
        mtime: stat.modified_at.0 as i64,
        version: stat.version as i32,
        cversion: stat.children_created as i32 + removed,
        aversion: stat.access_version as i32,
        ephemeral_owner: if let Life::Session(owner) = stat.life { owner.0 as i64 } else { 0 },
        data_length: stat.len as i32,
        num_children: stat.children as i32,
        pzxid: stat.children_modified.0 as i64,
    }
}
