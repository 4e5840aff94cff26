//! Tests of the renewals and the repeated writes that a leader gets while its disk hangs.

use std::assert_matches;

use tenure_protocol::master::WorkerRenewal;
use tenure_protocol::message::Body;
use tenure_protocol::types::ClusterTime;

use super::fleet::{CLIENT, Fleet};
use super::*;

/// A cluster of one node whose disk has stopped.
struct Stalled {
    alone: Alone,
    /// The last batch that waits for the disk.
    waiting: Option<u64>,
}

impl Stalled {
    fn step(&mut self, input: Input) -> Effects {
        let mut effects = Effects::new();
        self.alone.replica.step(self.alone.now, input, &mut effects);
        self.waiting = effects.persist.last().map(|batch| batch.seq).or(self.waiting);
        effects
    }

    fn propose(&mut self, command: Command) {
        self.step(Input::Propose { epoch: self.alone.replica.consensus().epoch(), commands: vec![command] });
    }

    /// Lets time pass, and then proposes the expiry of all sessions that are due, as the master does.
    fn expire_after(&mut self, seconds: u64) {
        self.alone.now = self.alone.now + Duration::from_secs(seconds);
        self.propose(Command::Expire { before: self.time() });
    }

    fn time(&self) -> ClusterTime {
        self.alone.replica.consensus().cluster_time(self.alone.now)
    }

    fn renew(&mut self, session: SessionId) -> Result<Answer, Denied> {
        let (origin, sessions) = (Origin { node: NodeId(9), number: 2, turn: 0 }, vec![session]);
        let request = Request { origin, forwarded: false, body: RequestBody::Renew { sessions, heard: None } };
        match self.step(Input::Request { from: NodeId(9), request }).send.pop().map(|outgoing| outgoing.body) {
            Some(Body::Response(response)) => response.result,
            other => panic!("the response does not wait for the disk: {other:?}"),
        }
    }

    /// Lets the disk write everything. Returns true if the session exists then.
    fn recovers_with(&mut self, session: SessionId) -> bool {
        self.alone.step(Input::Persisted { seq: self.waiting.take().expect("an entry waits") });
        self.alone.replica.state().has_session(session)
    }
}

/// Returns a stalled node with a client session of ten minutes.
fn with_session() -> (Stalled, SessionId) {
    let mut alone = Alone::new();
    let session = alone.open_session();
    (Stalled { alone, waiting: None }, session)
}

/// Returns a try of a client's write, whose request number is also its sequence number.
fn write(session: SessionId, number: u64, turn: u32, operation: Operation) -> Input {
    let body = RequestBody::Write { session, seq: Seq(number), first_incomplete: Seq(1), operation };
    let request = Request { origin: Origin { node: CLIENT, number, turn }, forwarded: false, body };
    Input::Request { from: CLIENT, request }
}

#[test]
fn a_confirmed_renewal_precedes_every_later_expiry() {
    let (mut node, session) = with_session();
    for _ in 0..3 {
        node.expire_after(500);
        assert_eq!(node.renew(session), Ok(Answer::Renewed { ended: vec![] }));
    }
    node.expire_after(599);
    assert!(node.recovers_with(session));
}

#[test]
fn a_session_whose_expiry_is_proposed_is_neither_renewed_nor_reported_as_ended() {
    let (mut node, session) = with_session();
    node.expire_after(601);
    assert_eq!(node.renew(session), Err(Denied::Busy));
    assert!(!node.recovers_with(session));
    assert_eq!(node.renew(session), Ok(Answer::Renewed { ended: vec![session] }));
}

#[test]
fn a_worker_is_promised_only_the_time_to_live_that_an_earlier_entry_leaves() {
    let (mut node, _) = with_session();
    let (worker, epoch, ttl) = (NodeId(1), node.alone.replica.consensus().epoch(), Duration::from_secs(3));
    node.alone.open_node(worker, 1);
    let session = node.alone.replica.state().master_view(epoch).nodes[0].session;
    let shorten = MasterCommand::OpenNode { node: worker, incarnation: Incarnation(1), offer: Box::default(), ttl };
    node.propose(Command::Master(shorten));
    let renewal = WorkerRenewal { worker, session, sent: node.alone.now };
    let leases = vec![(renewal, Some(master::Lease { ttl, deadline: node.time() + ttl }))];
    let effects = node.step(Input::Renew { epoch, renewals: vec![renewal] });
    assert_eq!(effects.local, [LocalInput::Master(master::Input::Renewed { epoch, leases })]);
}

