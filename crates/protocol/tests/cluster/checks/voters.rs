//! Nodes that never vote, and zones: the settings of the hosts, and the laws about them.

use tenure_protocol::durable::ConfState;
use tenure_protocol::founding::voters_wanted;
use tenure_protocol::replica::Replica;
use tenure_state::WorkerOffer;

use super::check::Verdict;
use crate::host::Host;
use crate::options::{Options, SECOND};
use crate::world::World;

/// The settings of a host that decide whether it gets a vote.
#[derive(Clone, Debug, Default)]
pub struct Voting {
    /// True if its next process must get no vote.
    pub never: bool,
    /// Its zone.
    pub zone: Option<char>,
    /// True if one of its processes was allowed to vote.
    was_allowed: bool,
}

impl Voting {
    /// Gives these settings to a new process, and returns its offer.
    pub fn start(&mut self, replica: &mut Replica, mut offer: WorkerOffer) -> WorkerOffer {
        self.was_allowed |= !self.never;
        if self.never {
            offer.never_votes = true;
            replica.never_vote();
        }
        // Tasks use the label `zone`.
        if let Some(zone) = self.zone {
            offer.zone_label = Some("rack".into());
            offer.labels.insert("rack".into(), zone.into());
        }
        offer
    }
}

/// Bars the first spare node, and puts a majority of three voters into one zone, if the options ask for that.
pub fn prepare(hosts: &mut [Host], options: &Options) {
    let voters = usize::from(voters_wanted(options.nodes, options.voters));
    if options.has_spot_node && options.nodes > voters {
        hosts[voters].voting.never = true;
        hosts.iter_mut().zip("aabcc".chars()).for_each(|(host, zone)| host.voting.zone = Some(zone));
    }
}

/// Checks that no configuration, committed or not, gives a vote to a node that was never allowed one.
pub fn barred_nodes_have_no_vote(hosts: &[Host], conf: Option<&ConfState>) -> Verdict {
    let mut barred = hosts.iter().filter(|host| host.voting.never && !host.voting.was_allowed);
    match barred.find(|host| conf.is_some_and(|conf| conf.voters.contains(&host.id))) {
        Some(host) => Err(format!("F35 {} must never vote, and is a voter of {conf:?}", host.id)),
        None => Ok(()),
    }
}

/// Checks that the configuration comes to rest after the faults, and never returns to earlier voters.
pub fn seats_come_to_rest(world: &mut World) -> Verdict {
    let mut seen = Vec::new();
    for _ in 0..CHANGES_MAX {
        let Some(conf) = world.check.oracle.conf.clone() else { return Err("I11 nobody votes".into()) };
        if seen.last() != Some(&conf.voters) {
            if seen.contains(&conf.voters) {
                return Err(format!("F37 without a fault, the voters went through {seen:?} and back: {conf:?}"));
            }
            seen.push(conf.voters.clone());
        }
        // A move begins with a learner, which must keep up for 12 s.
        let quiet = if conf.learners.is_empty() { SECOND } else { 15 * SECOND };
        if !world.run_while(world.time + quiet, |world| world.check.oracle.conf.as_ref() != Some(&conf))? {
            return Ok(());
        }
    }
    Err(format!("F36 the configuration does not come to rest; its voters were {seen:?}"))
}

/// The number of configurations after the faults. A move takes three, and each of five votes may move twice.
const CHANGES_MAX: usize = 32;
