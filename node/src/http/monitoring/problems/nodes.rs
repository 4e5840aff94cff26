//! Checks of the nodes: the master, disks, certificates and outputs.
//!
//! These checks are a part of the cluster's list of problems. Each node publishes its own *alarms* by gossip, so any
//! node can report them for the whole cluster. The *store* here is the output store, a shared directory or a bucket.
//!
//! `master`, `master_changes` and `alarms` are the checks, and add their findings to a report. The other functions each
//! describe one problem. `warning` builds a problem from its code, the name of the affected node (empty for the whole
//! cluster), a message and a hint. `critical_if` raises its severity.

use std::time::{Duration, Instant};

use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse::duration_text;
use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::replica::Status;
use tenure_sdk::handler::exec;

use super::report::{ProblemReport, critical_if, warning};
use crate::cluster::node_access::{NodeAccess, Presence};
use crate::cluster::waiting;
use crate::files::LostOutputs;
use crate::files::store::StoreFault;
use crate::http::access::admission;
use crate::http::cluster::masters;

pub(super) fn master(node: &dyn NodeAccess, status: &Status, report: &ProblemReport) {
    // This node has not heard from a master recently.
    if !status.master_fresh {
        let Diagnostic { message, hint, .. } = node.explain_no_master(status, "there is no master");
        report.add(critical_if(true, warning(ProblemCode::NoMaster, "", message, hint.unwrap_or_default())));
    }
}

/// Reports voters whose disks have gone back in time.
pub(super) fn gone_back(node: &dyn NodeAccess, status: &Status, report: &ProblemReport) {
    if let Some(witness) = status.gone_back.map(|witness| node.name_of(witness)) {
        let Diagnostic { message, hint, .. } = waiting::gone_back(&witness);
        report.add(critical_if(true, warning(ProblemCode::GoneBack, &witness, message, hint.unwrap_or_default())));
    }
}

/// Reports the nodes whose clocks differ from the clocks of most voters.
pub(super) fn clocks(node: &dyn NodeAccess, status: &Status, report: &ProblemReport) {
    for clock in &status.wrong_clocks {
        let name = node.name_of(clock.node);
        let by = duration_text(Duration::from_secs((clock.ahead_ms.unsigned_abs() + 500) / 1000));
        let direction = if clock.ahead_ms > 0 { "ahead of" } else { "behind" };
        let message = format!("the clock of {} is {by} {direction} the clocks of most voters", name.escape_debug());
        let hint = "synchronise it, for example with `timedatectl set-ntp true` on its machine";
        report.add(warning(ProblemCode::Clock, &name, message, hint));
    }
}

/// Reports a master that is often lost. Leadership transfers, as in a rolling restart, do not count.
pub(super) fn master_changes(masters: &masters::MasterHistory, report: &ProblemReport) {
    if let changes @ 4.. = masters.changes(Instant::now(), MASTER_CHANGE_WINDOW) {
        let message = format!("the voters have lost their master {changes} times within 15 minutes");
        let hint = "`tenure events` says why; look for slow disks and links, overloaded machines, and nodes that crash";
        report.add(warning(ProblemCode::MasterChanges, "", message, hint));
    }
}

pub(super) fn alarms(node: &dyn NodeAccess, report: &ProblemReport) {
    // The first member is this node. If it is alone, a single copy of each output is normal.
    let has_other_nodes = node.members().iter().skip(1).any(|member| member.presence != Presence::Left);
    let mut lost = None;
    for (name, alarms) in node.alarms() {
        let found = [
            alarms.disk_percent.map(|percent| disk(&name, percent)),
            alarms.certificate_days.map(|days| certificate(&name, days)),
            alarms.sole_outputs.filter(|_| has_other_nodes).map(|count| one_copy(&name, count)),
            alarms.store.map(|fault| store(&name, fault)),
            alarms.is_archive_failing.then(|| super::archive::failing(&name)),
            alarms.lacks_scratch_space.then(|| scratch_space(&name)),
            alarms.start_error.map(|number| start_error(&name, number)),
        ];
        found.into_iter().flatten().for_each(|problem| report.add(problem));
        // Several nodes may have found the same losses.
        lost = lost.max(alarms.lost_outputs);
    }
    // The caller may see commands if the prefix of its token covers their task type.
    lost.into_iter().for_each(|lost| report.add(lost_outputs(lost, admission::covers(exec::KIND))));
}

fn disk(name: &str, percent: u8) -> ClusterProblem {
    let message = format!("the disk of {} is {percent} % full", name.escape_debug());
    let hint = "free space on the disk of its data directory: the node needs a reserve of the log's size, \
                deletes task logs and history to keep it, and accepts no writes once the disk is full";
    critical_if(percent >= 99, warning(ProblemCode::Disk, name, message, hint))
}

