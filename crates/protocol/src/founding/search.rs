//! An exhaustive search through all orders of events in small clusters that are being created. It checks the claims of
//! `founding`.
//!
//! This is a test, run by the model checker stateright. In the identifiers, a `world` is one state of the search, and a
//! `wire` is one message in the network.
//!
//! The search runs the real state machine of each node, `Founding`, and reads its fields. The bootstrap resembles
//! Paxos:
//!
//! 1. The *founder*, the node that tries to create the cluster, sends `Found` with a *ballot*: the number of this
//!    attempt (`round`) and its own id. Its field `bid` holds the attempt while it collects the answers.
//! 2. A node that has no cluster answers `Clean`, and thereby promises to accept no lower ballot (`promised`). If it
//!    has promised a higher ballot, it answers `Promised`, and the founder is *outbid*. If it has a cluster, it answers
//!    `Member`.
//! 3. The founder sends its `proposal` for the genesis, the initial state of the cluster, in the message `Genesis`. A
//!    node that accepts it stores it in `genesis` and answers `GenesisReply`, and the founder lists that node in
//!    `confirmed`. The founder accepts its own proposal last, when that makes a majority.
//!
//! There are three addresses, and a founder tries at most twice. At any time, a new node without any data may replace
//! the node at one of the addresses. The old node continues with what it knows. The search checks two properties of
//! every state that can be reached:
//!
//! * No two geneses are each held by a majority of their voters.
//! * If nothing goes wrong from there on, a cluster is created. No node at an address is left outside of it with a
//!   genesis that failed.
//!
//! A message stays in the network. If it is never delivered, it was lost. If it is delivered twice, it was repeated.
//! Three reductions make the search finite:
//!
//! * A message is removed when it can have no effect any more, whatever else happens ([`SearchState::is_spent`]).
//! * A node that has a genesis to pass on sends it immediately. The message may still arrive at any time, or never.
//! * The second and the third address differ only in their names. Of two states that differ only in these names, one is
//!   searched.
//!
//! The search leaves out `Established`. Only a leader sends it, and a majority has elected that leader, so it cannot
//! create a second cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::tests::{RETRY, config, sent};
use super::*;
use crate::coverage::{is_long, skipped};
use crate::dice::Dice;
use crate::types::Incarnation;

/// The limits of a search.
#[derive(Clone, Debug)]
struct SearchBounds {
    /// The number of nodes that are replaced at their address.
    replacements: u8,
    /// The number of attempts of a founder.
    rounds: u64,
    /// True if the second property, that a cluster is created, is checked too. The bootstrap guarantees it only if
    /// fewer than a majority of the nodes are replaced.
    checks_progress: bool,
    /// The deliberate bug that is switched on.
    bug: Option<Bug>,
}

/// A state of the search: the nodes at the addresses, the replaced nodes, and the messages in the network.
#[derive(Clone, Debug)]
struct SearchState {
    /// The nodes at the addresses, in order, and then the replaced nodes.
    nodes: Vec<Founding>,
    /// The messages in the network, by their encoding.
    wires: BTreeMap<Vec<u8>, Arc<MessageInNetwork>>,
    replacements_left: u8,
}

/// A message in the network.
#[derive(Clone, Debug, PartialEq)]
struct MessageInNetwork {
    from: NodeId,
    to: NodeId,
    message: Message,
}

/// A possible next event.
#[derive(Clone, Debug, PartialEq)]
enum SearchAction {
    /// This founder begins an attempt with a new ballot.
    Bids(NodeId),
    /// This message is delivered. It stays in the network, so it can be delivered again.
    Arrives(Arc<MessageInNetwork>),
    /// A node without data takes over the address of this node.
    IsReplaced(NodeId),
}

impl Model for SearchBounds {
    type State = SearchState;
    type Action = SearchAction;

    fn init_states(&self) -> Vec<SearchState> {
        vec![SearchState::new(self)]
    }

    fn actions(&self, world: &SearchState, actions: &mut Vec<SearchAction>) {
        world.actions(self, actions);
    }

    fn next_state(&self, last: &SearchState, action: SearchAction) -> Option<SearchState> {
        self.enable_bug();
        let mut world = last.clone();
        world.take(&action);
        world.remove_spent_messages();
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no two clusters", |_, world: &SearchState| !world.is_split()),
            Property::always("a cluster begins and nobody is left out", |bounds: &Self, world: &SearchState| {
                bounds.enable_bug();
                !bounds.checks_progress || world.creates_one_cluster()
            }),
        ]
    }
}

impl SearchBounds {
    fn new(replacements: u8) -> Self {
        Self { replacements, rounds: 2, checks_progress: true, bug: None }
    }

