//! Client sessions, which make sure that each request is executed once even if it arrives several times.
//!
//! Suppose that a client adds to a counter, and the leader dies before it responds. The client sends the request again,
//! and must get the first result instead of a second addition.
//!
//! A client numbers its requests. With each request, it sends the number of its first request that has no response yet.
//! Replies from that number on are stored here, and a repeated request gets the stored reply. Refusals are stored too.
//! Otherwise a late duplicate could execute a request that the client believes to be refused.
//!
//! `admit` decides whether a request is executed, and `keep` then stores its reply. A session is *hosted* if it lives
//! in the process of a node. `digest` is a sum of the hashes of all parts, by which replicas compare their states, so
//! every change subtracts the old hash and adds the new one.
//!
//! # Invariants
//!
//! * Stored replies have numbers in `first_incomplete .. first_incomplete + WINDOW`. They are never removed to free
//!   memory (F9 in `docs/internals/rules.md`).
//! * A session that has ended is never created again.
//! * The session of a worker that has joined with a token belongs to this worker until it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdSet;

use super::bounds::{
    LINE_BYTES, MAX_HOSTED, MAX_REPLY_BYTES, MAX_SESSIONS, REPLY_BYTES, SENT_BYTES, TASK_BYTES, UNSENT_BYTES, WINDOW,
    page_len,
};
use super::digest::{Sum, Tag, fingerprint};
use super::image::Item;
use super::sessions::{Session, Sessions};
use crate::mutants::{Bug, is_on};
use crate::numbered::Numbered as _;
use crate::types::{ClusterTime, Incarnation, NodeId, Revision, Seq, SessionId};
use crate::{About, ActorAnswer, Answer, ClientProcess, Host, JobAnswer, OpenSession, Refused, Sent, SessionView};

/// The live client sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clients {
    /// The sessions with their deadlines. The field `holder` of each session is its `ReplyWindow`.
    sessions: Sessions<ReplyWindow>,
    /// The sessions that live in a node process.
    hosted: OrdSet<(Host, SessionId)>,
    /// The total size of all stored replies, in bytes.
    bytes: u64,
    digest: Sum,
}

/// The decision whether a request is executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RequestAdmission {
    /// The request is new and must be executed.
    Execute,
    /// The request must not be executed. This is its answer.
    Answer(Answer),
}

/// The stored replies of one session, and its description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ReplyWindow {
    about: About,
    /// The worker that has opened the session, if it has joined with a token.
    worker: Option<NodeId>,
    process: Option<ClientProcess>,
    /// The number of the client's first request that has no response yet. Earlier replies are deleted.
    first_incomplete: Seq,
    replies: BTreeMap<Seq, StoredReply>,
}

/// A stored reply, with its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredReply {
    answer: Answer,
    digest: u64,
}

impl Clients {
    /// Refuses a session that is invalid or exceeds a limit.
    pub(super) fn check(&self, opening: &OpenSession) -> Result<(), Refused> {
        opening.check()?;
        if self.sessions.len() >= MAX_SESSIONS {
            return Err(Refused::Quota(format!("the cluster is full: {MAX_SESSIONS} client sessions are open")));
        }
        if let Some(Host { node, .. }) = opening.about.host
            && self.hosted(node).len() >= MAX_HOSTED
        {
            return Err(Refused::Quota(format!("{node} is full: it hosts {MAX_HOSTED} sessions")));
        }
        Ok(())
    }

    /// Opens a session. The revision becomes its id.
    pub(super) fn open(&mut self, revision: Revision, opening: &OpenSession, now: ClusterTime) -> SessionId {
        let id = SessionId::from(revision);
        let OpenSession { ttl, ref about } = *opening;
        let is_new = self.restore(id, ttl, now + ttl, Seq(1), about.clone());
        assert!(is_new, "session {id} was handed out twice");
        id
    }

