//! The replica's part in the [archive](crate::archive): it passes work to its archiver, and as leader it turns the
//! reports of all archivers into commands.
//!
//! Suppose that a new bundle of finished tasks is to be archived. The archiver of each voter writes the bundle's file,
//! and its node reports that to the leader. When a quorum has reported the bundle, the leader logs it as *stored*, and
//! only then do its tasks leave memory.
//!
//! Bundles have consecutive *serial numbers*, and the *catalog* is the replicated list of the bundles. A node's report
//! contains the archive settings that the node wants, and two serial numbers:
//!
//! * `written`: up to this number, the node has the bundles that still wait for a quorum.
//! * `complete`: up to this number, the node has all bundles, except for those that no voter has.
//!
//! For example, if the bundles up to 10 are stored, a new voter may report `written: 11` and `complete: 4`. It has
//! written the new bundle 11, but is still copying older files. `written` decides when a bundle is stored, and
//! `complete` decides whether the voters may change.
//!
//! `take_archive_work` feeds the archiver, and `on_archive` receives the reports. `advance_archiving` forwards this
//! node's report or, on the master, calls `propose_archive_command`. Before the voters change, the master asks
//! `archive_allows`. During such a change the configuration is *joint*: its two *halves* are the new voters and the old
//! ones (`outgoing`).
//!
//! # Invariants
//!
//! * A bundle is logged as stored only if a quorum of the voters has reported it, in both halves of a joint
//!   configuration (A1 in `docs/internals/rules.md`).
//! * The voters change only if the files stay as safe as before: a quorum of the new voters has all files, or at least
//!   as many new voters as old ones (A2). `keeps_files` also covers the case that no voter has all files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Replica;
use super::batch::WaitingRequest;
use crate::archive::{
    ArchiveCommand, ArchiveHolders, ArchiveRead, ArchiveSettings, ArchiveStats, ArchiveWork, Losses, Message,
    PendingArchiveRead, ReplicaView, Report,
};
use crate::client::Denied;
use crate::effects::{Effects, Part};
use crate::mutants::{Bug, is_on};
use crate::sorting::OrderBy as _;
use crate::types::{Epoch, Nanos, NodeId};
use tenure_state::Command;

/// The work for the archiver, and the reports of all archivers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Archiving {
    /// The work that the caller has not taken yet. `None` if this node has no archiver.
    work: Option<Vec<ArchiveWork>>,
    /// The facts that were last passed to the archiver, as `((stamp, quota), holders)`. The catalog's stamp changes
    /// when a file must be written or removed. The holders are the nodes that must have the files.
    told: Option<((u64, u64), ArchiveHolders)>,
    /// The files of which no voter has an intact copy, as the archiver of this node has found them.
    losses: Losses,
    /// This node's report, and the reports that it has received as the leader of `epoch`.
    reports: BTreeMap<NodeId, Report>,
    epoch: Epoch,
    /// The time at which each of the reports arrived.
    reported_at: BTreeMap<NodeId, Nanos>,
    /// The time at which this node repeats its report or, as the leader, evaluates all reports.
    due_at: Nanos,
    /// The greatest serial number that this node has proposed as stored.
    proposed: u64,
    /// The last proposal, and the time at which it may be repeated.
    in_flight: Option<(ArchiveCommand, Nanos)>,
    /// True while a change of the voters waits for files.
    is_change_waiting: bool,
}

impl Replica {
    /// Begins to collect work for an archiver. Call it before the first step.
    pub fn follow_archive(&mut self) {
        self.archiving.work = Some(Vec::new());
    }

    /// Returns the work for the archiver since the last call.
    pub fn take_archive_work(&mut self) -> Vec<ArchiveWork> {
        // This node is *dismissed* if it is neither a voter nor a learner. It also needs recent contact with a master,
        // because its view of its own role could otherwise be outdated.
        let is_dismissed = self.part() == Part::Outside && self.is_master_fresh(self.now);
        // A dismissed node offers its files to the master before it deletes them.
        let master = self.known_master.map(|it| it.node).filter(|_| is_dismissed);
        let Some(work) = &mut self.archiving.work else { return Vec::new() };

        // Send the archiver a new view only if one of these facts differs from what it was last told.
        let (catalog, roster) = (self.state.catalog(), self.state.roster());
        let quota = self.state.quota().0;
        let is_archiver_up_to_date = self.archiving.told.as_ref().is_some_and(|(stamp_and_quota, told)| {
            (*stamp_and_quota, &told.voters, &told.learners, told.is_dismissed, told.master)
                == ((catalog.stamp(), quota), &roster.voters, &roster.learners, is_dismissed, master)
        });
        if !is_archiver_up_to_date {
            let holders = ArchiveHolders {
                voters: roster.voters.clone(),
                learners: roster.learners.clone(),
                is_dismissed,
                master,
            };
            self.archiving.told = Some(((catalog.stamp(), quota), holders.clone()));
            work.push(ArchiveWork::Follow(Box::new(ReplicaView { catalog: catalog.clone(), holders, quota })));
        }
        std::mem::take(work)
    }

