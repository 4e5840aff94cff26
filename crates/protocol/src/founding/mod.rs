//! Bootstrap, the creation of a cluster, which the identifiers call *founding*.
//!
//! Suppose that three empty nodes start with the same join list. They must agree on exactly one *genesis*, the
//! cluster's identity and its initial voters, even if a node crashes or is replaced meanwhile. Raft cannot decide that,
//! because it needs the voters first. So one node, the *founder*, runs a round like the one of Paxos. Its proposal has
//! a number, the *ballot*, which orders competing founders. A *promise* here is Paxos's promise about ballots, and is
//! unrelated to the leader's lease.
//!
//! 1. The node at the first address of the list is the founder. It chooses a ballot and makes it durable.
//! 2. It asks **every** address for a durable promise to accept no genesis with a smaller ballot.
//! 3. It proposes a genesis that names all initial voters. So the first log entry already needs a majority of them.
//! 4. The founder accepts the genesis itself when that makes a majority. Until then another founder can still outbid
//!    it. It then holds no genesis and tries again with a higher ballot.
//!
//! Nodes that start later join the cluster. They accept the genesis from an elected leader, so from a cluster that
//! works, and they are not initial voters. A leader offers the genesis to every node that it has a link to.
//!
//! # The normal case
//!
//! Read `tick` first, and then follow the messages:
//!
//! * `bid_again` begins a *bid*, one attempt to collect the promises for a ballot, and sends `Found` to every address.
//!   `on_promise_request` gives the promise with the answer `Clean`.
//! * Once all promises have arrived, `propose` and `spread_genesis` send `Genesis`. An elected leader sends
//!   `Established` instead. `on_genesis` handles both, and *confirms* with `GenesisReply` that it has accepted.
//! * `on_confirmed` counts the confirmations, and `accept_if_it_decides` carries out step 4.
//!
//! # Interruptions
//!
//! `on_answer` handles the other answers to `Found`:
//!
//! * `Promised`: the node has promised a higher ballot, for example to a *rival*, another node that takes itself for
//!   the founder because the node at the first address was replaced. The founder is *outbid*, waits, and bids higher.
//! * `Member`: the node has accepted a genesis already. The founder proposes that genesis instead of a new one.
//! * `Mismatch`: the node was started with other settings. The founder stops.
//!
//! A node that must never vote takes no part in a bootstrap that might make it a voter: `declines` checks for that.
//! In the code, a `place` is a position in the join list.
//!
//! # Invariants
//!
//! * Two geneses never both reach a majority, if fewer than a majority of the initial voters lose their disk or are
//!   replaced at their address. The length of the rest of the list does not matter. With the promises of a majority
//!   instead of all addresses, one wiped disk would be enough for two clusters (see `docs/internals/protocol.md`).
//! * A node accepts at most one genesis in its life.
//! * A promise is durable before another node learns of it.
//! * A founder is bound by its own promise, too. If it has promised a rival, its own smaller ballot creates no cluster.
//! * A founder that finds an accepted genesis passes on exactly that one.
//! * A founder accepts its own genesis only when that makes a majority. If only the founder had accepted it, and
//!   another node took over its address, no other node would learn of that genesis. The old founder could never join
//!   the new cluster, because a node accepts only one genesis.
//! * No two geneses have the same cluster identity, because every new ballot makes a new one.
//! * A node that is not a voter of a genesis accepts it only from an elected leader. A genesis without a leader may
//!   never become a cluster.

mod alone;
mod guests;
mod message;
mod never_vote;
mod wait;

pub use message::{FoundAnswer, Message};
pub use wait::BootstrapWait;

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;

use self::guests::Guests;
use crate::durable::{Ballot, Durable, Genesis};
use crate::mutants::{self, Bug};
use crate::types::{ClusterId, Nanos, NodeId};

/// The settings with which this node was started.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The cluster's name.
    pub name: String,
    /// The join list, in order. If it is empty, the node creates a cluster alone.
    pub list: Vec<String>,
    /// The number of voters that the cluster should have. It is odd and at most the length of the list.
    pub voters: u8,
    /// A random number, different for every process. The identity of a cluster that this node creates is derived from
    /// it.
    pub cluster: ClusterId,
    /// The time between two attempts.
    pub retry: Duration,
}