    /// Ends a session and deletes its stored replies. Returns false if it did not exist.
    pub(super) fn close(&mut self, id: SessionId) -> bool {
        let Some(session) = self.sessions.close(id) else { return false };
        self.digest.remove(session.holder.fingerprint(id));
        self.digest.remove(session.holder.about.fingerprint(id));
        if let Some(worker) = session.holder.worker {
            self.digest.remove(owner_fingerprint(id, worker));
        }
        if let Some(process) = &session.holder.process {
            self.digest.remove(process.fingerprint(id));
        }
        if let Some(host) = session.holder.about.host {
            self.hosted.remove(&(host, id));
        }
        for reply in session.holder.replies.values() {
            self.digest.remove(reply.digest);
            self.bytes -= weight(&reply.answer);
        }
        true
    }

    /// Decides whether request `seq` is executed, after deleting the replies that the client has received.
    pub(super) fn admit(&mut self, id: SessionId, seq: Seq, first_incomplete: Seq) -> RequestAdmission {
        self.forget_before(id, first_incomplete);
        let Some(session) = self.sessions.get(id) else { return refuse(Refused::SessionExpired) };
        let window = &session.holder;
        if seq < window.first_incomplete {
            return refuse(Refused::Stale(seq));
        }
        if let Some(reply) = window.replies.get(&seq).filter(|_| !is_on(Bug::SkipsDedupe)) {
            return RequestAdmission::Answer(reply.answer.clone());
        }
        // A request is executed only if there is space for its reply. Room becomes free when clients report the replies
        // that they have received, with their next request or renewal.
        if seq.0 - window.first_incomplete.0 >= WINDOW || self.bytes > MAX_REPLY_BYTES {
            return refuse(Refused::Busy);
        }
        RequestAdmission::Execute
    }

    /// Deletes the replies to all requests before this one, because the client has received them.
    pub(super) fn forget_before(&mut self, id: SessionId, first_incomplete: Seq) {
        if self.sessions.get(id).is_none_or(|session| session.holder.first_incomplete >= first_incomplete) {
            return;
        }
        let Some(window) = self.sessions.holder_mut(id) else { return };
        self.digest.remove(window.fingerprint(id));
        window.first_incomplete = first_incomplete;
        self.digest.add(window.fingerprint(id));
        while let Some(oldest) = window.replies.first_entry().filter(|oldest| *oldest.key() < first_incomplete) {
            let reply = oldest.remove();
            self.digest.remove(reply.digest);
            self.bytes -= weight(&reply.answer);
        }
    }

    /// Returns true if the reply to a request before this one is stored.
    pub(super) fn keeps_before(&self, id: SessionId, first_incomplete: Seq) -> bool {
        let oldest = self.sessions.get(id).and_then(|session| session.holder.replies.keys().next());
        oldest.is_some_and(|oldest| *oldest < first_incomplete)
    }

    /// Stores the reply to a request that was executed.
    pub(super) fn keep(&mut self, id: SessionId, seq: Seq, answer: Answer) {
        let Some(window) = self.sessions.holder_mut(id) else { return };
        let digest = fingerprint(Tag::Reply, &(id, seq, &answer));
        self.digest.add(digest);
        self.bytes += weight(&answer);
        let earlier = window.replies.insert(seq, StoredReply { answer, digest });
        assert!(earlier.is_none() || is_on(Bug::SkipsDedupe), "request {seq} of {id} was executed twice");
    }

    /// Refuses a session that does not exist and can therefore own nothing.
    pub(super) fn require(&self, id: SessionId) -> Result<(), Refused> {
        self.sessions.get(id).map(drop).ok_or(Refused::NoSession(id))
    }

    /// Returns the sessions that live in processes of this node, each with the incarnation of its process.
    pub(super) fn hosted(&self, node: NodeId) -> Vec<(Incarnation, SessionId)> {
        let host = |number| Host { node, incarnation: Incarnation(number) };
        let range = (host(0), SessionId(0))..=(host(u64::MAX), SessionId(u64::MAX));
        self.hosted.range(range).map(|&(host, id)| (host.incarnation, id)).collect()
    }

    /// Returns true if evidence that its host is dead is enough to end this session.
    pub(super) fn is_fast_released(&self, id: SessionId) -> bool {
        self.sessions.get(id).is_some_and(|session| session.holder.about.fast_release)
    }