    /// Passes a client's read of the archive to the archiver. Without an archiver, the client has to ask another node.
    pub(super) fn ask_archive(&mut self, waiter: WaitingRequest, read: ArchiveRead, effects: &mut Effects) {
        let question = PendingArchiveRead { read, origin: waiter.origin, from: waiter.from, leader: self.leader() };
        match &mut self.archiving.work {
            Some(work) => work.push(ArchiveWork::Read(Box::new(question))),
            None => self.respond(waiter, Err(Denied::NotMaster), effects),
        }
    }

    /// Adds the lost files to the statistics. The statistics come from the replicated state, which does not know what
    /// is on the disks.
    pub(super) fn with_losses(&self, mut stats: Box<ArchiveStats>) -> Box<ArchiveStats> {
        let Losses { tasks, files, first_files } = self.archiving.losses.clone();
        (stats.lost_tasks, stats.lost_files, stats.first_lost_files) = (tasks, files, first_files);
        stats
    }

    /// Handles a message from an archiver. Reports and this node's losses stay here, and all else goes to the archiver.
    pub(super) fn on_archive(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Report(report) => {
                self.forget_old_reports();
                self.archiving.reports.insert(from, report);
                self.archiving.reported_at.insert(from, self.now);
                self.archiving.due_at = Nanos(0);
            }
            Message::Losses(losses) if from == self.node => self.archiving.losses = losses,
            message => {
                self.archiving.work.iter_mut().for_each(|work| work.push(ArchiveWork::Message(from, message.clone())))
            }
        }
    }

    /// Sends the report of this node to the leader, or decides as the leader. It needs no timer, because heartbeats
    /// cause regular steps.
    pub(super) fn advance_archiving(&mut self, now: Nanos, effects: &mut Effects) {
        if self.archiving.reports.is_empty() || self.is_below_floor() {
            return;
        }
        self.forget_old_reports();
        if now < self.archiving.due_at {
            return;
        }
        // `mastering` is set while this node is the master.
        if self.mastering.is_some() {
            self.archiving.due_at = now + self.profile.election_timeout;
            self.propose_archive_command(now);
        } else if let Some(leader) = self.consensus.leader().filter(|leader| *leader != self.node)
            && let Some(report) = self.archiving.reports.get(&self.node).filter(|_| self.part() != Part::Outside)
        {
            let catalog = self.state.catalog();
            // A report that the leader has yet to act on is repeated sooner.
            let is_awaited = report.written > catalog.stored_through() || report.settings != catalog.settings();
            self.archiving.due_at = now + if is_awaited { self.profile.renewal } else { REPORT_EVERY };
            effects.send(leader, Message::Report(*report));
        }
    }

    /// Forgets the other nodes' reports when the epoch changes, because they may be outdated by the time this node
    /// leads again.
    fn forget_old_reports(&mut self) {
        let epoch = self.consensus.epoch();
        if std::mem::replace(&mut self.archiving.epoch, epoch) != epoch {
            self.archiving.reports.retain(|node, _| *node == self.node);
            self.archiving.reported_at.retain(|node, _| *node == self.node);
            self.archiving.due_at = Nanos(0);
        }
    }

    /// Proposes the bundles that a quorum has written as stored, or else the settings that the voters agree on.
    fn propose_archive_command(&mut self, now: Nanos) {
        let Some(conf) = self.consensus.conf() else { return };
        let (archiving, catalog) = (&self.archiving, self.state.catalog());
        let halves = [&conf.voters, &conf.outgoing].into_iter().filter(|half| !half.is_empty());
        // While the voters change, a bundle needs a quorum of the old voters and a quorum of the new ones.
        let through = halves.map(|half| archiving.written_by_quorum(half)).min().unwrap_or(0);
        let settings = archiving.settings_of(&conf.voters, catalog.settings(), catalog.stored_through());
        let command = if through > catalog.stored_through() {
            self.archiving.proposed = self.archiving.proposed.max(through);
            ArchiveCommand::Stored { through }
        } else if settings != catalog.settings() {
            ArchiveCommand::Configure(settings)
        } else {
            return;
        };
        if self.archiving.in_flight.is_none_or(|(last, until)| last != command || now >= until) {
            self.archiving.in_flight = Some((command, now + self.profile.election_timeout));
            // If the batch is full, a later check proposes it again.
            let _ = self.batch.push(Command::Archive(command), None);
        }
    }

    /// Returns true if these nodes may become the voters, as far as the files of the archive are concerned.
    pub(super) fn archive_allows(&mut self, now: Nanos, voters: &BTreeSet<NodeId>, effects: &mut Effects) -> bool {
        // Bundles that are only proposed as stored count, too, because their tasks are about to leave memory.
        let stored = self.state.catalog().stored_through().max(self.archiving.proposed);
        let old = self.consensus.conf().map_or(&[][..], |conf| &conf.voters);
        let is_unchanged = old.len() == voters.len() && old.iter().all(|node| voters.contains(node));
        let is_empty = self.state.catalog().bundles_from(0).next().is_none();
        if is_unchanged || stored == 0 || is_empty || is_on(Bug::LeavesArchiveBehind) {
            return true;
        }

        // A node is *displaced* if another one has replaced it. Its report is ignored, because its files are gone with
        // its disk.
        let old_voters = BTreeSet::from_iter(old.iter().copied());
        self.archiving
            .reports
            .retain(|node, _| *node == self.node || !self.known_nodes.is_displaced(*node, &old_voters));
        // These are the voters that have recently responded to this leader, and keep up with its log.
        let heard = self.consensus.heard(now);
        self.archiving.forget_voters_that_are_down(now, old, |node| *node == self.node || heard.contains(node));
        let is_allowed = self.archiving.keeps_files(stored, old, voters, |node| heard.contains(node));

        // Log the wait only when it begins.
        let was_waiting = std::mem::replace(&mut self.archiving.is_change_waiting, !is_allowed);
        if !was_waiting && !is_allowed {
            effects.note("the voters change as soon as enough of the new ones have copied the archive");
        }
        if !is_allowed {
            self.known_nodes.wait_for("the new voters to copy the archive");
        }
        is_allowed
    }
}

