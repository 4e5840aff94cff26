//! Messages for a node that waits for other nodes or an operator. They give the reason and a remedy, and appear in the
//! log, the status and HTTP responses.
//!
//! Suppose that two of three voters are down. Instead of a bare timeout, a client then gets "no quorum: 1 of 3 voters
//! answer", with the names of the missing voters and a hint. A node also waits during the bootstrap, until the other
//! nodes of its join list respond.
//!
//! `explain_no_master` builds the message from the replica's `Status`, and calls `in_words` if the bootstrap is
//! waiting. `log_until_ready` logs that message while the node starts. The constants in capitals are remedies that
//! several hints share: `MOVED` if the cluster has other addresses, and `LOST` with `RECOVER` if its data is lost.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::effects::Part;
use tenure_protocol::founding::BootstrapWait;
use tenure_protocol::replica::Status;
use tenure_protocol::{ClusterId, NodeId};
use tenure_security::{unix_time, utc};

use crate::cluster::gossip::IF_RECOVERED;
use crate::cluster::node_access::{Member, NodeAccess, Presence, name_of};
use crate::cluster::reach::MAY_BE_CUT_OFF;

/// Describes why a node that has no working cluster yet is waiting, with a remedy.
pub(crate) fn in_words(wait: &BootstrapWait) -> Diagnostic {
    let (why, hint) = match wait {
        BootstrapWait::Answers(silent) => (
            format!("waiting to create the cluster: no answer yet from {}", silent.join(", ")),
            format!(
                "start the nodes there; {MOVED}; {LOST}{RECOVER}; if there never was a cluster: \
                 `tenure node found --without ADDRESS`"
            ),
        ),
        BootstrapWait::Founder(founder) => (
            format!(
                "waiting for {founder}, the first address of the join list, to create the cluster or admit this node"
            ),
            format!(
                "start that node, or check what it waits for; {MOVED}; {LOST}{RECOVER}; if there never was a cluster: \
                 `tenure node found --without {founder}` at the next node of the list"
            ),
        ),
        BootstrapWait::Master => (
            "a cluster of this name exists already: this node joins it as soon as its master answers".into(),
            format!(
                "start the nodes of that cluster with their data directories; {MOVED}; {LOST}{RECOVER}; if no data \
                 is left anywhere: stop this node, move `members` and `*.damaged-*` out of its data directory, and \
                 start it again"
            ),
        ),
        BootstrapWait::Majority { founder } => (
            "waiting for a master of the new cluster: a majority of its voters must be running".into(),
            match founder {
                None => "start the other nodes of the join list".into(),
                Some(founder) => format!(
                    "start the other nodes of the join list; if the one at {founder} is permanently lost, start a \
                     new one there"
                ),
            },
        ),
    };
    Diagnostic::new(Code::NoQuorum, why).hint(hint)
}

impl dyn NodeAccess {
    /// Returns the reason why there is no working master, as this node sees it. `otherwise` is the message if no other
    /// problem is visible.
    pub(crate) fn explain_no_master(&self, status: &Status, otherwise: &str) -> Diagnostic {
        let why = self.explain_missing_master(status, otherwise);
        let why = if self.suspects_wrong_secret() { with_secret(why) } else { why };
        if self.suspects_clock_skew() { with_clocks(why) } else { why }
    }