    /// Returns a page of sessions as users see them. `owned` returns the numbers of keys and claims of a session.
    pub(super) fn page(
        &self,
        after: SessionId,
        limit: u32,
        now: ClusterTime,
        owned: impl Fn(SessionId) -> (u32, u32),
    ) -> Vec<SessionView> {
        let limit = page_len(limit);
        self.sessions
            .after(after)
            .take(limit)
            .map(|(id, session)| {
                let (keys, claims) = owned(id);
                let (ttl, left, about) = (session.ttl, session.deadline.since(now), session.holder.about.clone());
                SessionView { id, ttl, left, about, keys, claims }
            })
            .collect()
    }

    /// Returns the stored reply to a request.
    pub(super) fn answer(&self, id: SessionId, seq: Seq) -> Option<&Answer> {
        self.sessions.get(id)?.holder.replies.get(&seq).map(|reply| &reply.answer)
    }

    /// See [`Sessions::renew`].
    pub(super) fn renew(&mut self, id: SessionId, now: ClusterTime) -> Option<ClusterTime> {
        self.sessions.renew(id, now)
    }

    /// See [`Sessions::revive`].
    pub(super) fn revive(&mut self, id: SessionId, ttl: Duration, now: ClusterTime) {
        self.sessions.revive(id, ttl, now);
    }

    /// Adds a session from a snapshot image. Returns false if its id is in use.
    pub(super) fn restore(
        &mut self,
        id: SessionId,
        ttl: Duration,
        deadline: ClusterTime,
        first_incomplete: Seq,
        about: About,
    ) -> bool {
        self.digest.add(about.fingerprint(id));
        self.hosted.extend(about.host.map(|host| (host, id)));
        let window = ReplyWindow { about, worker: None, process: None, first_incomplete, replies: BTreeMap::new() };
        self.digest.add(window.fingerprint(id));
        self.sessions.restore(id, Session { ttl, deadline, holder: window })
    }

    /// Gives a session to a worker. Returns false if the session does not exist, or belongs to a worker already.
    pub(super) fn set_worker(&mut self, id: SessionId, worker: NodeId) -> bool {
        let Some(window) = self.sessions.holder_mut(id).filter(|window| window.worker.is_none()) else { return false };
        window.worker = Some(worker);
        self.digest.add(owner_fingerprint(id, worker));
        true
    }

    /// Returns the worker to which a session belongs.
    pub(super) fn worker(&self, id: SessionId) -> Option<NodeId> {
        self.sessions.get(id)?.holder.worker
    }

    /// Records the process of a session's client, in place of an earlier one.
    pub(super) fn set_process(&mut self, id: SessionId, process: ClientProcess) {
        let Some(window) = self.sessions.holder_mut(id) else { return };
        self.digest.add(process.fingerprint(id));
        if let Some(earlier) = window.process.replace(process) {
            self.digest.remove(earlier.fingerprint(id));
        }
    }

    /// Returns the process of a session's client, if the client has named it.
    pub(super) fn process(&self, id: SessionId) -> Option<&ClientProcess> {
        self.sessions.get(id)?.holder.process.as_ref()
    }

    /// Adds a stored reply from a snapshot image. Returns false if it is outside the window or a duplicate.
    pub(super) fn restore_reply(&mut self, id: SessionId, seq: Seq, answer: Answer) -> bool {
        let Some(window) = self.sessions.holder_mut(id) else { return false };
        let is_inside = seq.0.checked_sub(window.first_incomplete.0).is_some_and(|ahead| ahead < WINDOW);
        if !is_inside || window.replies.contains_key(&seq) {
            return false;
        }
        self.keep(id, seq, answer);
        true
    }

    /// Returns all sessions and replies as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        self.sessions.into_iter().flat_map(|(id, session)| {
            let Session { ttl, deadline, holder } = Arc::unwrap_or_clone(session);
            let ReplyWindow { about, worker, process, first_incomplete, replies } = holder;
            let client = Item::Client { id, ttl, deadline, first_incomplete, about };
            let replies = replies.into_iter().map(|(seq, reply)| Item::Reply { seq, answer: reply.answer });
            std::iter::once(client).chain(worker.map(Item::Owner)).chain(process.map(Item::Process)).chain(replies)
        })
    }

    /// Returns the total size of all stored replies, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the sessions with their deadlines.
    pub(crate) fn sessions(&self) -> &Sessions<impl Clone + use<>> {
        &self.sessions
    }

    /// Returns the hash of all client sessions.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.sessions.digest().value())
    }
}