impl Archiving {
    /// Forgets the reports of the voters that have been down for a while. No node can copy their files, so a change
    /// that waited for them would leave the cluster without its spare voter for ever. A voter that is only slow for a
    /// moment keeps its report, because it may have the only copy of a file.
    fn forget_voters_that_are_down(&mut self, now: Nanos, voters: &[NodeId], is_working: impl Fn(&NodeId) -> bool) {
        for node in voters.iter().filter(|node| !is_working(node)) {
            if self.reported_at.get(node).is_some_and(|at| now.since(*at) > 2 * REPORT_EVERY) {
                self.reports.remove(node);
                self.reported_at.remove(node);
            }
        }
    }

    /// Returns true if the `new` voters have the bundles up to `stored` as safely as the `old` ones.
    fn keeps_files(
        &self,
        stored: u64,
        old: &[NodeId],
        new: &BTreeSet<NodeId>,
        is_working: impl Fn(&NodeId) -> bool,
    ) -> bool {
        // `None` means that the node has sent no report. If that is a working old voter, it probably has the files.
        let has_all_files = |node: &NodeId| self.reports.get(node).map(|report| report.complete >= stored);
        let old_copies = old.iter().filter(|node| has_all_files(node).unwrap_or(is_working(node))).count();
        let new_copies = new.iter().filter(|node| has_all_files(node) == Some(true)).count();
        if old_copies > 0 || new_copies > 0 {
            // The change must not reduce the number of complete copies, unless a quorum of the new voters has one.
            return new_copies >= old_copies.min(quorum(new.len()));
        }

        // No node has all files, for example because one file exists only on a voter that is down. Waiting for a
        // complete copy could take for ever, but a voter that leaves may have the only copy of another file. So allow
        // the change once the nodes have copied all that they can from each other, which shows in reports that all stop
        // at the same file. A report whose `written` is below `stored` is outdated, and does not count.
        let complete_up_to =
            |node| self.reports.get(node).filter(|report| report.written >= stored).map(|it| it.complete);
        let mut leaving = old.iter().filter(|node| is_working(node) && !new.contains(node));
        let staying = || new.iter().filter(|node| is_working(node) || !old.contains(node));
        leaving.all(|leaver| {
            complete_up_to(leaver).is_some() && staying().all(|node| complete_up_to(node) == complete_up_to(leaver))
        })
    }

    /// Returns the serial number up to which a quorum of these voters has written the bundles.
    fn written_by_quorum(&self, voters: &[NodeId]) -> u64 {
        let needed = if is_on(Bug::ArchivesOnOneDisk) { 1 } else { quorum(voters.len()) };
        // With the reports 5, 7 and 9, a quorum of two has written up to the second highest number, 7.
        self.reported(voters, |report| report.written).into_iter().nth_back(needed - 1).unwrap_or(0)
    }

