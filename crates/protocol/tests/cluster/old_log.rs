//! Old logs: a cluster begins with the disks that an earlier release has left behind, below the floor.
//!
//! That release has lost power under load, so each voter's log ends at another entry, and no voter knows which entries
//! are committed. The first voter has the longest log.
//!
//! # Invariants
//!
//! * The old entries write only the keys `old/1`, `old/2` and so on, which no random call uses.

use std::time::Duration;

use tenure_protocol::durable::{Ballot, Entry, GENESIS, Genesis, HardState, Payload};
use tenure_protocol::types::{ClusterId, ClusterTime, Epoch, Index, LogId, Seq};
use tenure_protocol::version::Version;
use tenure_protocol::{founding, wire};
use tenure_state::{Answer, Command, Operation, Put, State};

use crate::calls::work::value;
use crate::host::Host;
use crate::options::Options;

impl Options {
    /// Lets some seeds begin with an old log, of any version below the floor. Such a cluster exists already, so it has
    /// none of the faults of a creation.
    pub fn draw_old_log(self, seed: u64) -> Self {
        if seed % 7 != 6 {
            return self;
        }
        let old_log = Some(Version((1 + seed / 7 % u64::from(Version::FLOOR.0 - 1)) as u16));
        Self { old_log, lost_at_founding: None, replaced_at_founding: None, exchanges_list: None, ..self }
    }
}

/// Writes the old log to the disks of the voters, if the run has one.
pub fn prepare(hosts: &mut [Host], options: &Options) {
    let Some(version) = options.old_log else { return };
    let target = founding::voters_wanted(options.nodes, options.voters);
    let voters = &mut hosts[..usize::from(target)];
    let ballot = Ballot { round: 1, node: voters[0].id };
    let genesis = Genesis { cluster: ClusterId(1), ballot, voters: voters.iter().map(|it| it.id).collect(), target };
    let entries = entries(&genesis, version);
    for (missing, host) in voters.iter_mut().enumerate() {
        let disk = &mut host.disk.durable;
        (disk.promised, disk.genesis, disk.base) = (ballot, Some(genesis.clone()), GENESIS);
        disk.hard_state = HardState { epoch: EPOCH, vote: Some(ballot.node) };
        disk.entries = entries[..entries.len() - missing].to_vec();
    }
}

/// Returns the longest log: the rise to this version, a session, and one write for each voter.
fn entries(genesis: &Genesis, version: Version) -> Vec<Entry> {
    let mut state = State::default();
    state.found(&genesis.voters, genesis.target);
    let mut opening = Vec::from_iter((2..=version.0).map(|next| Command::Raise { version: Version(next) }));
    opening.push(Command::Register { ttl: Duration::from_secs(10) });
    let answers = Vec::from_iter(opening.iter().map(|command| state.apply(TIME, command, &mut Vec::new())));
    let Some(&Answer::Registered(session)) = answers.last() else { panic!("no session: {answers:?}") };

    let writes = (1..=genesis.voters.len() as u64).map(|number| {
        let operation = Operation::Put(Put::new(format!("old/{number}"), value(0, number)));
        vec![Command::Client { session, seq: Seq(number), first_incomplete: Seq(number), operation }]
    });
    let encode = |commands: Vec<Command>| wire::encode(&commands, wire::MAX_ENCODED).expect("a small entry").into();
    let payloads = [opening].into_iter().chain(writes).map(encode).map(Payload::Commands);
    let numbered = (GENESIS.index.0 + 1..).map(Index).zip([Payload::Noop].into_iter().chain(payloads));
    numbered.map(|(index, payload)| Entry { id: LogId { epoch: EPOCH, index }, time: TIME, payload }).collect()
}

/// The epoch of all old entries.
const EPOCH: Epoch = Epoch(2);

/// The time of all old entries.
const TIME: ClusterTime = ClusterTime(1);
