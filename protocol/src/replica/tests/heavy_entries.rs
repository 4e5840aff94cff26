//! Tests of entries that a job applies.

use super::*;
use crate::state::{Begun, ClientEnd, Renewals};
use crate::types::ClusterTime;

fn write(session: SessionId, seq: u64, operation: Operation) -> RequestBody {
    RequestBody::Write { session, seq: Seq(seq), first_incomplete: Seq(1), operation }
}

/// Returns a node with a session that owns more keys than one step may remove.
fn with_owner() -> (Alone, SessionId) {
    let mut alone = Alone::new();
    alone.replica.use_jobs_above(100);
    let owner = alone.open_session();
    for seq in 1..=100 {
        let put = Put { owner: Some(owner), ..Put::new(format!("k/{seq}"), "v") };
        let answer = alone.ask(2, write(owner, seq, Operation::Put(put)));
        assert!(matches!(answer, Some(Answer::Written(_))), "an ordinary entry needs no job: {answer:?}");
    }
    (alone, owner)
}

#[test]
fn the_end_of_a_large_session_shows_at_once_and_as_without_a_job() {
    let (mut alone, owner) = with_owner();
    let operator = alone.open_session();
    let before = alone.replica.state.clone();
    let read = |query| RequestBody::Read { query, consistency: Consistency::Linearizable };
    assert_eq!(alone.ask(3, read(Query::Watch(Watch { prefix: "k/7".into(), after: before.revision() }))), None);
    let mut direct = Alone { replica: alone.replica.clone(), now: alone.now };
    direct.replica.use_jobs_above(usize::MAX);

    let end = write(operator, 1, Operation::EndSession { session: owner, cause: ClientEnd::Killed });
    let mut expected = Vec::new();
    for (number, body) in [(4, end), (5, read(Query::Get("k/1".into())))] {
        let request = Request { origin: Origin { node: NodeId(9), number, turn: 0 }, forwarded: false, body };
        let input = Input::Request { from: NodeId(9), request };
        expected.extend(direct.step(input.clone()));
        assert!(alone.step(input).is_empty());
    }
    assert_eq!(expected.len(), 3, "the write, the watch and the read");
    assert_eq!(alone.replica.state, before);
    assert!(alone.replica.next_deadline() > alone.now, "the replica does not poll");

    let applied = alone.replica.take_job().and_then(Job::run).expect("the entry is heavy");
    assert_eq!(alone.step(Input::Applied(applied)), expected);
    assert_eq!(alone.replica.state, direct.replica.state);
    assert_eq!(alone.replica.change_history, direct.replica.change_history);
    assert_eq!(alone.replica.event_history, direct.replica.event_history);
}

#[test]
fn an_expiry_costs_as_much_as_its_sessions_own() {
    let (alone, _) = with_owner();
    let cost = |before| alone.replica.state.cost(&Command::Expire { before });
    assert_eq!(cost(ClusterTime::NEVER) - cost(ClusterTime(0)), 101);
}

#[test]
fn no_renewal_is_confirmed_early_if_its_session_may_have_ended() {
    let mut alone = Alone::new();
    alone.open_node(NodeId(1), 1);
    let state = &alone.replica.state;
    let own = state.master_view(Epoch(1)).nodes.remove(0);
    let is_confirmed = |time, earlier: MasterCommand| {
        let mut renewals = Renewals::after(state);
        renewals.follow(time, &Command::Master(earlier));
        !renewals.follow(time, &Command::Renew { sessions: vec![own.session] }).is_empty()
    };
    let open = |run, ttl| MasterCommand::OpenNode {
        node: own.node,
        incarnation: Incarnation(run),
        offer: Box::default(),
        ttl,
    };
    assert!(is_confirmed(state.time(), open(1, own.ttl)), "only the offer changes");
    assert!(!is_confirmed(own.deadline, open(1, own.ttl)));
    assert!(!is_confirmed(state.time(), open(2, own.ttl)));
    assert!(!is_confirmed(state.time(), open(1, own.ttl / 2)));
    assert!(!is_confirmed(state.time(), MasterCommand::EndNode { session: own.session, begun: Begun::default() }));
}