    /// Returns the settings that follow from the reports. Each setting moves only as far as a majority of the voters
    /// wants. A report that has not reached the serial number `stored` may be older than the present settings, on which
    /// its proposal depends, so it counts as a vote for them.
    fn settings_of(&self, voters: &[NodeId], present: ArchiveSettings, stored: u64) -> ArchiveSettings {
        let wanted = |report: &Report| if report.written < stored { present } else { report.settings };
        ArchiveSettings {
            mode: self.agreed(voters, present.mode, |report| wanted(report).mode),
            retention: self.agreed(voters, present.retention, |report| wanted(report).retention),
            bytes: self.agreed(voters, present.bytes, |report| wanted(report).bytes),
        }
    }

    /// Returns the new value of one setting. For example, if the present value is 5 and three voters want 4, 7 and 9,
    /// the result is 7, because a majority wants at least 7. Without reports from a majority, the value stays.
    fn agreed<T: Ord + Copy>(&self, voters: &[NodeId], present: T, wanted: impl Fn(&Report) -> T) -> T {
        let (values, quorum) = (self.reported(voters, wanted), quorum(voters.len()));
        match values.len().checked_sub(quorum) {
            // A majority wants at least the first of these two, and a majority wants at most the second.
            Some(others) => present.max(values[others]).min(values[quorum - 1]),
            None => present,
        }
    }

    /// Returns one value from each report of these voters, in ascending order.
    fn reported<T: Ord + Copy>(&self, voters: &[NodeId], value: impl Fn(&Report) -> T) -> Vec<T> {
        let mut values: Vec<T> = voters.iter().filter_map(|node| self.reports.get(node)).map(value).collect();
        values.order_by_key(|value| *value);
        values
    }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The time after which a report is repeated although nothing waits for it.
const REPORT_EVERY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true if node 2 may become the only voter. Each report is `(written, complete)`, and 19 bundles are
    /// stored.
    fn may_shrink(reports: [(u64, u64); 2], is_first_working: bool) -> bool {
        let nodes = [NodeId(1), NodeId(2)];
        let reports = reports.map(|(written, complete)| Report { written, complete, ..Report::default() });
        let archiving = Archiving { reports: nodes.into_iter().zip(reports).collect(), ..Archiving::default() };
        archiving.keeps_files(19, &nodes, &[nodes[1]].into(), |node| is_first_working || *node == nodes[1])
    }

    #[test]
    fn new_voters_that_have_not_seen_the_catalog_do_not_lower_the_settings() {
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        let [present, lower] = [20, 1].map(|bytes| ArchiveSettings { bytes, ..ArchiveSettings::default() });
        let agreed = |written| {
            let reports = [(19, present), (written, lower), (written, lower)];
            let reports = reports.map(|(written, settings)| Report { written, settings, ..Report::default() });
            let archiving = Archiving { reports: nodes.into_iter().zip(reports).collect(), ..Archiving::default() };
            archiving.settings_of(&nodes, present, 19)
        };
        assert_eq!([agreed(0), agreed(19)], [present, lower]);
    }

    #[test]
    fn a_voter_stays_while_it_may_have_the_only_copy_of_a_file() {
        assert!(!may_shrink([(19, 19), (19, 15)], true));
        assert!(!may_shrink([(19, 6), (19, 15)], true), "each may have what the other lacks");
        assert!(!may_shrink([(18, 18), (19, 15)], true), "an old report has overtaken a newer one");
        assert!(!may_shrink([(18, 18), (19, 18)], true));
        assert!(may_shrink([(19, 6), (19, 19)], true));
    }

    #[test]
    fn a_dead_voter_is_replaced_although_no_other_node_has_one_of_its_files() {
        let nodes = [1, 2, 3, 4].map(NodeId);
        let reports = [6, 6, 19, 6].map(|complete| Report { written: 19, complete, ..Report::default() });
        let mut archiving = Archiving {
            reports: nodes.into_iter().zip(reports).collect(),
            reported_at: nodes.map(|node| (node, Nanos(0))).into(),
            ..Archiving::default()
        };
        let (old, new) = (&nodes[..3], BTreeSet::from([nodes[0], nodes[1], nodes[3]]));
        let is_working = |node: &NodeId| nodes[..2].contains(node);
        for (waited, is_allowed) in [(REPORT_EVERY, false), (3 * REPORT_EVERY, true)] {
            archiving.forget_voters_that_are_down(Nanos(0) + waited, old, is_working);
            assert_eq!(archiving.keeps_files(19, old, &new, is_working), is_allowed);
        }
    }

    #[test]
    fn a_lost_file_does_not_keep_the_voters_from_changing() {
        assert!(may_shrink([(19, 6), (19, 6)], true));
        assert!(may_shrink([(18, 18), (19, 6)], false));
    }
}