/// An effect of a step. A `Send` leaves only when the promises and acceptances before it are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Make this promise durable.
    Promise(Ballot),
    /// Make the acceptance of this genesis durable, in one transaction with everything that follows from it.
    Accept(Genesis),
    /// Send this message when the effects before it are durable.
    Send(NodeId, Message),
    /// Start an election immediately. A founder need not wait for a timeout.
    Campaign,
    /// Write this line to the log, for the operator.
    Note(String),
    /// Stop the node with this message, because the operator must decide.
    Fatal(String),
}

/// The creation of a cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Founding {
    config: Config,
    /// The highest ballot that this node has promised. A ballot consists of a `round`, which is compared first, and the
    /// id of its founder. `on_outbid` also raises the round, so that the next bid exceeds the rival's ballot.
    promised: Ballot,
    /// The genesis that this node has accepted.
    genesis: Option<Genesis>,
    /// The nodes at the positions of the join list, as links have found them.
    resolved: LiteMap<usize, NodeId>,
    /// A cluster with the same name is known to exist, so this node must not create another one.
    exists: bool,
    /// The attempt in which this founder is collecting promises. It ends when the founder proposes or withdraws.
    bid: Option<Bid>,
    /// The genesis that this founder proposes under its ballot: a new one, or one that another node had accepted. It
    /// must have this ballot, because nodes that have promised the ballot refuse a genesis with a smaller one.
    proposal: Option<Genesis>,
    /// This node was outbid: a node has promised a ballot that is higher than the one of this node.
    is_outbid: bool,
    /// The nodes that are known to have accepted the genesis which this node passes on.
    confirmed: BTreeSet<NodeId>,
    /// The linked nodes that have not confirmed the genesis. A leader offers it to them.
    guests: Guests,
    /// The positions of the join list that an operator has excluded.
    without: BTreeSet<usize>,
    /// True if this process was in no cluster when it started.
    has_started_empty: bool,
    /// The time before which this node creates no cluster alone.
    listens_until: Nanos,
    /// The time of the next attempt.
    deadline: Nanos,
    /// The time at which a waiting node asks the founder if their join lists are equal.
    compares_at: Nanos,
    /// True if the operator was told that a cluster exists of which this node is no initial voter.
    has_noted_existing_cluster: bool,
    /// This node must not be an initial voter.
    never_votes: bool,
}

/// One attempt of a founder, with the nodes that have given their promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Bid {
    ballot: Ballot,
    /// The nodes that have promised this ballot. They are *clean*: they are in no other cluster.
    clean: BTreeSet<NodeId>,
}

impl Founding {
    /// Continues from the durable data of the node.
    #[must_use]
    pub fn new(config: Config, durable: &Durable, now: Nanos) -> Self {
        let confirmed = BTreeSet::from([config.node]);
        let compares_at = now + config.retry * COMPARE_AFTER;
        Self {
            config,
            promised: durable.promised,
            genesis: durable.genesis.clone(),
            resolved: LiteMap::new_vec(),
            exists: false,
            bid: None,
            proposal: None,
            is_outbid: false,
            confirmed,
            guests: Guests::default(),
            without: BTreeSet::new(),
            has_started_empty: durable.genesis.is_none(),
            listens_until: Nanos(0),
            deadline: now,
            compares_at,
            has_noted_existing_cluster: false,
            never_votes: false,
        }
    }

    /// Handles deadlines that have passed. `leads` is true if this node is an elected leader of its genesis.
    pub fn tick(&mut self, now: Nanos, leads: bool, effects: &mut Vec<Effect>) {
        if now < self.deadline {
            return;
        }
        if now < self.listens_until && self.genesis.is_none() {
            self.deadline = self.listens_until;
            return;
        }
        // Pass on a genesis if there is one. Otherwise create a cluster alone, or wait for the founder.
        if self.genesis_to_spread().is_some() {
            self.spread_genesis(now, leads, effects);
        } else if self.config.list.is_empty() && !self.exists {
            self.found_alone(effects);
        } else if !self.is_founder() {
            self.compare_lists(now, effects);
        }

        // The founder asks for promises while it has no genesis. It may have to ask again after it has accepted one: an
        // initial voter that has promised a higher ballot refuses the genesis until it is proposed under a still higher
        // one. An elected leader needs no new ballot, because its genesis is always accepted.
        let needs_ballot = self.genesis.is_none() || (self.is_outbid && !leads);
        if self.is_founder() && self.proposal.is_none() && needs_ballot {
            self.deadline = now + self.config.retry;
            self.bid_again(now, effects);
        }
    }