    /// Switches the deliberate bug on for this thread, because the checker uses several threads.
    fn enable_bug(&self) {
        mutants::set(self.bug);
    }

    /// Searches all states, or stops at the first one that violates a property. Returns a summary or the violation as a
    /// string.
    fn explore(&self) -> Result<String, String> {
        let checker = self.clone().checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let seen = format!("{} worlds, {} events", checker.unique_state_count(), checker.max_depth());
        let shortest = checker.discoveries().into_iter().min_by_key(|(_, path)| path.clone().into_actions().len());
        let Some((property, path)) = shortest else {
            assert!(checker.is_done(), "the search is not closed: {seen}");
            return Ok(format!("{self:?}: all {seen}"));
        };
        let steps: Vec<String> = path.into_actions().iter().map(|action| format!("  {action:?}")).collect();
        Err(format!("{self:?}: not so: {property}\n{}\n{seen}", steps.join("\n")))
    }
}

impl SearchState {
    fn new(bounds: &SearchBounds) -> Self {
        let nodes = (1..=ADDRESSES as u64).map(fresh).collect();
        let mut world = Self { nodes, wires: BTreeMap::new(), replacements_left: bounds.replacements };
        world.resolve();
        world
    }

    /// Tells the nodes at the addresses which nodes are at the other addresses.
    fn resolve(&mut self) {
        let living = &mut self.nodes[..ADDRESSES];
        let ids: Vec<NodeId> = living.iter().map(|node| node.config.node).collect();
        for node in living {
            ids.iter().enumerate().for_each(|(place, &id)| node.resolved(Nanos(0), place, id));
        }
    }

    /// Adds all events that can happen next.
    fn actions(&self, bounds: &SearchBounds, actions: &mut Vec<SearchAction>) {
        let may_bid = |node: &&Founding| {
            let is_free = node.is_founder() && node.bid.is_none() && node.proposal.is_none();
            is_free && node.promised.round < bounds.rounds
        };
        actions.extend(self.nodes.iter().filter(may_bid).map(|node| SearchAction::Bids(node.config.node)));
        actions.extend(self.wires.values().cloned().map(SearchAction::Arrives));
        let living = self.nodes[..ADDRESSES].iter().filter(|_| self.replacements_left > 0);
        actions.extend(living.map(|node| SearchAction::IsReplaced(node.config.node)));
    }

    /// Applies one event to this state. A founder bids when its timer fires (`tick`). Here and below, the argument
    /// `false` says that the node is not an elected leader.
    fn take(&mut self, action: &SearchAction) {
        match action {
            SearchAction::Bids(node) => self.run(*node, |node, effects| node.tick(Nanos(0), false, effects)),
            SearchAction::Arrives(wire) => {
                let MessageInNetwork { from, to, message } = &**wire;
                self.run(*to, |node, effects| node.message(Nanos(0), *from, message.clone(), effects));
            }
            SearchAction::IsReplaced(node) => {
                self.replacements_left -= 1;
                let place = self.place(*node);
                let before = std::mem::replace(&mut self.nodes[place], fresh(node.0 + ID_STEP));
                self.nodes.push(before);
                self.resolve();
            }
        }
    }

    /// Runs one step of a node. The node then sends the genesis that it has to pass on.
    fn run(&mut self, node: NodeId, step: impl FnOnce(&mut Founding, &mut Vec<Effect>)) {
        let place = self.place(node);
        let machine = &mut self.nodes[place];
        let mut effects = Vec::new();
        step(machine, &mut effects);
        machine.spread_genesis(Nanos(0), false, &mut effects);
        // Time stands still in the search. With this deadline, the node's timer may fire at any later event.
        machine.deadline = Nanos(0);
        for (to, message) in sent(&effects) {
            let wire = MessageInNetwork { from: node, to, message };
            self.wires.insert(AddressNames::PLAIN.wire(&wire), Arc::new(wire));
        }
    }

    fn remove_spent_messages(&mut self) {
        let mut wires = std::mem::take(&mut self.wires);
        wires.retain(|_, wire| !self.is_spent(wire));
        self.wires = wires;
    }