    /// Explains which nodes or data the cluster lacks to elect a master, according to the log, gossip and the links. It
    /// tries the causes in turn: this node is cut off, the bootstrap is waiting, no voter is known, enough voters
    /// respond but none leads, and finally that there is no quorum.
    fn explain_missing_master(&self, status: &Status, otherwise: &str) -> Diagnostic {
        if let Some(witness) = status.gone_back {
            return gone_back(&self.name_of(witness));
        }
        // `master_fresh` is true if this node has heard from a working master recently.
        if let Some(cut_off) = self.cut_off().filter(|_| !status.master_fresh) {
            return cut_off;
        }
        if let Some(wait) = &status.waits_for {
            return with_lookups(in_words(wait), &self.unresolved_names());
        }
        if status.cluster == ClusterId::NONE {
            return Diagnostic::new(Code::NoQuorum, "no cluster yet: this node is about to create or join one")
                .hint("try again; `tenure members` shows the known nodes");
        }

        // `foreigners` are the nodes in gossip that belong to another cluster of the same name. `reach` tells which
        // nodes respond to this node, by gossip or over a link.
        let (members, foreigners, reach) = (self.members(), self.foreigners(), self.reach());
        let presence = |node| members.iter().find(|member| member.node == node).map(|member| member.presence);
        let voters = self.known_voters(status, &members);
        if voters.is_empty() {
            let message = format!("{otherwise}; this node knows no voter");
            return Diagnostic::new(Code::NoQuorum, message).hint(format!(
                "check that the voters are running, and that TCP and UDP reach their --listen ports; {MOVED}"
            ));
        }
        let (responding, unresponsive_voters): (Vec<NodeId>, Vec<NodeId>) =
            voters.iter().partition(|node| reach.answers(**node, &members));
        let quorum_size = voters.len() / 2 + 1;
        let master = status.leader.map(|node| name_of(&members, node));

        // A quorum may respond and still elect no master. If this node knows of a committed entry that its log `lacks`,
        // it votes for no candidate whose log ends before that entry. The only suitable candidate may be a voter that
        // does not respond.
        let has_quorum = responding.len() >= quorum_size;
        let may_need_absent_voter = has_quorum && master.is_none() && !unresponsive_voters.is_empty();
        if let Some(index) = status.lacks.filter(|_| may_need_absent_voter) {
            let message = format!("{otherwise}; this node lacks the committed entry {index}");
            let hint = "an election takes a moment; if none succeeds, start the last master with its data \
                        directory; if its data is lost";
            return Diagnostic::new(Code::NoQuorum, message).hint(format!("{hint}: {RECOVER}")).master(master);
        }
        if has_quorum {
            let message = format!("{otherwise}; {} of {} voters are alive", responding.len(), voters.len());
            let causes = self.symptoms_of(&voters, &members);
            let hint = match status.part {
                _ if !causes.is_empty() => SEE_PROBLEMS,
                Part::Outside => "an election takes a moment; if it lasts, `tenure status` on a voter shows why",
                Part::Learner | Part::Voter => "an election takes a moment; try again",
            };
            let diagnostic = Diagnostic::new(Code::NoQuorum, message).hint(hint).master(master);
            return causes.into_iter().fold(diagnostic, Diagnostic::cause);
        }

        // There is no quorum. Say who responds, and choose the remedy.
        let names: Vec<_> = responding.iter().map(|node| name_of(&members, *node)).collect();
        let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message =
            format!("no quorum: {} of {} voters answer{names}; need {quorum_size}", responding.len(), voters.len());
        let sees_other_cluster = foreigners.keys().any(|node| presence(*node) == Some(Presence::Alive));
        // A voter that this node has never seen may have moved: this node looks only at the addresses from before its
        // restart.
        let is_unseen = |node: &NodeId| !members.iter().any(|member| member.node == *node);
        let remedy = if reach.may_be_cut_off(&voters, &members) {
            format!("{MAY_BE_CUT_OFF}; if they are down, {START_VOTERS}")
        } else {
            format!("{START_VOTERS}; if a majority permanently lost its data: {RECOVER}")
        };
        let hint = if sees_other_cluster {
            format!("{IF_RECOVERED}; if not: {remedy}")
        } else if unresponsive_voters.iter().any(is_unseen) {
            format!(
                "if their addresses changed, start this node again with `--join` and the new ones; otherwise {remedy}"
            )
        } else {
            remedy
        };
        let diagnostic = Diagnostic::new(Code::NoQuorum, message).hint(hint).master(master);

        // Add a cause for each unresponsive voter, and for each node of another cluster.
        let mut unresponsive_voters: Vec<_> =
            unresponsive_voters.into_iter().map(|node| (name_of(&members, node), node)).collect();
        unresponsive_voters.sort();
        let diagnostic = unresponsive_voters.into_iter().fold(diagnostic, |diagnostic, (name, node)| {
            let seen = members.iter().find(|member| member.node == node);
            diagnostic.cause(match seen {
                Some(member) => format!("{name} {}  {}", member.link, member.presence.as_str()),
                None => format!("{name}  not seen since this node started"),
            })
        });
        foreigners.into_iter().fold(diagnostic, |diagnostic, (node, theirs)| {
            let name = name_of(&members, node);
            diagnostic.cause(format!("{name}  is in another cluster of this name, {theirs}"))
        })
    }