    /// Notes which node is at a position of the join list.
    pub fn resolved(&mut self, now: Nanos, place: usize, node: NodeId) {
        if place >= self.config.list.len() || self.resolved.insert(place, node) == Some(node) {
            return;
        }
        // There is a new node at this address. It has not given the promises of the old one, and it may accept a
        // genesis that the old one never accepts.
        self.withdraw();
        self.wake(now);
    }

    /// Notes a new link to a node. Messages that were lost with the last link are sent again.
    pub fn link_up(&mut self, now: Nanos, node: NodeId) {
        if !self.confirmed.contains(&node) {
            self.guests.add(node);
        }
        self.wake(now);
    }

    /// Notes that the link to a node broke.
    pub fn link_down(&mut self, node: NodeId) {
        self.guests.remove(node);
        // Without this removal the set would grow forever. A node that has joined confirms the genesis again over its
        // next link.
        if self.genesis.as_ref().is_some_and(|genesis| !genesis.voters.contains(&node)) {
            self.confirmed.remove(&node);
        }
    }

    /// Notes that this node was elected. From now on it may offer its genesis to every node.
    pub fn lead(&mut self, now: Nanos) {
        self.wake(now);
    }

    /// Excludes addresses of the join list that will never answer, because an operator says so. If the nodes there have
    /// promised or accepted anything, there may be two clusters. The operator takes that risk.
    pub fn found_without(&mut self, now: Nanos, places: &BTreeSet<usize>, effects: &mut Vec<Effect>) {
        if self.genesis.is_some() || self.exists || self.config.list.len() <= places.len() {
            effects.push(Effect::Note("no cluster to create: one exists already, or no address is left".into()));
            return;
        }
        self.without.clone_from(places);
        if !self.is_founder() {
            effects.push(Effect::Note(format!(
                "this node creates no cluster: the first address that is left in the join list, {}, is not this node",
                self.remaining().next().map_or("none", |place| &self.config.list[place]),
            )));
        }
        self.withdraw();
        self.wake(now);
    }

    /// Notes that a cluster with the same name exists. This node then never creates another one. It may still ask for
    /// promises, to pass on the genesis of that cluster.
    pub fn cluster_exists(&mut self) {
        self.exists = true;
    }

    /// Handles a message of another node.
    pub fn message(&mut self, now: Nanos, from: NodeId, message: Message, effects: &mut Vec<Effect>) {
        if message.round() > ROUND_MAX {
            return;
        }
        match message {
            Message::Found { name, list, voters, ballot } => {
                self.on_promise_request(from, &name, &list, voters, ballot, effects);
            }
            Message::FoundReply { ballot, answer } => self.on_answer(now, from, ballot, answer, effects),
            Message::Genesis(genesis) => self.on_genesis(from, genesis, false, effects),
            Message::Established(genesis) => self.on_genesis(from, genesis, true, effects),
            Message::GenesisReply { genesis } => self.on_confirmed(now, from, &genesis, effects),
            // These messages belong to a cluster that exists.
            Message::Leads { .. } | Message::Removed => {}
        }
    }