impl About {
    fn fingerprint(&self, id: SessionId) -> u64 {
        fingerprint(Tag::About, &(id, self))
    }
}

impl ClientProcess {
    fn fingerprint(&self, id: SessionId) -> u64 {
        fingerprint(Tag::Process, &(id, self))
    }
}

impl ReplyWindow {
    fn fingerprint(&self, id: SessionId) -> u64 {
        fingerprint(Tag::Progress, &(id, self.first_incomplete))
    }
}

fn owner_fingerprint(id: SessionId, worker: NodeId) -> u64 {
    fingerprint(Tag::Owner, &(id, worker))
}

/// Returns the size that a stored reply counts for, in bytes.
pub(super) fn weight(answer: &Answer) -> u64 {
    match answer {
        Answer::Replayed(results) => REPLY_BYTES + 16 * results.len() as u64,
        Answer::Erased(erased) => REPLY_BYTES + 8 * erased.kept.len() as u64,
        Answer::Submitted(tasks) => REPLY_BYTES + 16 * tasks.len() as u64,
        Answer::Sequenced { key, .. } => REPLY_BYTES + key.len() as u64,
        Answer::Transacted(transacted) => REPLY_BYTES + transacted.bytes(),
        Answer::TreeChanged(results) => REPLY_BYTES + results.bytes(),
        Answer::Actors(ActorAnswer::Sent(Sent::Accepted(ids))) => REPLY_BYTES + 8 * ids.len() as u64,
        Answer::Actors(ActorAnswer::SentEach(results)) => {
            REPLY_BYTES + results.iter().map(|sent| if sent.is_ok() { SENT_BYTES } else { UNSENT_BYTES }).sum::<u64>()
        }
        Answer::Actors(ActorAnswer::Judged(verdicts)) => REPLY_BYTES + verdicts.len() as u64,
        Answer::Actors(ActorAnswer::Taken(verdicts, taken)) => REPLY_BYTES + (verdicts.len() + 24 * taken.len()) as u64,
        Answer::Jobs(JobAnswer::Job(job)) => REPLY_BYTES + TASK_BYTES + job.fields_size() as u64,
        Answer::Step(step) => REPLY_BYTES + step.size() as u64,
        Answer::Task(view) => REPLY_BYTES + TASK_BYTES + LINE_BYTES * view.history.len() as u64,
        _ => REPLY_BYTES,
    }
}

fn refuse(why: Refused) -> RequestAdmission {
    RequestAdmission::Answer(Answer::Refused(why))
}

impl Clients {
    /// Computes hashes, sizes and indexes again from the sessions, and panics if they differ from the stored ones.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        self.sessions.assert_coherent();
        let mut digest = Sum::default();
        let mut bytes = 0;
        let mut hosted = OrdSet::new();
        for (id, session) in self.sessions.iter() {
            let window = &session.holder;
            digest.add(window.fingerprint(id));
            digest.add(window.about.fingerprint(id));
            if let Some(worker) = window.worker {
                digest.add(owner_fingerprint(id, worker));
            }
            if let Some(process) = &window.process {
                digest.add(process.fingerprint(id));
            }
            hosted.extend(window.about.host.map(|host| (host, id)));
            for (seq, reply) in &window.replies {
                digest.add(fingerprint(Tag::Reply, &(id, seq, &reply.answer)));
                bytes += weight(&reply.answer);
                let ahead =
                    seq.0.checked_sub(window.first_incomplete.0).expect("an answer that the client has is kept");
                assert!(ahead < WINDOW, "an answer beyond the window is kept");
            }
        }
        assert_eq!(digest, self.digest, "the digest of the clients drifted");
        assert_eq!(bytes, self.bytes, "the size of the answers drifted");
        assert_eq!(hosted, self.hosted, "the index of hosts drifted");
    }
}