    /// Returns the voters without asking another node. A node without the log knows them only from their own gossip.
    pub(crate) fn known_voters(&self, status: &Status, members: &[Member]) -> Vec<NodeId> {
        // `Outside` means that this node is neither a voter nor a learner.
        if status.part != Part::Outside {
            return status.voters.clone();
        }
        let foreigners = self.foreigners();
        let is_voter = |member: &&Member| member.part == Part::Voter && !foreigners.contains_key(&member.node);
        members.iter().filter(is_voter).map(|member| member.node).collect()
    }

    /// Returns the error for a node that cannot reach a master that works for the other nodes.
    fn cut_off(&self) -> Option<Diagnostic> {
        let own = self.identity();
        // These are the faults that this node has last published about itself.
        let found = self.last_alarms(own.node).symptoms;
        let master = found.cut_off_from?;
        let name = self.name_of(master);
        let message = format!("this node cannot reach the master {}, which is still working", name.escape_debug());
        let diagnostic = Diagnostic::new(Code::NoQuorum, message).hint(found.cut_off_hint(&own.name, &name));
        let cause = found.link.filter(|link| link.node == master).map(|link| link.fault.to_string());
        Some(cause.into_iter().fold(diagnostic, Diagnostic::cause).master(Some(name)))
    }

    /// Describes the *symptoms* of the voters and of this node: the faults that each reports about itself, such as a
    /// failing disk or link.
    fn symptoms_of(&self, voters: &[NodeId], members: &[Member]) -> Vec<String> {
        let own = self.identity().node;
        let is_relevant = |member: &&Member| {
            member.presence == Presence::Alive && (member.node == own || voters.contains(&member.node))
        };
        let in_words = |member: &Member| {
            self.last_alarms(member.node).symptoms.in_words(&member.name, |node| name_of(members, node))
        };
        members.iter().filter(is_relevant).flat_map(in_words).flatten().collect()
    }
}

/// Describes voters that lack writes which the node `witness` has seen, with the remedy.
pub(crate) fn gone_back(witness: &str) -> Diagnostic {
    let witness = witness.escape_debug();
    let message = format!("the voters have gone back in time: most of them lack writes of which {witness} knows");
    Diagnostic::new(Code::NoQuorum, message).hint(format!(
        "their disks were probably restored from snapshots; keep all data directories, and start every voter that was \
         not restored; if there is none, stop all nodes, {RECOVER}"
    ))
}

/// Adds to a diagnostic the names of the join list that cannot be looked up, if there are any, each with the reason.
fn with_lookups(mut why: Diagnostic, unresolved: &[(String, String)]) -> Diagnostic {
    let Some((first, _)) = unresolved.first() else { return why };
    why.message = format!("{}; {first} cannot be looked up", why.message);
    let why = unresolved.iter().fold(why, |why, (name, reason)| why.cause(format!("{name}  {reason}")));
    why.hint(
        "correct the name in `--join`, or check the name server; if the name exists only while its node runs, \
         start that node",
    )
}

/// Adds to a diagnostic that links fail because of the validity dates of certificates. Gossip checks no dates, so all
/// nodes may look alive.
fn with_clocks(mut why: Diagnostic) -> Diagnostic {
    why.message = format!("{}; {CLOCKS}", why.message);
    let otherwise = why.hint.take().map(|hint| format!("; if this node's clock is correct: {hint}"));
    why.cause(format!("the clock of this node shows {}", utc(unix_time()))).hint(format!(
        "set the clocks of all nodes, which may differ by an hour at most, and renew an expired --tls-cert{}",
        otherwise.unwrap_or_default()
    ))
}

/// Adds to a diagnostic that links fail because of the secret. The other nodes are running, so a recovery would create
/// a second cluster.
fn with_secret(mut why: Diagnostic) -> Diagnostic {
    why.message = format!("{}; {SECRET}", why.message);
    why.hint(
        "give all nodes the same `--secret` file and `--cluster` name; a node that was down while the secret was \
         replaced needs the new file; the log of this node names the addresses",
    )
}

/// Remedy for a missing majority of voters.
const START_VOTERS: &str =
    "start the missing voters with their data; until then, `--stale` reads this node's data (`?stale` over HTTP)";