    /// Returns the time at which [`Founding::tick`] must be called.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.deadline
    }

    /// Returns the genesis that this node has accepted.
    #[must_use]
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.as_ref()
    }

    /// Answers a founder's request for a promise. The default ballot asks for none, and only compares the join lists.
    fn on_promise_request(
        &mut self,
        from: NodeId,
        name: &str,
        list: &[String],
        voters: u8,
        ballot: Ballot,
        effects: &mut Vec<Effect>,
    ) {
        let answer = if let Some(genesis) = &self.genesis {
            FoundAnswer::Member { cluster: genesis.cluster, genesis: genesis.clone() }
        } else if name != self.config.name || list != self.config.list || voters != self.config.voters {
            FoundAnswer::Mismatch {
                name: self.config.name.clone(),
                list: self.config.list.clone(),
                voters: self.config.voters,
            }
        } else if ballot != Ballot::default() && self.declines(effects) {
            // The new cluster might make this node a voter, although it must never vote.
            return;
        } else if ballot < self.promised {
            FoundAnswer::Promised(self.promised)
        } else {
            self.promise(ballot, effects);
            FoundAnswer::Clean(self.config.node)
        };
        effects.push(Effect::Send(from, Message::FoundReply { ballot, answer }));
    }

    fn on_answer(&mut self, now: Nanos, from: NodeId, ballot: Ballot, answer: FoundAnswer, effects: &mut Vec<Effect>) {
        let answers_current_bid = self.bid.as_ref().is_some_and(|bid| bid.ballot == ballot);
        match answer {
            FoundAnswer::Clean(node) if answers_current_bid && node == from => self.on_promise(now, from, effects),
            FoundAnswer::Promised(higher) if answers_current_bid || self.spreads_under(ballot) => {
                self.on_outbid(now, higher)
            }
            // This node has promised a higher ballot of a rival since it began the bid, so it must not propose anything
            // under the bid's ballot.
            FoundAnswer::Member { .. } if answers_current_bid && ballot < self.promised => {
                self.yield_to_rival(now, self.promised.node)
            }
            FoundAnswer::Member { genesis, .. } if answers_current_bid => self.on_member(now, from, genesis, effects),
            FoundAnswer::Mismatch { name, list, voters } => {
                self.on_mismatch(from, ballot, &name, &list, voters, effects);
            }
            // This answers an older request.
            _ => {}
        }
    }

    fn on_promise(&mut self, now: Nanos, from: NodeId, effects: &mut Vec<Effect>) {
        if let Some(bid) = &mut self.bid {
            bid.clean.insert(from);
        }
        self.propose_if_all_have_promised(now, effects);
    }

    /// Handles a refusal because of a higher ballot. Only a founder can react, with a ballot above that one.
    fn on_outbid(&mut self, now: Nanos, higher: Ballot) {
        if !self.is_founder() || (mutants::is_on(Bug::StaysOutbid) && self.bid.is_none()) {
            return;
        }
        // The next bid takes the round after this one, and only that ballot is made durable.
        self.promised.round = self.promised.round.max(higher.round);
        self.yield_to_rival(now, higher.node);
    }

    /// Handles a response that a cluster exists already. It was created by another founder or by an earlier process of
    /// this node. This node passes on exactly that genesis.
    fn on_member(&mut self, now: Nanos, from: NodeId, genesis: Genesis, effects: &mut Vec<Effect>) {
        match &self.genesis {
            // A node that has accepted the same genesis counts like one that has promised.
            Some(accepted) if accepted.cluster == genesis.cluster => return self.on_promise(now, from, effects),
            Some(_) => return,
            None if mutants::is_on(Bug::FoundsBesideMember) => return self.on_promise(now, from, effects),
            None => {}
        }
        // If this node is not an initial voter of that cluster, it can only accept the genesis from the cluster's
        // leader. Tell the operator once. The proposal below still takes the genesis to the initial voters, which need
        // it to elect that leader.
        if !genesis.voters.contains(&self.config.node) && !std::mem::replace(&mut self.has_noted_existing_cluster, true)
        {
            effects.push(Effect::Note(format!(
                "cluster {:?} ({}) exists already: this node joins it as soon as it has a master",
                self.config.name, genesis.cluster,
            )));
        }
        self.propose(now, genesis, Some(from), effects);
    }

    /// Stops this node, because another node was started with a different cluster name, join list or number of voters.
    fn on_mismatch(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        name: &str,
        list: &[String],
        voters: u8,
        effects: &mut Vec<Effect>,
    ) {
        // The answer belongs to the current bid, or to the request of `compare_lists`, which has the default ballot.
        let is_asked = self.bid.as_ref().is_some_and(|bid| bid.ballot == ballot) || ballot == Ballot::default();
        // After the creation of a cluster, the lists may differ.
        if !is_asked || self.genesis.is_some() || self.exists {
            return;
        }
        effects.push(Effect::Fatal(format!(
            "this node was started with cluster {:?}, join list [{}] and {} voters, but node {from} with cluster {name:?}, \
             join list [{}] and {voters} voters: start all nodes with the same values",
            self.config.name,
            self.config.list.join(","),
            self.config.voters,
            list.join(","),
        )));
    }

    /// Lets a rival founder go first, and plans a new attempt with a higher ballot. The founder with the smaller
    /// identity waits twice as long, so that the two do not collide again.
    fn yield_to_rival(&mut self, now: Nanos, rival: NodeId) {
        // This node waits one retry interval, or two if its id is the smaller one.
        let delay = self.config.retry * (1 + u32::from(self.config.node < rival));
        self.withdraw();
        self.is_outbid = true;
        self.deadline = now + delay;
    }

    /// Withdraws a ballot and a proposal that this node has not accepted. The next attempt finds out if other nodes
    /// have accepted the proposal in the meantime.
    fn withdraw(&mut self) {
        (self.bid, self.proposal) = (None, None);
    }

    /// Handles an offered genesis, and replies with the one that this node has accepted. `is_established` is true if
    /// the offer comes from an elected leader.
    fn on_genesis(&mut self, from: NodeId, genesis: Genesis, is_established: bool, effects: &mut Vec<Effect>) {
        if self.genesis.is_none() {
            // A leader's genesis is always accepted. A founder's genesis must name this node, and respect its promise.
            let is_initial_voter = genesis.voters.contains(&self.config.node);
            let meets_promise = genesis.ballot >= self.promised || mutants::is_on(Bug::AcceptsBelowPromise);
            let accepts = is_established || is_initial_voter && meets_promise;
            if !accepts && is_initial_voter {
                // The founder must try again with a higher ballot, even if the rival that this node has promised
                // disappeared long ago.
                let answer = FoundAnswer::Promised(self.promised);
                effects.push(Effect::Send(from, Message::FoundReply { ballot: genesis.ballot, answer }));
            }
            if !accepts {
                return;
            }
            self.accept(genesis, effects);
        }
        if let Some(genesis) = &self.genesis {
            effects.push(Effect::Send(from, Message::GenesisReply { genesis: genesis.clone() }));
        }
    }

    /// Notes that another node has accepted the genesis.
    ///
    /// That node ignored earlier vote requests, because it had no genesis then. So the founder starts another election
    /// now instead of after a timeout. Only the founder does so: if every node that holds the genesis did the same,
    /// they would interrupt each other's elections.
    fn on_confirmed(&mut self, now: Nanos, from: NodeId, genesis: &Genesis, effects: &mut Vec<Effect>) {
        let is_ours = self.genesis_to_spread().is_some_and(|spread| spread.cluster == genesis.cluster);
        if !is_ours {
            return;
        }
        self.guests.remove(from);
        if !self.confirmed.insert(from) {
            return;
        }
        if self.genesis.is_none() {
            self.accept_if_it_decides(now, effects);
        } else if self.is_founder() {
            effects.push(Effect::Campaign);
        }
    }

    /// Creates a cluster whose only voter is this node. This is the case of an empty join list.
    fn found_alone(&mut self, effects: &mut Vec<Effect>) {
        if self.declines(effects) {
            self.deadline = Nanos::NEVER;
            return;
        }
        let ballot = Ballot { round: self.promised.round.saturating_add(1), node: self.config.node };
        self.promise(ballot, effects);
        self.accept(self.new_genesis(ballot, vec![self.config.node]), effects);
        effects.push(Effect::Campaign);
    }

    /// Asks every address that has not given its promise yet. A new ballot becomes durable before it is sent.
    fn bid_again(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        if !self.all_are_known(effects) {
            return;
        }
        if self.bid.is_none() {
            let ballot = Ballot { round: self.promised.round.saturating_add(1), node: self.config.node };
            self.promise(ballot, effects);
            self.bid = Some(Bid { ballot, clean: BTreeSet::from([self.config.node]) });
        }
        let bid = self.bid.as_ref().expect("made above");
        for node in self.listed().filter(|node| !bid.clean.contains(node)) {
            effects.push(Effect::Send(node, self.promise_request(bid.ballot)));
        }
        // If the list has only this node, no response is needed.
        self.propose_if_all_have_promised(now, effects);
    }

    /// Compares the join list with the list of the node that should create the cluster.
    ///
    /// If two nodes each take the other one for the founder, no cluster is created. So a node that has waited for long
    /// sends a request with the lowest possible ballot, for which no promise is needed. The response shows if the lists
    /// differ.
    fn compare_lists(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        if now >= self.compares_at {
            self.compares_at = now + self.config.retry * COMPARE_AFTER;
            let first = self.remaining().next().and_then(|place| self.resolved.get(&place));
            if let Some(&first) = first.filter(|_| !self.exists) {
                effects.push(Effect::Send(first, self.promise_request(Ballot::default())));
            }
        }
        self.deadline = self.compares_at;
    }

    fn promise_request(&self, ballot: Ballot) -> Message {
        let Config { name, list, voters, .. } = &self.config;
        Message::Found { name: name.clone(), list: list.clone(), voters: *voters, ballot }
    }

    fn propose_if_all_have_promised(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let Some(bid) = &self.bid else { return };
        let is_enough = if mutants::is_on(Bug::FoundsOnMajority) {
            bid.clean.len() * 2 > self.listed().count()
        } else {
            self.listed().all(|node| bid.clean.contains(&node))
        };
        if !is_enough {
            return;
        }
        if bid.ballot < self.promised {
            // This node has promised a higher ballot of a rival in the meantime, so it would refuse its own genesis.
            return self.yield_to_rival(now, self.promised.node);
        }
        let genesis = match &self.genesis {
            Some(accepted) => accepted.clone(),
            None if self.exists || self.declines(effects) => return,
            None => {
                let mut voters: Vec<NodeId> = self.initial_voters().flatten().copied().collect();
                voters.sort_unstable();
                self.new_genesis(bid.ballot, voters)
            }
        };
        self.propose(now, genesis, None, effects);
    }

    /// Proposes a genesis under the current ballot. Accepts it if that makes a majority. `holder` is another node that
    /// is known to have accepted it.
    fn propose(&mut self, now: Nanos, genesis: Genesis, holder: Option<NodeId>, effects: &mut Vec<Effect>) {
        let Some(Bid { ballot, .. }) = self.bid.take() else { return };
        self.proposal = Some(Genesis { ballot, ..genesis });
        self.is_outbid = false;
        self.confirmed = holder.into_iter().chain([self.config.node]).collect();
        self.accept_if_it_decides(now, effects);
        let leads = false;
        self.spread_genesis(now, leads, effects);
    }

    /// Accepts the proposal of this founder if that completes a majority of its initial voters, and starts an election.
    fn accept_if_it_decides(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let Some(proposal) = self.proposal.as_ref().filter(|_| self.genesis.is_none()) else { return };
        let holders = proposal.voters.iter().filter(|node| self.confirmed.contains(node)).count();
        let decides = holders * 2 > proposal.voters.len() || mutants::is_on(Bug::AcceptsAlone);
        if !decides || !proposal.voters.contains(&self.config.node) {
            return;
        }
        if proposal.ballot < self.promised {
            return self.yield_to_rival(now, self.promised.node);
        }
        self.accept(proposal.clone(), effects);
        effects.push(Effect::Campaign);
    }

    /// Sends the genesis to every initial voter that has not confirmed it. A leader sends it to every node.
    fn spread_genesis(&mut self, now: Nanos, leads: bool, effects: &mut Vec<Effect>) {
        let Some(genesis) = self.genesis_to_spread() else { return };
        let mut has_unconfirmed_voter = false;
        // A node that has only joined the cluster sends nothing, unless it is the leader.
        let is_founder_or_initial_voter = self.proposal.is_some() || genesis.voters.contains(&self.config.node);
        let voters = genesis.voters.iter().filter(|_| is_founder_or_initial_voter || leads);
        for &node in voters.filter(|node| !self.confirmed.contains(node)) {
            has_unconfirmed_voter = true;
            let message = if leads { Message::Established(genesis.clone()) } else { Message::Genesis(genesis.clone()) };
            effects.push(Effect::Send(node, message));
        }
        self.deadline = if has_unconfirmed_voter { now + self.config.retry } else { Nanos::NEVER };
        if leads {
            self.offer_to_guests(now, effects);
        }
    }

    /// Sends the genesis to the guests whose next offer is due. The initial voters get it from `spread_genesis`.
    fn offer_to_guests(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let Some(genesis) = self.genesis_to_spread().cloned() else { return };
        genesis.voters.iter().for_each(|&voter| self.guests.remove(voter));
        for node in self.guests.take_due(now, self.config.retry) {
            effects.push(Effect::Send(node, Message::Established(genesis.clone())));
        }
        self.deadline = self.deadline.min(self.guests.next_deadline());
    }

    /// Returns the genesis that this node passes on.
    fn genesis_to_spread(&self) -> Option<&Genesis> {
        self.proposal.as_ref().or(self.genesis.as_ref())
    }

    /// Returns true if this node is not asking for promises, and passes on a genesis with this ballot.
    fn spreads_under(&self, ballot: Ballot) -> bool {
        self.bid.is_none() && self.genesis_to_spread().is_some_and(|genesis| genesis.ballot == ballot)
    }

    fn promise(&mut self, ballot: Ballot, effects: &mut Vec<Effect>) {
        assert!(ballot >= self.promised, "a promise only grows");
        if ballot > self.promised {
            self.promised = ballot;
            effects.push(Effect::Promise(ballot));
        }
    }

    fn accept(&mut self, genesis: Genesis, effects: &mut Vec<Effect>) {
        assert!(self.genesis.is_none(), "a node accepts at most one genesis");
        self.bid = None;
        // A proposal of another cluster is dropped. One of the same cluster stays, and is still passed on.
        self.proposal.take_if(|proposal| proposal.cluster != genesis.cluster);
        self.genesis = Some(genesis.clone());
        effects.push(Effect::Accept(genesis));
    }

    /// Returns true if every position of the join list belongs to a known node, and no two of them to the same one.
    fn all_are_known(&mut self, effects: &mut Vec<Effect>) -> bool {
        if self.remaining().any(|place| !self.resolved.contains_key(&place)) {
            return false;
        }
        let mut seen = LiteMap::new_vec();
        for (&place, &node) in self.resolved.iter().filter(|(place, _)| !self.without.contains(place)) {
            if let Some(other) = seen.insert(node, place) {
                effects.push(Effect::Fatal(format!(
                    "the join list names one node twice: {} and {} are both node {node}",
                    self.config.list[other], self.config.list[place]
                )));
                return false;
            }
        }
        true
    }

    fn is_founder(&self) -> bool {
        let first = self.remaining().next();
        first.is_some_and(|place| self.resolved.get(&place) == Some(&self.config.node))
    }

    /// Returns the positions of the join list that are not excluded.
    fn remaining(&self) -> impl Iterator<Item = usize> {
        (0..self.config.list.len()).filter(|place| !self.without.contains(place))
    }

    /// Returns the known nodes at the positions that are not excluded, in the order of the list.
    fn listed(&self) -> impl Iterator<Item = NodeId> {
        self.resolved.iter().filter(|(place, _)| !self.without.contains(place)).map(|(_, &node)| node)
    }

    fn new_genesis(&self, ballot: Ballot, voters: Vec<NodeId>) -> Genesis {
        let cluster = ClusterId(self.config.cluster.0.wrapping_add(u128::from(ballot.round)));
        Genesis { cluster, ballot, voters, target: self.config.voters.max(1) }
    }

    /// Makes the next `tick` due immediately.
    fn wake(&mut self, now: Nanos) {
        self.deadline = self.deadline.min(now);
    }
}

/// The highest valid round of a ballot. A higher one in a message could leave no ballot above it.
const ROUND_MAX: u64 = 1 << 62;

/// The time after which a waiting node compares its join list with the founder's, as a multiple of `Config::retry`.
const COMPARE_AFTER: u32 = 40;

/// Returns the number of voters for a cluster with `listed` addresses: odd, and at most seven. `asked` is the number
/// that the operator wants.
#[must_use]
pub fn voters_wanted(listed: usize, asked: Option<u8>) -> u8 {
    let most = u8::try_from(listed.clamp(1, 7)).expect("at most seven");
    let wanted = asked.unwrap_or(most).clamp(1, most);
    if wanted.is_multiple_of(2) { wanted - 1 } else { wanted }
}

#[cfg(test)]
mod search;
#[cfg(test)]
mod tests;