#[test]
fn r11_a_large_write_that_is_repeated_enters_the_log_once() {
    let (mut node, session) = with_session();
    let before = node.alone.replica.consensus().last().index;
    for turn in 1..=3 {
        let operation = Operation::Put(Put::new("large", vec![7; 500_000]));
        assert!(node.step(write(session, 2, turn, operation)).send.is_empty());
    }
    assert_eq!(node.alone.replica.consensus().last().index, before.next());
    let responses = node.alone.step(Input::Persisted { seq: node.waiting.expect("an entry waits") });
    assert_matches!(&responses[..], [Response { origin: Origin { turn: 3, .. }, result: Ok(Answer::Written(_)), .. }]);
}

#[test]
fn a_leader_that_hands_over_answers_a_large_write_behind_an_unrecorded_renewal() {
    let (mut fleet, [leader, successor, _]) = Fleet::new();
    let session = fleet.client;
    let put = |number, len| write(session, number, 1, Operation::Put(Put::new("key", vec![7; len])));
    let renew = RequestBody::Renew { sessions: vec![session], heard: None };
    let renew = Request { origin: Origin { node: CLIENT, number: 11, turn: 1 }, forwarded: false, body: renew };
    // The first write is on no disk yet, so the renewal waits for the next entry. The large write does not fit beside
    // the renewal, and the transfer makes consensus refuse every entry.
    let mut effects = Effects::new();
    for input in [
        put(10, 1),
        Input::Request { from: CLIENT, request: renew },
        Input::Transfer { to: Some(NodeId(successor)) },
        put(12, 500_000),
    ] {
        fleet.nodes.get_mut(&leader).unwrap().step(fleet.now, input, &mut effects);
    }
    for batch in &effects.persist {
        fleet.disks.get_mut(&leader).unwrap().apply(batch);
        fleet.step(leader, Input::Persisted { seq: batch.seq });
    }
    fleet.step(leader, Input::Surrendered { epoch: fleet.nodes[&leader].consensus().epoch() });
    fleet.pass(5_000);
    assert!(fleet.responses.iter().any(|response| response.origin.number == 12), "{:?}", fleet.responses);
}

#[test]
fn a_write_that_does_not_fit_beside_the_renewals_follows_them_immediately() {
    let (mut node, session) = with_session();
    let sessions = Vec::from_iter((0..500).map(|_| node.alone.open_session()));
    node.step(write(session, 2, 1, Operation::Put(Put::new("small", "1"))));
    node.propose(Command::Renew { sessions });
    // This is slightly less than the size at which an entry does not wait for the disk.
    node.step(write(session, 3, 1, Operation::Put(Put::new("large", vec![7; 191 * 1024]))));
    let before = node.alone.replica.consensus().last().index;

    let seq = node.waiting.take().expect("an entry waits");
    node.step(Input::Persisted { seq });
    assert_eq!(node.alone.replica.consensus().last().index, before.next().next());
}

#[test]
fn v5_a_repeated_write_that_is_too_large_keeps_the_reason_for_its_refusal() {
    let (mut node, session) = with_session();
    for turn in 1..=2 {
        let operation = Operation::Put(Put::new("huge", vec![7; 2 * tenure_protocol::wire::MAX_COMMAND]));
        assert!(node.step(write(session, 2, turn, operation)).send.is_empty());
    }
    let responses = node.alone.step(Input::Persisted { seq: node.waiting.expect("an entry waits") });
    let results = Vec::from_iter(responses.into_iter().map(|response| response.result));
    assert_matches!(results[..], [Ok(Answer::Refused(Refused::TooLarge { .. }))]);
}
