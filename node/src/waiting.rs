//! Messages for a node that waits for other nodes or an operator. They give the reason and a remedy, and appear in the
//! log, the status and HTTP answers.

use std::sync::Weak;
use std::time::Duration;

use protocol::ClusterId;
use protocol::founding::Wait;

use crate::diagnostic::{Code, Diagnostic};
use crate::node_access::NodeAccess;
use crate::readiness::in_a_line;

/// Describes a wait, with a remedy.
pub(crate) fn in_words(wait: &Wait) -> Diagnostic {
    let (why, hint) = match wait {
        Wait::Answers(silent) => (
            format!("waiting to create the cluster: no answer yet from {}", silent.join(", ")),
            format!(
                "start the nodes there; {MOVED}; {LOST}{RECOVER}; if there never was a cluster: \
                 `tenure node found --without ADDRESS`"
            ),
        ),
        Wait::Founder(founder) => (
            format!(
                "waiting for {founder}, the first address of the join list, to create the cluster or admit this node"
            ),
            format!(
                "start that node, or check what it waits for; {MOVED}; {LOST}{RECOVER}; if there never was a cluster: \
                 `tenure node found --without {founder}` at the next node of the list"
            ),
        ),
        Wait::Master => (
            "a cluster of this name exists already: this node joins it as soon as its master answers".into(),
            format!(
                "start the nodes of that cluster with their data folders; {MOVED}; {LOST}{RECOVER}; if no data is left \
                 anywhere: stop this node, move `members` and `*.damaged-*` out of its data folder, and start it again"
            ),
        ),
        Wait::Majority { founder } => (
            "waiting for a master of the new cluster: a majority of its voters must be running".into(),
            match founder {
                None => "start the other nodes of the join list".into(),
                Some(founder) => format!(
                    "start the other nodes of the join list; if the one at {founder} is lost for good, start a new \
                     one there with an empty data folder"
                ),
            },
        ),
    };
    Diagnostic::new(Code::NoQuorum, why).hint(hint)
}

/// Introduces the remedy for lost data. Some nodes have empty folders, but one still has data. A new cluster beside it
/// would be wrong.
const LOST: &str = "if a majority of the nodes lost their data for good: ";

/// Remedy for a cluster that has lost the disks of a majority. A second recovery would create a second cluster.
pub(crate) const RECOVER: &str = "compare the data folders with `tenure node recover --dry-run`, \
    recover only the one with the newest last entry, and let the other nodes join it with new folders";

/// Logs the reason of a wait, once for each reason, until the node is in a working cluster.
pub(crate) async fn say(node: Weak<dyn NodeAccess>) {
    let mut told = String::new();
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(node) = node.upgrade().filter(|node| !node.is_leaving()) else { return };
        let Some(status) = node.status().await else { continue };
        if status.waits_for.is_none() && status.leader.is_some() && status.master_fresh {
            return;
        }
        if status.waits_for.is_none() && status.cluster == ClusterId::NONE {
            continue;
        }
        let wait = node.unled(&status, "there is no master at the moment");
        if wait.message != told {
            tracing::warn!("not ready: {}", in_a_line(&wait));
            told = wait.message;
        }
    }
}

/// Remedy for a node that looks for its cluster at old addresses.
const MOVED: &str = "if the cluster runs at other addresses, start this node again with `--join` and one of them";

/// Interval between two checks. Shorter waits are not logged.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_waits_says_what_helps() {
        let hint = |wait| in_words(&wait).hint.expect("something helps");
        assert!(
            in_words(&Wait::Answers(vec!["b:1".into(), "c:1".into()])).message.contains("no answer yet from b:1, c:1")
        );
        assert!(hint(Wait::Founder("a:1".into())).contains("--without a:1"));
        assert!(hint(Wait::Master).contains("stop this node"));
        for wait in [Wait::Answers(vec!["b:1".into()]), Wait::Founder("a:1".into()), Wait::Master] {
            let hint = hint(wait);
            let (recover, empty) = (hint.find("node recover"), hint.find("--without").or(hint.find("move `members`")));
            assert!(recover.expect("data is left") < empty.expect("nothing is left"), "{hint}");
        }
        assert!(
            hint(Wait::Majority { founder: Some("a:1".into()) })
                .contains("a:1 is lost for good, start a new one there")
        );
        assert!(!hint(Wait::Majority { founder: None }).contains("lost"), "it is this node itself");
    }
}
