//! The members of the sets: each opens a session, joins, and follows its grants until it has drained or lost the
//! session.
//!
//! They drive [`Grants`] and [`ActorHost`] as the library does. Beyond that, hosts send some reports again, much later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::hosting::{ActorHost, GrantEvent, Grants, HostInput, HostOrder};
use tenure_protocol::version::Version;
use tenure_protocol::{Fence, Incarnation, SessionId};
use tenure_state::{
    About, ActorOperation, ActorQuery, Answer, ClientEnd, Holding, OpenSession, Operation, Query, SetPurpose,
    ShardAction, ShardAnswer, ShardOperation, ShardQuery,
};

use super::bank::{NEW_CODE, OLD_CODE};
use super::{Purpose, ToHosting, set_of};
use crate::options::MS;
use crate::run::served;
use crate::world::World;

/// The number of a member. A process that joins again is another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberId(u64);

/// A process in one set, for the life of one session.
pub struct Member {
    pub at: usize,
    pub purpose: SetPurpose,
    /// The session. It is zero while it is being opened.
    pub session: SessionId,
    /// The shards on which the application or the singleton works, by fence.
    pub working: BTreeMap<Fence, u32>,
    /// The time that such work takes to stop.
    pub stop_takes: u64,
    /// The time until which the singleton starts or handles messages.
    pub busy_until: u64,
    /// The version of its code.
    pub version: u32,
    /// The accounts whose turns run.
    pub running: BTreeSet<Arc<str>>,
    /// True if it has asked for a cordon, as a node does when it begins to shut down.
    pub is_cordoned: bool,
    stage: Stage,
}

enum Stage {
    Opening,
    Joining,
    Holder(Grants),
    Host(Box<ActorHost>),
}

impl World {
    /// Joins the sets that a process is not in, and sometimes ends a membership.
    pub(super) fn draw_memberships(&mut self, at: usize) {
        let (is_removed, is_leaving) = (!served(self).contains(&at), self.hosts[at].is_leaving);
        for purpose in SetPurpose::ALL {
            match self.member_at(at, purpose) {
                None if is_removed || is_leaving || self.by_chance(600) => {}
                None => {
                    let stop_takes = self.dice.pick(&[1, 30, 300, 2_000]) * MS;
                    let is_new = if purpose == SetPurpose::Actors { !self.by_chance(600) } else { self.by_chance(50) };
                    self.join(at, purpose, stop_takes, if is_new { NEW_CODE } else { OLD_CODE });
                }
                Some(id) if is_removed => self.end_member(id),
                Some(id) if matches!(self.member(id).stage, Stage::Opening | Stage::Joining) => {}
                Some(id) if self.member(id).is_cordoned && self.by_chance(800) => {}
                Some(id) if is_leaving || self.member(id).is_cordoned => self.change_membership(id, ShardAction::Drain),
                Some(id) if self.by_chance(20) => {
                    let has_cordons = self.check.oracle.version() >= Version::V12;
                    self.change_membership(id, if has_cordons { ShardAction::Cordon } else { ShardAction::Drain });
                }
                // The deployment is completed, because messages may wait for the new code.
                Some(id) if self.is_calm && purpose == SetPurpose::Actors && self.member(id).version == OLD_CODE => {
                    self.change_membership(id, ShardAction::Drain)
                }
                Some(id) if self.by_chance(15) => self.upset(id),
                Some(_) => {}
            }
        }
    }

    /// Ends the work of a member abruptly: an application leaves, a singleton stops itself, and an operator ends the
    /// session of a host of the bank.
    pub(super) fn upset(&mut self, id: MemberId) {
        let Member { at, purpose, session, .. } = *self.member(id);
        match purpose {
            SetPurpose::Application => {
                self.change_membership(id, ShardAction::Leave);
                self.end_member(id);
            }
            SetPurpose::Singleton => {
                self.change_membership(id, ShardAction::Drain);
                if let Some(&fence) = self.member(id).working.keys().next() {
                    self.on_stopped(id, fence);
                }
            }
            SetPurpose::Actors => self.write_unheeded(at, Operation::EndSession { session, cause: ClientEnd::Killed }),
        }
    }

    pub(super) fn join(&mut self, at: usize, purpose: SetPurpose, stop_takes: u64, version: u32) {
        let (id, host) = (MemberId(self.history.number()), &self.hosts[at]);
        let about = About {
            label: format!("{} {}", set_of(purpose).name, id.0),
            host: host.is_node.then_some(tenure_state::Host { node: host.id, incarnation: Incarnation(host.run) }),
            fast_release: host.is_node && purpose == SetPurpose::Actors,
        };
        let ttl = Duration::from_secs(if self.by_chance(300) { 2 } else { 6 });
        let (session, working, stage) = (SessionId(0), BTreeMap::new(), Stage::Opening);
        let (busy_until, running) = (0, BTreeSet::new());
        let member = Member {
            at,
            purpose,
            session,
            working,
            stop_takes,
            busy_until,
            version,
            running,
            is_cordoned: false,
            stage,
        };
        self.hosting.members.insert(id, member);
        self.request(at, Purpose::Member(id), CallWork::Keep(OpenSession { ttl, about }));
    }

    pub(super) fn change_membership(&mut self, id: MemberId, action: ShardAction) {
        self.member(id).is_cordoned |= action == ShardAction::Cordon;
        let Member { at, purpose, session, .. } = *self.member(id);
        let operation = ShardOperation { set: set_of(purpose), session, action };
        self.request(at, Purpose::Member(id), CallWork::Write(Operation::Shards(operation)));
    }