    /// Returns true if a message has no effect when it arrives, now or later. That can be decided because promises only
    /// grow, an accepted genesis stays, and no two attempts have the same ballot.
    fn is_spent(&self, wire: &MessageInNetwork) -> bool {
        let (sender, receiver) = (self.node(wire.from), self.node(wire.to));
        let awaits_promises = |node: &Founding, ballot| node.bid.as_ref().is_some_and(|bid| bid.ballot == ballot);
        // A founder that has not accepted a genesis counts the nodes that have.
        let counts_acceptances = |founder: &Founding| founder.is_founder() && founder.genesis.is_none();
        // True if the news of a higher ballot can still affect this founder.
        let may_be_outbid = |node: &Founding, ballot| {
            let mut geneses = node.genesis.iter().chain(&node.proposal);
            counts_acceptances(node) || (node.is_founder() && geneses.any(|genesis| genesis.ballot == ballot))
        };

        // A request is spent only if it cannot change its receiver, and if the reply cannot change its sender either.
        match &wire.message {
            // A request for a promise matters if the receiver would promise more than it has, if the sender still
            // collects promises for this ballot, or if a refusal could tell the sender that it is outbid.
            Message::Found { ballot, .. } => {
                let has_no_genesis = receiver.genesis.is_none();
                let raises_promise = has_no_genesis && *ballot > receiver.promised;
                !(raises_promise
                    || awaits_promises(sender, *ballot)
                    || (has_no_genesis && may_be_outbid(sender, *ballot)))
            }
            // An answer matters while the founder collects promises for its ballot, unless it has counted this one
            // already. A refusal may also matter later.
            Message::FoundReply { ballot, answer } => match answer {
                FoundAnswer::Clean(node) => {
                    !receiver.bid.as_ref().is_some_and(|bid| bid.ballot == *ballot && !bid.clean.contains(node))
                }
                FoundAnswer::Promised(_) => !awaits_promises(receiver, *ballot) && !may_be_outbid(receiver, *ballot),
                FoundAnswer::Member { .. } | FoundAnswer::Mismatch { .. } => !awaits_promises(receiver, *ballot),
            },
            // A receiver that has a genesis only repeats its confirmation. Any other receiver accepts this genesis, or
            // refuses it and may thereby tell the sender that it is outbid.
            Message::Genesis(genesis) => match &receiver.genesis {
                Some(_) => !counts_acceptances(sender),
                None => {
                    let would_accept =
                        genesis.voters.contains(&receiver.config.node) && genesis.ballot >= receiver.promised;
                    !would_accept && !may_be_outbid(sender, genesis.ballot)
                }
            },
            Message::GenesisReply { .. } => !counts_acceptances(receiver),
            Message::Established(_) | Message::Leads { .. } | Message::Removed => unreachable!("nobody leads here"),
        }
    }

    /// Returns true if there are two clusters that each have a majority of their voters.
    fn is_split(&self) -> bool {
        let geneses = self.nodes.iter().filter_map(|node| node.genesis.as_ref());
        let chosen = geneses.filter(|genesis| self.has_majority(genesis)).map(|genesis| genesis.cluster);
        chosen.collect::<BTreeSet<_>>().len() > 1
    }

    fn has_majority(&self, genesis: &Genesis) -> bool {
        let holders = genesis.voters.iter().filter(|node| {
            let mut nodes = self.nodes.iter().filter(|other| other.config.node == **node);
            nodes.any(|node| cluster(node) == Some(genesis.cluster))
        });
        holders.count() * 2 > genesis.voters.len()
    }

    /// Checks the second property: continues without faults, without the replaced nodes and without the messages in the
    /// network. Returns true if a cluster is created and no node is in another one.
    fn creates_one_cluster(&self) -> bool {
        let mut nodes = self.nodes[..ADDRESSES].to_vec();
        let mut now = Nanos(0);
        for _ in 0..FAULT_FREE_ROUNDS {
            // In each round, the timers of all nodes fire, and then all resulting messages are delivered.
            now = now + RETRY * 4;
            let mut in_flight = Vec::new();
            for node in &mut nodes {
                let mut effects = Vec::new();
                node.tick(now, false, &mut effects);
                in_flight.extend(sent(&effects).into_iter().map(|(to, message)| (node.config.node, to, message)));
            }
            while let Some((from, to, message)) = in_flight.pop() {
                let place = |id| nodes.iter().position(|node| node.config.node == id);
                let (Some(sender), Some(receiver)) = (place(from), place(to)) else { continue };
                // A node refuses links to nodes of another cluster.
                let clusters = [sender, receiver].map(|place| cluster(&nodes[place]));
                if matches!(clusters, [Some(one), Some(other)] if one != other) {
                    continue;
                }
                let mut effects = Vec::new();
                nodes[receiver].message(now, from, message, &mut effects);
                in_flight.extend(sent(&effects).into_iter().map(|(next, message)| (to, next, message)));
            }
        }
        let final_state = Self { nodes, wires: BTreeMap::new(), replacements_left: 0 };
        let mut geneses = final_state.nodes.iter().filter_map(|node| node.genesis.as_ref());
        let begun = geneses.find(|genesis| final_state.has_majority(genesis)).map(|genesis| genesis.cluster);
        begun.is_some() && final_state.nodes.iter().filter_map(cluster).all(|cluster| Some(cluster) == begun)
    }

