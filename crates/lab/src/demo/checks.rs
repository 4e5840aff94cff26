//! The checks at the end of the demo.
//!
//! `tenure demo` renders frames, one task each, while it injects faults. Afterwards each function here checks one
//! promise of the cluster, and returns a line for the user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Status, TaskEventKind};
use tenure_harness::Processes;
use tenure_render::{FRAMES, golden};

use super::faults::{DemoFault, Late};
use super::job::{self, Result as FrameResult};

/// One check and its result.
#[derive(Clone, Debug)]
pub(super) struct DemoCheck {
    pub(super) name: &'static str,
    pub(super) pass: bool,
    pub(super) text: String,
}

/// Checks that every frame exists and matches the checksum in the source.
pub(super) fn frames(results: &BTreeMap<u32, FrameResult>) -> DemoCheck {
    // `golden` lists the expected checksums of the frames, in order.
    let wrong: Vec<String> = golden()
        .enumerate()
        .filter_map(|(number, sum)| {
            let result = results.get(&u32::try_from(number).expect("a few dozen"));
            match result.map(|result| &result.drawn) {
                Some(Ok(frame)) if frame.sha256() == sum => None,
                Some(Ok(_)) => Some(format!("frame {number} differs")),
                Some(Err(why)) => Some(format!("frame {number}: {why}")),
                None => Some(format!("frame {number} is missing")),
            }
        })
        .collect();
    let good = FRAMES as usize - wrong.len();
    let mut text = format!("{good} of {FRAMES} frames have the expected SHA-256 checksum");
    if let Some(first) = wrong.first() {
        text = format!("{text} ({first})");
    }
    DemoCheck { name: "frames", pass: wrong.is_empty(), text }
}

/// Checks that every task has exactly one recorded result, by the histories of the tasks and by the cluster's count.
pub(super) async fn results(cluster: &Cluster, results: &BTreeMap<u32, FrameResult>) -> Result<DemoCheck, Diagnostic> {
    let (mut recorded, mut attempts, mut duplicates) = (0, 0, 0);
    for result in results.values() {
        let history = job::history(cluster, &result.task).await?;
        let count = |event: TaskEventKind| history.iter().filter(|line| line.event == event).count();
        recorded += count(TaskEventKind::Done);
        attempts += count(TaskEventKind::Assigned);
        duplicates += count(TaskEventKind::Done).saturating_sub(1);
    }
    let counted = counted(cluster).await?;
    let pass = recorded == FRAMES as usize && duplicates == 0 && counted == Some(FRAMES.into());
    let mut text =
        format!("{recorded} results recorded for {FRAMES} tasks · {attempts} attempts · {duplicates} duplicates");
    if counted != Some(FRAMES.into()) {
        text = format!("{text} (the cluster counts {})", counted.map_or("?".into(), |count| count.to_string()));
    }
    Ok(DemoCheck { name: "results", pass, text })
}

/// Returns the number of results that the cluster has recorded, by its own count. A node reports what it has applied,
/// which may be a moment behind another node. So a number that is too small is requested again, and one that is too
/// large is returned immediately.
async fn counted(cluster: &Cluster) -> Result<Option<u64>, Diagnostic> {
    let begin = Instant::now();
    loop {
        let status = cluster.fetch(status::STATUS.at(())).await?;
        let counted = status.tasks.map(|tasks| tasks.results_recorded);
        if counted >= Some(FRAMES.into()) || begin.elapsed() > TIMEOUT {
            return Ok(counted);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks that a late result was refused. The fault `Pause` freezes the master, whose result for a frame then arrives
/// too late; `late` is that refusal, if the demo has seen it. Returns `None` if there was no pause.
pub(super) fn late(faults: &BTreeSet<DemoFault>, late: Option<&Late>) -> Option<DemoCheck> {
    faults.contains(&DemoFault::Pause).then(|| match late {
        Some(late) => {
            DemoCheck { name: "late-result", pass: true, text: format!("1 late result refused ({})", late.task) }
        }
        None => DemoCheck { name: "late-result", pass: false, text: "no late result was refused".into() },
    })
}

/// Checks that no epoch had two masters. `leaders` has the nodes that were seen as master in each epoch.
pub(super) fn masters(leaders: &BTreeMap<u64, BTreeSet<usize>>) -> DemoCheck {
    let duplicates: Vec<u64> = leaders.iter().filter(|(_, nodes)| nodes.len() > 1).map(|(epoch, _)| *epoch).collect();
    let text = match duplicates.first() {
        None => format!("never two masters in one epoch (epochs seen: {})", leaders.len()),
        Some(epoch) => format!("two masters in epoch {epoch}"),
    };
    DemoCheck { name: "masters", pass: duplicates.is_empty() && !leaders.is_empty(), text }
}

/// Checks that all nodes hold the same state. They are compared at the same index of the log, which each of them must
/// reach first.
pub(super) async fn states(processes: &Processes) -> DemoCheck {
    let begin = Instant::now();
    let mut text = "the nodes were never seen at the same log index, so their states could not be compared".to_owned();
    while begin.elapsed() < TIMEOUT {
        let requests = (0..processes.len()).map(|index| processes.status(index));
        let statuses = futures_util::future::join_all(requests).await;
        let Some(statuses) = statuses.into_iter().collect::<Option<Vec<Status>>>() else {
            text = "not every node answers".into();
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let first = &statuses[0];
        if statuses.iter().all(|status| status.applied == first.applied) {
            let is_same = |status: &Status| status.state_hash == first.state_hash && status.revision == first.revision;
            let pass = statuses.iter().all(is_same);
            let names: Vec<&str> = (0..processes.len()).map(|index| processes.label(index)).collect();
            let word = if pass { "identical" } else { "different" };
            let Status { revision, state_hash, .. } = first;
            text = format!("state of {} {word} at revision {revision} (digest {state_hash})", names.join(", "));
            return DemoCheck { name: "states", pass, text };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    DemoCheck { name: "states", pass: false, text }
}

const TIMEOUT: Duration = Duration::from_secs(20);

/// Pause between two checks. It divides no timer interval of the nodes, so that the checks do not always coincide with
/// a change.
const POLL_INTERVAL: Duration = Duration::from_millis(37);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_that_led_in_one_epoch_fail_the_check() {
        let one = BTreeMap::from([(1, BTreeSet::from([0])), (2, BTreeSet::from([1]))]);
        assert!(masters(&one).pass);
        let two = BTreeMap::from([(1, BTreeSet::from([0, 2]))]);
        assert!(!masters(&two).pass && masters(&two).text.contains("epoch 1"));
        assert!(!masters(&BTreeMap::new()).pass, "nobody was seen leading: nothing is proven");
    }

    #[test]
    fn a_frame_that_is_missing_fails_the_check_by_name() {
        let check = frames(&BTreeMap::new());
        assert!(!check.pass && check.text.contains("0 of 48") && check.text.contains("frame 0 is missing"));
    }
}