    /// Drops a member with all its work, and then closes its session.
    pub(super) fn end_member(&mut self, id: MemberId) {
        if let Some(Member { at, session, stage, .. }) = self.hosting.members.remove(&id)
            && !matches!(stage, Stage::Opening)
        {
            self.write_unheeded(at, Operation::EndSession { session, cause: ClientEnd::Closed });
        }
    }

    /// Drops the member whose client has lost this session. Only a host of the bank closes it, too.
    pub fn lose_member(&mut self, session: SessionId) {
        match self.hosting.members.iter().find(|(_, member)| member.session == session) {
            Some((&id, Member { purpose: SetPurpose::Actors, .. })) => self.end_member(id),
            Some((&id, _)) => drop(self.hosting.members.remove(&id)),
            None => {}
        }
    }

    pub(super) fn on_answer(&mut self, id: MemberId, answer: Answer) {
        let member = self.member(id);
        let Member { purpose, version, .. } = *member;
        match (&member.stage, answer) {
            (Stage::Opening, Answer::Registered(session)) => {
                (member.session, member.stage) = (session, Stage::Joining);
                let count = purpose.count().unwrap_or(SHARDS);
                self.change_membership(id, ShardAction::Join { count, value: "".into(), version });
            }
            (Stage::Joining, Answer::Ok) if purpose == SetPurpose::Application => {
                member.stage = Stage::Holder(Grants::default());
                self.on_holding(id, &Holding::default());
            }
            (Stage::Joining, Answer::Ok) => {
                member.stage = Stage::Host(Box::new(ActorHost::new(set_of(purpose), member.session, version)));
                self.drive(id, []);
            }
            (_, Answer::Ok) => {}
            (_, Answer::Written(cordon)) => self.drive(id, [HostInput::Cordoned(cordon)]),
            (_, Answer::Shards(ShardAnswer::Holding(Some(holding)))) => self.on_holding(id, &holding),
            (_, mail @ Answer::Actors(_)) => {
                let mail = Option::try_from(mail).expect("a member asks only for mail");
                self.drive(id, [mail.map_or(HostInput::Left, HostInput::Mail)]);
            }
            // A repeated drain or release finds that the host has left.
            (Stage::Host(_), Answer::Refused(tenure_state::Refused::NotFound)) => {}
            _ => self.end_member(id),
        }
    }

    pub(super) fn on_verdicts(&mut self, id: MemberId, number: u64, answer: Answer) {
        self.drive(id, [HostInput::ReportVerdicts(number, answer.try_into().expect("reports are judged"))]);
    }

    fn on_holding(&mut self, id: MemberId, holding: &Holding) {
        let Member { at, purpose, session, stage: Stage::Holder(ref mut grants), .. } = *self.member(id) else {
            return;
        };
        let events = grants.update(holding);
        let query = ShardQuery::Holding { set: set_of(purpose), session, known: grants.revision() };
        self.request(at, Purpose::Member(id), CallWork::Read(Query::Shards(query), Consistency::Linearizable));
        for event in events {
            match event {
                GrantEvent::Granted(grant) => self.begin_shard(id, grant.shard, grant.fence),
                GrantEvent::Revoked(grant) => self.stop_shard(id, grant.fence),
                GrantEvent::Ended(grant) => drop(self.member(id).working.remove(&grant.fence)),
            }
        }
    }

    /// Passes inputs to a host, and carries out its orders.
    pub(super) fn drive(&mut self, id: MemberId, inputs: impl IntoIterator<Item = HostInput>) {
        let Member { at, purpose, stage: Stage::Host(ref mut host), .. } = *self.member(id) else { return };
        inputs.into_iter().for_each(|input| host.step(input));
        if host.has_ended() {
            return self.end_member(id);
        }
        for order in host.take_orders() {
            match order {
                HostOrder::Fetch(fetch) => {
                    let query = Query::Actors(ActorQuery::Mail(fetch));
                    self.request(at, Purpose::Member(id), CallWork::Read(query, Consistency::Linearizable));
                }
                HostOrder::Start(fence) => self.start_singleton(id, fence),
                HostOrder::Run(batch) if purpose == SetPurpose::Singleton => self.pass_to_singleton(id, &batch),
                HostOrder::Run(batch) => self.run_account(id, batch),
                HostOrder::Report(number, operation) => self.send_reports(at, Purpose::Report(id, number), operation),
                HostOrder::Stop(fence) => self.stop_shard(id, fence),
                HostOrder::Release(operation) => self.change_membership(id, operation.action),
            }
        }
    }

    fn send_reports(&mut self, at: usize, purpose: Purpose, operation: ActorOperation) {
        self.hosting.last_report = Some(operation.clone());
        let work = CallWork::Write(Operation::Actors(operation));
        if self.by_chance(100) {
            let wait = self.dice.pick(&[1, 20, 300, 3_000]) * MS;
            self.after(wait, at, ToHosting::Request(Purpose::Unheeded, Box::new(work.clone())));
        }
        self.request(at, purpose, work);
    }

    pub(super) fn member_at(&self, at: usize, purpose: SetPurpose) -> Option<MemberId> {
        self.hosting.members.iter().find(|(_, member)| (member.at, member.purpose) == (at, purpose)).map(|(id, _)| *id)
    }

    pub(super) fn member(&mut self, id: MemberId) -> &mut Member {
        self.hosting.members.get_mut(&id).expect("the member has not ended")
    }
}

/// The number of the application's shards. It is prime, so that some shares are larger than others.
const SHARDS: u32 = 7;
