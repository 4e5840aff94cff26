//! The spreading of singletons over the nodes that offer them.
//!
//! A node calls `singleton_to_yield` with the current holders and queues of the singletons that it offers. Suppose that
//! node A runs three singletons and node B none. A then gives one up, and keeps the other two, because moving a second
//! one would only reverse the imbalance.
//!
//! The state gives a singleton to the member that has waited longest, so the first node of a cluster gets them all. A
//! node that runs too many gives one up, and joins its queue again at the end. This is only a preference: the state
//! still ensures that a singleton has one holder.

use tenure_state::{ShardMember, ShardSet};

/// Returns the index of the singleton that the node with this name should give up, if it should.
///
/// It should if another candidate for that singleton runs at least two fewer. Of such singletons, it chooses the one
/// that reaches such a candidate in the fewest moves. Nothing is given up while a singleton is moving.
#[must_use]
pub fn singleton_to_yield(node: &str, singletons: &[ShardSet]) -> Option<usize> {
    // A singleton is a set with one shard, number 0. The `value` of a member is the name of its node. A singleton
    // without a holder, or with a revoked grant, is moving, and the `?` then returns `None`.
    let holders: Vec<&ShardMember> = singletons
        .iter()
        .map(|set| set.holder(0).filter(|(_, grant)| !grant.is_revoked).map(|(holder, _)| holder))
        .collect::<Option<_>>()?;
    let load = |node: &str| holders.iter().filter(|holder| *holder.value == *node).count();

    // For each singleton of this node that is worth moving, find the first candidate that runs two fewer.
    let held_here = singletons.iter().zip(&holders).enumerate().filter(|(_, (_, holder))| *holder.value == *node);
    let choices = held_here.filter_map(|(index, (set, holder))| {
        // A candidate is another member that is not leaving, and has joined with the same version as the holder.
        let is_candidate = |member: &&ShardMember| {
            member.session != holder.session && !member.is_draining && member.version == holder.version
        };
        let loads = Vec::from_iter(set.members.iter().filter(is_candidate).map(|member| load(&member.value)));
        let position = loads.iter().position(|other| other + 2 <= load(node))?;
        // The candidates before that one get the singleton first, and pass it on. They may run as many as this node:
        // otherwise two busy nodes at the front of every queue would keep all singletons from an idle node behind them.
        (loads[0] <= load(node)).then_some((position, loads[position], index))
    });
    choices.min().map(|(_, _, index)| index)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::types::{ClusterTime, Seq, SessionId};
    use tenure_state::{Command, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, ShardQuery, State};

    #[test]
    fn singletons_spread_evenly_in_few_moves() {
        for (nodes, singletons) in (1..=5).flat_map(|nodes| (1..=9).map(move |singletons| (nodes, singletons))) {
            assert_spread_evenly(&vec![Vec::from_iter(0..nodes); singletons]);
        }
    }

    #[test]
    fn an_idle_node_at_the_end_of_every_queue_gets_its_share() {
        for (busy_nodes, singletons) in (2..=4).flat_map(|nodes| (1..=9).map(move |singletons| (nodes, singletons))) {
            // The busy nodes take turns at the front of the queues, and the idle node has joined last.
            let queue = |index| (0..busy_nodes).map(|node| (node + index) % busy_nodes).chain([busy_nodes]).collect();
            assert_spread_evenly(&Vec::from_iter((0..singletons).map(queue)));
        }
    }

    /// Lets the nodes give up singletons until none wants to, and checks the result. `queues` has the nodes of each
    /// singleton, in the order in which they join.
    fn assert_spread_evenly(queues: &[Vec<usize>]) {
        let (nodes, singletons) = (queues[0].len(), queues.len());
        let (mut state, mut seq) = (State::default(), Seq(0));
        let id = |index: usize| SetId::new(SetPurpose::Singleton, index.to_string());
        let mut change = |state: &mut State, index: usize, session: SessionId, is_joining: bool| {
            let join = ShardAction::Join { count: 1, value: session.to_string().into(), version: 0 };
            let action = if is_joining { join } else { ShardAction::Leave };
            let operation = Operation::Shards(ShardOperation { set: id(index), session, action });
            seq = seq.next();
            let command = Command::Client { session, seq, first_incomplete: seq, operation };
            state.apply(ClusterTime(0), &command, &mut Vec::new());
        };
        let sets = |state: &State| -> Vec<ShardSet> {
            let look = |index| state.query(&Query::Shards(ShardQuery::Set { set: id(index), known: None }));
            (0..singletons).map(|index| look(index).try_into().unwrap()).collect()
        };
        let register = Command::Register { ttl: Duration::from_mins(1) };
        let sessions: Vec<SessionId> = (0..nodes)
            .map(|_| match state.apply(ClusterTime(0), &register, &mut Vec::new()) {
                tenure_state::Answer::Registered(session) => session,
                other => panic!("no session: {other:?}"),
            })
            .collect();
        for (index, queue) in queues.iter().enumerate() {
            queue.iter().for_each(|&node| change(&mut state, index, sessions[node], true));
        }

        let mut moves = 0;
        while let Some((node, index)) =
            sessions.iter().find_map(|node| Some((*node, singleton_to_yield(&node.to_string(), &sets(&state))?)))
        {
            change(&mut state, index, node, false);
            change(&mut state, index, node, true);
            moves += 1;
            assert!(moves <= singletons * nodes, "the singletons never settle: {queues:?}");
        }
        let runs = |node: &SessionId| sets(&state).iter().filter(|it| it.holder(0).unwrap().0.session == *node).count();
        let (fewest, most) = (sessions.iter().map(runs).min(), sessions.iter().map(runs).max());
        assert_eq!((fewest, most), (Some(singletons / nodes), Some(singletons.div_ceil(nodes))), "{queues:?}");
    }
}