/// Remedy if enough voters are alive, but their disks or links have faults.
const SEE_PROBLEMS: &str =
    "try again; if it keeps failing, repair these faults: `tenure status` gives a remedy for each";

/// Introduces `RECOVER` in the hints for a bootstrap. A node with an empty directory cannot tell if another node still
/// has the data of an earlier cluster. That data must be recovered, so the hints name this case before a new cluster.
const LOST: &str = "if a majority of the nodes permanently lost their data: ";

/// Remedy for a cluster that has lost the disks of a majority. A second recovery would create a second cluster.
const RECOVER: &str = "compare the data directories with `tenure node recover --dry-run`, recover only the one with \
     the newest last entry, and let the other nodes join it with new directories";

/// Logs the reason of a wait, once for each reason, until the node is in a working cluster.
pub(crate) async fn log_until_ready(node: Weak<dyn NodeAccess>) {
    let mut last_logged = String::new();
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(node) = node.upgrade().filter(|node| !node.is_leaving()) else { return };
        // The node may have become ready between two checks. If it has no master at this check, the cause is a later
        // election or the shutdown of its cluster, which is not this function's concern.
        if node.readiness().has_been_ready.load(Ordering::Relaxed) {
            return;
        }
        let Some(status) = node.status().await else { continue };
        if status.waits_for.is_none() && status.leader.is_some() && status.master_fresh {
            return;
        }
        if status.waits_for.is_none() && status.cluster == ClusterId::NONE {
            continue;
        }
        let wait = node.explain_no_master(&status, "there is no master at the moment");
        if wait.message != last_logged {
            tracing::warn!("not ready: {}", wait.in_a_line());
            last_logged = wait.message;
        }
    }
}

/// The reason for links that fail because of the dates in certificates.
pub(crate) const CLOCKS: &str = "links fail because a clock is wrong or a certificate has expired";

/// The reason for links that fail because the certificates have different issuers.
pub(crate) const SECRET: &str = "links fail because another node has a different secret or cluster name";

/// Remedy for a node that looks for its cluster at old addresses.
const MOVED: &str = "if the cluster runs at other addresses, start this node again with `--join` and one of them";

/// Interval between two checks. Shorter waits are not logged.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wait_has_a_remedy() {
        let hint = |wait| in_words(&wait).hint.expect("something helps");
        assert!(
            in_words(&BootstrapWait::Answers(vec!["b:1".into(), "c:1".into()]))
                .message
                .contains("no answer yet from b:1, c:1")
        );
        assert!(hint(BootstrapWait::Founder("a:1".into())).contains("--without a:1"));
        assert!(hint(BootstrapWait::Master).contains("stop this node"));
        for wait in
            [BootstrapWait::Answers(vec!["b:1".into()]), BootstrapWait::Founder("a:1".into()), BootstrapWait::Master]
        {
            let hint = hint(wait);
            let (recover, empty) = (hint.find("node recover"), hint.find("--without").or(hint.find("move `members`")));
            assert!(recover.expect("data is left") < empty.expect("nothing is left"), "{hint}");
        }
        assert!(
            hint(BootstrapWait::Majority { founder: Some("a:1".into()) })
                .contains("a:1 is permanently lost, start a new one there")
        );
        assert!(!hint(BootstrapWait::Majority { founder: None }).contains("lost"), "it is this node itself");
    }

    #[test]
    fn a_failed_lookup_is_named_instead_of_the_remedies_for_an_absent_node() {
        let wait = in_words(&BootstrapWait::Founder("a:1".into()));
        assert_eq!(with_lookups(wait.clone(), &[]).hint, wait.hint);
        let why = with_lookups(wait, &[("a:1".into(), "no such name".into())]);
        assert!(why.message.ends_with("a:1 cannot be looked up") && why.causes == ["a:1  no such name"], "{why:?}");
        assert!(!why.hint.unwrap().contains("recover"));
    }

    #[test]
    fn a_wrong_clock_comes_before_the_other_remedies() {
        let why = with_clocks(in_words(&BootstrapWait::Master));
        assert!(why.message.contains("a clock is wrong") && why.causes[0].ends_with(" UTC"), "{why:?}");
        let hint = why.hint.unwrap();
        assert!(hint.starts_with("set the clocks") && hint.contains("stop this node"), "{hint}");
    }
}