fn scratch_space(name: &str) -> ClusterProblem {
    let message = format!("{} has declined a command for lack of space for its files", name.escape_debug());
    let hint = "free space in the node's TMPDIR (by default /var/tmp), or set TMPDIR to a larger disk";
    warning(ProblemCode::Disk, name, message, hint)
}

fn start_error(name: &str, number: u8) -> ClusterProblem {
    let error = std::io::Error::from_raw_os_error(number.into());
    let message = format!("{} cannot start commands, and leaves them to other workers: {error}", name.escape_debug());
    let hint = "check the node's limits on open files and processes, its memory, and its data directory";
    warning(ProblemCode::FailingWorker, name, message, hint)
}

fn certificate(name: &str, days: u8) -> ClusterProblem {
    let end = match days {
        0 => "has expired, or is not valid".to_owned(),
        days => format!("expires within {}", counted(days, "day")),
    };
    let message = format!("the certificate of {} {end}", name.escape_debug());
    let hint = "renew it, or its CA certificate if that expires first; then send the node SIGHUP";
    critical_if(days <= 1, warning(ProblemCode::Certificate, name, message, hint))
}

fn one_copy(name: &str, count: u32) -> ClusterProblem {
    let message = format!("{} has the only copy of {}", name.escape_debug(), counted(count, "output"));
    let hint = "a copy needs another voter with free space, or `tenure node --store`; `tenure job attach \
         --results` saves outputs; if the node is down, start it or remove it";
    warning(ProblemCode::OneCopy, name, message, hint)
}

/// Returns the problem for outputs that no node has. It names a task only to a caller who may see commands.
fn lost_outputs(LostOutputs { count, first }: LostOutputs, may_see_commands: bool) -> ClusterProblem {
    let task = may_see_commands.then(|| first.to_string());
    let which = match (&task, count) {
        (None, _) => counted(count, "task"),
        (Some(task), ..=1) => task.clone(),
        (Some(task), _) => format!("{task} and {}", counted(count - 1, "other task")),
    };
    let message = format!("no running node has the output of {which}");
    let hint = "if a node or the store is down, start it; otherwise run the commands again, and remove the old tasks \
         with `tenure task erase` or `tenure job rm`; `tenure job get` counts the missing outputs of a job";
    ClusterProblem { task, ..warning(ProblemCode::LostOutputs, "", message, hint) }
}

fn store(name: &str, fault: StoreFault) -> ClusterProblem {
    let (state, hint) = match fault {
        StoreFault::Away => ("cannot be reached", "check the mount or the endpoint; the node's log has the error"),
        StoreFault::Full => ("is full", "give it more space, or remove jobs with `tenure job rm`"),
        StoreFault::Denied => {
            ("refuses access", "check the directory's permissions, or the keys of `tenure node --store-config`")
        }
        StoreFault::Unshared => {
            ("is not seen by another voter", "give all voters the same `tenure node --store`, and check their mounts")
        }
    };
    warning(ProblemCode::Store, name, format!("the store of {} {state}", name.escape_debug()), hint)
}

/// The time for which a change of the master counts.
const MASTER_CHANGE_WINDOW: Duration = Duration::from_mins(15);

#[cfg(test)]
mod tests {
    use tenure_api::types::Severity::{Critical, Warning};
    use tenure_protocol::{Epoch, NodeId};

    use super::*;

    #[test]
    fn the_fourth_change_of_the_master_is_a_warning() {
        let masters = masters::MasterHistory::default();
        for changes in 0..=4 {
            masters.note(Instant::now(), Some((NodeId(1), Epoch(changes))), true);
            let report = ProblemReport::new(Duration::ZERO);
            master_changes(&masters, &report);
            let found = report.finish().problems.pop().map(|problem| (problem.code, problem.severity));
            assert_eq!(found, (changes == 4).then_some((ProblemCode::MasterChanges, Warning)));
        }
    }

    #[test]
    fn changes_of_the_master_count_for_fifteen_minutes() {
        let (masters, begin) = (masters::MasterHistory::default(), Instant::now());
        (0..=4).for_each(|epoch| masters.note(begin, Some((NodeId(1), Epoch(epoch))), true));
        assert_eq!(
            [14, 16].map(|minutes| masters.changes(begin + Duration::from_mins(minutes), MASTER_CHANGE_WINDOW)),
            [4, 0]
        );
    }

    #[test]
    fn disks_and_certificates_become_critical_just_before_their_end() {
        assert_eq!([98, 99].map(|percent| disk("n1", percent).severity), [Warning, Critical]);
        assert_eq!([2, 1, 0].map(|days| certificate("n1", days).severity), [Warning, Critical, Critical]);
    }
}
