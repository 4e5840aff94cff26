//! The spreading of singletons over the nodes that offer them.
//!
//! A node calls `singleton_to_yield` with the current holders and queues of the singletons that it offers. Suppose that
//! node A runs three singletons and node B none. A then gives one up, and keeps the other two, because moving a second
//! one would only reverse the imbalance.
//!
//! The state gives a singleton to the member that has waited longest, so the first node of a cluster gets them all. A
//! node that runs too many gives one up, and joins its queue again at the end. This is only a preference: the state
//! still ensures that a singleton has one holder.

use crate::state::{ShardMember, ShardSet};

/// Returns the index of the singleton that the node with this name should give up, if it should.
///
/// It should if another candidate for that singleton runs at least two fewer. Of such singletons, it chooses the one
/// whose next candidate runs the fewest. Nothing is given up while a singleton is moving.
#[must_use]
pub fn singleton_to_yield(node: &str, singletons: &[ShardSet]) -> Option<usize> {
    // A singleton is a set with one shard, number 0. The `value` of a member is the name of its node. A singleton
    // without a holder, or with a revoked grant, is moving, and the `?` then returns `None`.
    let holders: Vec<&ShardMember> = singletons
        .iter()
        .map(|set| set.holder(0).filter(|(_, grant)| !grant.is_revoked).map(|(holder, _)| holder))
        .collect::<Option<_>>()?;
    let load = |node: &str| holders.iter().filter(|holder| *holder.value == *node).count();

    // For each singleton of this node that is worth moving, find the load of the node that would get it.
    let held_here = singletons.iter().zip(&holders).enumerate().filter(|(_, (_, holder))| *holder.value == *node);
    let choices = held_here.filter_map(|(index, (set, holder))| {
        // A candidate is another member that is not leaving, and has joined with the same version as the holder.
        let is_candidate = |member: &&ShardMember| {
            member.session != holder.session && !member.is_draining && member.version == holder.version
        };
        let mut loads = set.members.iter().filter(is_candidate).map(|member| load(&member.value));
        // The first candidate in the queue would get the singleton. It must run fewer singletons than this node. The
        // candidate that runs two fewer may be further back, and can then get the singleton in a later move.
        let next_load = loads.clone().next()?;
        let is_worth_moving = next_load < load(node) && loads.any(|other| other + 2 <= load(node));
        is_worth_moving.then_some((next_load, index))
    });
    choices.min().map(|(_, index)| index)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::{Command, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, ShardQuery, State};
    use crate::types::{ClusterTime, Seq, SessionId};

    #[test]
    fn singletons_spread_evenly_in_few_moves() {
        for (nodes, singletons) in (1..=5).flat_map(|nodes| (1..=9).map(move |singletons| (nodes, singletons))) {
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
            let register = Command::Register { ttl: Duration::from_secs(60) };
            let sessions: Vec<SessionId> = (0..nodes)
                .map(|_| match state.apply(ClusterTime(0), &register, &mut Vec::new()) {
                    crate::state::Answer::Registered(session) => session,
                    other => panic!("no session: {other:?}"),
                })
                .collect();
            sessions.iter().for_each(|node| (0..singletons).for_each(|index| change(&mut state, index, *node, true)));

            let mut moves = 0;
            while let Some((node, index)) =
                sessions.iter().find_map(|node| Some((*node, singleton_to_yield(&node.to_string(), &sets(&state))?)))
            {
                change(&mut state, index, node, false);
                change(&mut state, index, node, true);
                moves += 1;
                assert!(moves <= singletons * nodes, "{singletons} singletons never settle on {nodes} nodes");
            }
            let runs =
                |node: &SessionId| sets(&state).iter().filter(|it| it.holder(0).unwrap().0.session == *node).count();
            let most = sessions.iter().map(runs).max();
            assert_eq!(most, Some(singletons.div_ceil(nodes)), "{singletons} singletons on {nodes} nodes");
        }
    }
}