    /// Returns the index of a node in `nodes`.
    fn place(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|other| other.config.node == node).expect("nobody vanishes")
    }

    fn node(&self, node: NodeId) -> &Founding {
        &self.nodes[self.place(node)]
    }

    /// Encodes everything in this state that may have an effect later.
    fn encoded(&self, names: &AddressNames) -> Vec<u8> {
        let mut nodes: Vec<Vec<u8>> = self.nodes.iter().map(|node| names.machine(node)).collect();
        nodes.sort_unstable();
        let mut wires: Vec<Vec<u8>> = self.wires.values().map(|wire| names.wire(wire)).collect();
        wires.sort_unstable();
        let mut all = vec![self.replacements_left];
        for part in nodes.into_iter().chain(wires) {
            all.push(u8::try_from(part.len()).expect("parts are short"));
            all.extend(part);
        }
        all
    }

    /// Returns the same bytes for two states that differ only in the names of the second and the third address.
    fn fingerprint(&self) -> Vec<u8> {
        self.encoded(&AddressNames::PLAIN).min(self.encoded(&AddressNames::EXCHANGED))
    }
}

impl Hash for SearchState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint().hash(hasher);
    }
}

impl PartialEq for SearchState {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint() == other.fingerprint()
    }
}

/// The number that stands for each address when a state is encoded as bytes. `EXCHANGED` swaps the second and the third
/// address. In the encodings, `0xff` ends a set or stands for no genesis.
struct AddressNames([u8; ADDRESSES]);

impl AddressNames {
    const PLAIN: Self = Self([0, 1, 2]);
    const EXCHANGED: Self = Self([0, 2, 1]);

    /// Encodes a node as its address (high four bits) and the number of earlier nodes at that address (low four).
    fn node(&self, node: NodeId) -> u8 {
        let (place, generation) = (node.0 % ID_STEP - 1, node.0 / ID_STEP);
        self.0[place as usize] << 4 | generation as u8
    }

    fn ballot(&self, ballot: Ballot) -> [u8; 2] {
        [ballot.round as u8, if ballot.round == 0 { 0 } else { self.node(ballot.node) }]
    }

    fn set<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<u8> {
        let mut names: Vec<u8> = nodes.into_iter().map(|node| self.node(*node)).collect();
        names.sort_unstable();
        names.push(0xff);
        names
    }

    fn genesis(&self, genesis: Option<&Genesis>) -> Vec<u8> {
        let Some(Genesis { cluster, ballot, voters, .. }) = genesis else { return vec![0xff] };
        // In this search, the last two bytes of a cluster's id are its founder and the round (see `fresh`).
        let [.., founder, round] = cluster.0.to_be_bytes();
        let names = [self.node(NodeId(founder.into())), round];
        [&names[..], &self.ballot(*ballot), &self.set(voters)].concat()
    }

    /// Encodes the state of a node, without the parts that cannot affect its future.
    fn machine(&self, node: &Founding) -> Vec<u8> {
        let own = [self.node(node.config.node)];
        let mut all = [&own[..], &self.ballot(node.promised), &self.genesis(node.genesis.as_ref())].concat();
        if node.is_founder() {
            all.push((node.is_outbid && node.genesis.is_some()).into());
            all.extend(self.genesis(node.proposal.as_ref()));
            // The nodes that have accepted a proposal matter until this node accepts it.
            let confirmed = node.confirmed.iter().filter(|_| node.proposal.is_some() && node.genesis.is_none());
            all.extend(self.set(confirmed));
            // `resolved` has the nodes that this founder has found at the addresses.
            all.extend(self.set(node.resolved.values()));
            if let Some(bid) = &node.bid {
                all.extend(self.ballot(bid.ballot));
                all.extend(self.set(&bid.clean));
            }
        }
        all
    }

    fn wire(&self, MessageInNetwork { from, to, message }: &MessageInNetwork) -> Vec<u8> {
        let (kind, rest) = match message {
            Message::Found { ballot, .. } => (0, self.ballot(*ballot).to_vec()),
            Message::FoundReply { ballot, answer } => match answer {
                FoundAnswer::Clean(_) => (1, self.ballot(*ballot).to_vec()),
                FoundAnswer::Promised(higher) => (2, [self.ballot(*ballot), self.ballot(*higher)].concat()),
                FoundAnswer::Member { genesis, .. } => {
                    (3, [&self.ballot(*ballot)[..], &self.genesis(Some(genesis))].concat())
                }
                FoundAnswer::Mismatch { .. } => unreachable!("all have one list"),
            },
            Message::Genesis(genesis) => (4, self.genesis(Some(genesis))),
            Message::GenesisReply { genesis } => (5, self.genesis(Some(genesis))),
            Message::Established(_) | Message::Leads { .. } | Message::Removed => unreachable!("nobody leads here"),
        };
        [&[self.node(*from), self.node(*to), kind][..], &rest].concat()
    }
}

/// Returns the cluster whose genesis the node has accepted.
fn cluster(node: &Founding) -> Option<ClusterId> {
    node.genesis.as_ref().map(|genesis| genesis.cluster)
}

/// Returns a node with this id and an empty disk.
fn fresh(node: u64) -> Founding {
    // The id of a cluster that this node creates is the node's id, followed by one byte that is left for the round.
    let config = Config { node: NodeId(node), cluster: ClusterId(u128::from(node) << 8), ..config(node, ADDRESSES) };
    Founding::new(config, &Durable::fresh(NodeId(node), Incarnation(1)), Nanos(0))
}

#[test]
fn one_replaced_node_makes_no_two_clusters_and_keeps_none_from_beginning() {
    println!("{}", SearchBounds::new(1).explore().unwrap_or_else(|why| panic!("{why}")));
}

#[test]
fn two_replaced_nodes_may_make_two_clusters_as_documented() {
    if !is_long() {
        return skipped("the search with two replaced nodes runs only with TENURE_LONG=1");
    }
    let found = SearchBounds { checks_progress: false, ..SearchBounds::new(2) }.explore();
    println!("{}", found.expect_err("the bound of the claim is sharp"));
}

/// Walks through random states without removing messages, and checks that the messages which the search would remove
/// have no effect.
#[test]
fn what_the_search_forgets_does_nothing_now_or_later() {
    let bounds = SearchBounds { rounds: 3, ..SearchBounds::new(1) };
    let mut random = Dice(1);
    let mut pick = |count: usize| random.below(count as u64) as usize;
    let mut compared = 0;
    for _ in 0..WALKS {
        let (mut world, mut spent) = (SearchState::new(&bounds), BTreeSet::new());
        for _ in 0..STEPS {
            for (encoded, wire) in &world.wires {
                let is_spent = world.is_spent(wire);
                assert!(is_spent || !spent.contains(encoded), "it means something again: {wire:?} in {world:?}");
                if is_spent {
                    spent.insert(encoded.clone());
                }
            }
            let fingerprint = |world: &SearchState| {
                let mut world = world.clone();
                world.remove_spent_messages();
                world.fingerprint()
            };
            if let Some(encoded) = spent.iter().nth(pick(spent.len().max(1))) {
                let mut after = world.clone();
                after.take(&SearchAction::Arrives(Arc::clone(&world.wires[encoded])));
                assert_eq!(fingerprint(&after), fingerprint(&world), "{:?} changes {world:?}", world.wires[encoded]);
                compared += 1;
            }
            let mut actions = Vec::new();
            world.actions(&bounds, &mut actions);
            actions.retain(|action| !matches!(action, SearchAction::Arrives(wire) if world.is_spent(wire)));
            if actions.is_empty() {
                break;
            }
            let action = actions[pick(actions.len())].clone();
            world.take(&action);
        }
    }
    assert!(compared > WALKS, "{compared} messages were compared");
}

#[test]
fn every_deliberate_bug_of_the_founding_is_found_by_the_search() {
    let makes_two = [Bug::FoundsOnMajority, Bug::AcceptsBelowPromise, Bug::FoundsBesideMember];
    let makes_none = [Bug::AcceptsAlone, Bug::StaysOutbid];
    for bug in makes_two.into_iter().chain(makes_none) {
        let checks_progress = makes_none.contains(&bug);
        let found = SearchBounds { bug: Some(bug), checks_progress, ..SearchBounds::new(1) }.explore();
        println!("{}", found.expect_err("the search finds it"));
    }
}

const ADDRESSES: usize = 3;

/// The difference between the identities of successive nodes at one address.
const ID_STEP: u64 = 16;

/// The number of rounds of a fault-free run. It is more than the creation of a cluster takes.
const FAULT_FREE_ROUNDS: usize = 12;

/// The number of random walks.
const WALKS: usize = 2_000;

/// The largest number of steps in a random walk. It is more than the number of different events in any of these states.
const STEPS: usize = 60;
