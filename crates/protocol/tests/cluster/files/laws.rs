//! The laws of the files, which are rules O1 to O6 and O9 in `docs/internals/rules.md`.
//!
//! A fault may destroy any copy, also the last one. The laws are about the decisions of the nodes.

use tenure_protocol::files::FileLocation;
use tenure_state::{Answer, Query, TaskDetails, TaskPart};

use super::*;
use crate::checks::check::Verdict;

/// The facts that the laws remember.
#[derive(Default)]
pub(super) struct Evidence {
    /// The files that a second node has confirmed, or that have reached the shared store.
    pub(super) copied: BTreeSet<FileId>,
    /// The files of which any copy was damaged.
    pub(super) damaged: BTreeSet<FileId>,
    /// The files of which a short disk has evicted any copy.
    pub(super) evicted: BTreeSet<FileId>,
    /// The files whose last copy was deleted before their task had a result, each with a description of that step.
    deleted_early: BTreeMap<FileId, String>,
}

/// An ordered pass, with the state at the time of the order.
pub(super) struct WatchedPass {
    pass: MaintenancePass,
    /// `None` for the last hand-over of a shutdown.
    round: Option<u64>,
    /// The needed files on the disk.
    needed: Vec<FileId>,
    erased: BTreeSet<TaskId>,
    /// The nodes that have been drained ever since.
    drained: BTreeSet<NodeId>,
    /// The number of disks that were lost before.
    lost_disks: usize,
    /// True if a request has failed since, or if the node has at any time seen no undrained voter.
    has_excuse: bool,
}

impl World {
    /// Checks that a node does not remove the last copy of a file that is needed, or that a result will name (O5, O6).
    pub(super) fn check_removal(&mut self, at: usize, id: FileId, verb: &str) {
        if id.is_log() || self.exists(id) {
            return;
        }
        let violation = format!("O5 n{} {verb} the last copy of {id}, which is needed", at + 1);
        if self.is_needed(id) {
            self.judge(Err(violation));
        } else if self.task_details(id.task()).is_some_and(|task| !task.stage.is_final()) {
            self.files.laws.deleted_early.insert(id, violation);
        }
    }

    pub(super) fn check_early_deletions(&mut self) {
        let violation = self.files.laws.deleted_early.iter().find(|(id, _)| self.is_needed(**id));
        self.judge(violation.map_or(Ok(()), |(_, violation)| Err(violation.clone())));
    }

    /// Checks that an outcome waits for the copy of its output, unless the machine names an obstacle (O1).
    pub(super) fn check_copied_before_outcome(&mut self, at: usize, fence: Fence, response: Response) {
        if let Some(obstacle) = response.into_failure() {
            return self.show(at, || format!("reports an outcome without a copy: {obstacle}"));
        }
        let Some((_, FileRef { id, .. })) = self.files.outputs[&fence] else { return };
        let is_live = self.check.oracle.task(id.task()).is_some_and(|task| task.live == Some(fence));
        let Evidence { copied, damaged, .. } = &self.files.laws;
        if is_live && !copied.contains(&id) && !damaged.contains(&id) {
            self.judge(Err(format!("O1 n{} reports an outcome before {id} has a copy", at + 1)));
        }
    }

    /// Notes the files that a node confirms to a peer, and checks that it has not confirmed their erasure (O5).
    pub(super) fn check_confirmation(&mut self, at: usize, files: &[FileRef], intent: Intent, response: &Response) {
        let Response::Locations(locations) = response else { return };
        let confirmed =
            files.iter().zip(locations).filter(|(_, it)| **it == FileLocation::Here && intent != Intent::Look);
        for (&FileRef { id, .. }, _) in confirmed {
            self.files.laws.copied.insert(id);
            let Some(copy) = self.disk_mut(at).files.get_mut(&id) else { continue };
            copy.is_cached = false;
            if self.process(at).erased.contains(&id.task()) {
                self.judge(Err(format!("O5 {id} has come back to n{} after its erasure", at + 1)));
            }
        }
    }

    pub(super) fn watch_pass(&self, at: usize, pass: MaintenancePass, round: Option<u64>) -> WatchedPass {
        let kept = self.disk(at).files.iter().filter(|(id, copy)| !copy.is_cached && self.is_needed(**id));
        WatchedPass {
            pass,
            round,
            needed: kept.map(|(id, _)| *id).collect(),
            erased: self.erased_tasks(),
            drained: self.drained_nodes(),
            lost_disks: self.lost_disks(),
            // A stopping node reads the drains without a quorum.
            has_excuse: round.is_none(),
        }
    }

    /// Notes the changes that excuse a hand-over to a drained node.
    pub(super) fn follow_passes(&mut self, at: usize, surroundings: &Surroundings) {
        if self.process(at).passes.is_empty() {
            return;
        }
        let (drained, process) = (self.drained_nodes(), self.process(at));
        let has_choice = process.voters.iter().any(|it| !drained.contains(it) && surroundings.process(*it).is_some());
        let is_leaving = process.machine.is_leaving(surroundings);
        for pass in &mut process.passes {
            pass.has_excuse |= !has_choice || is_leaving || pass.drained != drained;
        }
    }

    pub(super) fn note_trouble(&mut self, at: usize) {
        self.process(at).passes.iter_mut().for_each(|pass| pass.has_excuse = true);
    }

    pub(super) fn judge_ended_passes(&mut self, at: usize) {
        for watched in std::mem::take(&mut self.process(at).passes) {
            let backlog = self.process(at).machine.backlog(watched.pass, watched.round.expect("it was ordered"));
            if backlog.is_working {
                self.process(at).passes.push(watched);
            } else {
                self.judge_pass(at, watched, backlog.obstacle);
            }
        }
    }

    /// Checks the promise of a pass that reports no obstacle.
    pub(super) fn judge_pass(&mut self, at: usize, watched: WatchedPass, obstacle: Option<String>) {
        let pass = watched.pass;
        if let Some(obstacle) = obstacle {
            return self.show(at, || format!("ends the pass {pass:?}: {obstacle}"));
        }
        self.show(at, || format!("completes the pass {pass:?}"));
        match pass {
            MaintenancePass::HandOver => self.judge(self.check_handed_over(at, &watched)),
            MaintenancePass::Erase => self.process(at).erased.extend(watched.erased),
            MaintenancePass::Repair => {}
        }
    }

    /// Checks that the store or another disk has each needed file durably, and not only drained nodes (O3).
    fn check_handed_over(&self, at: usize, watched: &WatchedPass) -> Verdict {
        let is_at_risk = |id: &&FileId| {
            self.is_needed(**id) && !self.files.store.contains(id) && !self.files.laws.damaged.contains(id)
        };
        for id in watched.needed.iter().filter(is_at_risk).filter(|_| watched.lost_disks == self.lost_disks()) {
            let is_safe = |copy: &DiskCopy| copy.is_durable && copy.dir != OutputDir::Spare;
            let others =
                (0..self.hosts.len()).filter(|it| *it != at && self.disk(*it).files.get(id).is_some_and(is_safe));
            let holders = Vec::from_iter(others.map(|other| self.hosts[other].id));
            if holders.is_empty() {
                return Err(format!("O3 n{} may leave, but no other disk keeps {id}", at + 1));
            }
            if !watched.has_excuse && holders.iter().all(|holder| watched.drained.contains(holder)) {
                return Err(format!("O3 n{} has handed {id} only to drained nodes", at + 1));
            }
        }
        Ok(())
    }

    /// Checks that the files come to rest after the faults.
    pub fn files_come_to_rest(&mut self) -> Verdict {
        if self.options.files.is_none() {
            return Ok(());
        }
        for _ in 0..REST_SECONDS {
            // Only a reader finds damage.
            for at in Vec::from_iter((0..self.hosts.len()).filter(|at| self.machine(*at).is_some())) {
                self.files.laws.damaged.clone().into_iter().for_each(|id| self.read_file(at, id));
            }
            self.run_until(self.time + SECOND)?;
            if self.check_rest().is_ok() {
                break;
            }
        }
        self.check_rest()
    }

    fn check_rest(&self) -> Verdict {
        let removed = &self.check.oracle.state.roster().removed;
        let (mut staying, mut others) = (Vec::new(), Vec::new());
        for at in (0..self.hosts.len()).filter(|at| self.hosts[*at].is_node) {
            let stays = self.machine(at).is_some() && !removed.contains(&self.hosts[at].id);
            if stays { &mut staying } else { &mut others }.push(at);
        }
        for &file in self.files.all.values() {
            let is_elsewhere = others.iter().any(|at| self.disk(*at).files.contains_key(&file.id));
            if !self.is_needed(file.id) {
                self.check_deleted(file.id, &staying)?;
                if !is_elsewhere && self.outlasts_keep(file.id) {
                    self.check_second_place(file.id, &staying)?;
                }
            } else if !is_elsewhere {
                self.check_protected(file, &staying)?;
            }
        }
        Ok(())
    }

    /// Checks that no place has a file without a record, which includes an erased one. A log has its own retention
    /// (O5).
    fn check_deleted(&self, id: FileId, nodes: &[usize]) -> Verdict {
        let may_stay = if id.is_log() {
            !self.erased_tasks().contains(&id.task())
        } else {
            self.task_details(id.task()).is_some()
        };
        let is_kept = self.files.store.contains(&id) || nodes.iter().any(|at| self.disk(*at).files.contains_key(&id));
        if is_kept && !may_stay { Err(format!("O5 {id} is not needed, and is not deleted")) } else { Ok(()) }
    }

    /// Checks that a needed file has two places or is counted (O2), and that it is reported if and only if it is lost
    /// (O9).
    fn check_protected(&self, FileRef { id, .. }: FileRef, nodes: &[usize]) -> Verdict {
        let is_lost = !nodes.iter().any(|at| self.disk(*at).keeps(id)) && !self.files.store.contains(&id);
        let is_reported = nodes.iter().filter_map(|at| self.machine(*at)).any(|machine| machine.has_lost(id.task()));
        if id.kind != FileKind::Upload && is_lost != is_reported {
            return Err(format!("O9 {id} is lost: {is_lost}, and is reported as lost: {is_reported}"));
        }
        self.check_second_place(id, nodes)
    }

    /// Checks that a file that is not lost has two places, or is counted (O2).
    fn check_second_place(&self, id: FileId, nodes: &[usize]) -> Verdict {
        let holders = Vec::from_iter(nodes.iter().copied().filter(|at| self.disk(*at).keeps(id)));
        let voters = &self.check.oracle.state.roster().voters;
        let is_voter = |at: &usize| voters.contains(&self.hosts[*at].id);
        if holders.is_empty() || self.files.store.contains(&id) || (holders.len() > 1 && holders.iter().any(is_voter)) {
            return Ok(());
        }
        let has_store = self.options.files.is_some_and(|load| load.has_store);
        if nodes.iter().any(|at| is_voter(at) && !holders.contains(at)) {
            return Err(format!("O2 {id} gets no second place; it is at {holders:?}"));
        }
        let counts = |at: &usize| self.machine(*at).is_some_and(|machine| machine.lacks_partner(id));
        if has_store && !holders.iter().any(counts) {
            return Err(format!("O2 {id} has no second place, and is not counted; it is at {holders:?}"));
        }
        Ok(())
    }

    /// Returns true if the committed state requires that a file is kept.
    fn is_needed(&self, id: FileId) -> bool {
        match id.kind {
            FileKind::Log => false,
            FileKind::Upload => self.files.uploads.contains_key(&id.task()),
            _ => self.task_details(id.task()).is_some_and(|task| {
                !task.is_output_evictable() && self.named_output(&task).flatten().is_some_and(|(_, file)| file.id == id)
            }),
        }
    }

    /// Returns true for an output that no client has, whose `keep` period has ended, and whose copies were neither
    /// evicted nor damaged.
    fn outlasts_keep(&self, id: FileId) -> bool {
        let is_named = |task: &TaskDetails| self.named_output(task).flatten().is_some_and(|(_, file)| file.id == id);
        let Evidence { evicted, damaged, .. } = &self.files.laws;
        self.task_details(id.task()).is_some_and(|task| task.is_past_keep && !task.is_delivered && is_named(&task))
            && !evicted.contains(&id)
            && !damaged.contains(&id)
    }

    /// Returns true if the store or any disk has an intact copy that is more than a cache.
    pub(super) fn exists(&self, id: FileId) -> bool {
        self.files.store.contains(&id) || self.hosts.iter().any(|host| host.disk.files.keeps(id))
    }

    fn task_details(&self, task: TaskId) -> Option<TaskDetails> {
        let answer = self.check.oracle.state.query(&Query::Details(vec![task], TaskPart::View));
        Vec::<Option<TaskDetails>>::try_from(answer).ok()?.pop()?.map(|task| self.aged(task))
    }

    fn erased_tasks(&self) -> BTreeSet<TaskId> {
        let Answer::Erasures(list) = self.check.oracle.state.query(&Query::Erasures { after: 0 }) else {
            panic!("the answer fits")
        };
        list.ranges.iter().flat_map(|(first, last)| (first.0..=last.0).map(TaskId)).collect()
    }

    pub(super) fn drained_nodes(&self) -> BTreeSet<NodeId> {
        let Answer::Pauses(pauses) = self.check.oracle.state.query(&Query::Pauses) else { panic!("the answer fits") };
        pauses.workers
    }

    fn lost_disks(&self) -> usize {
        self.hosts.iter().map(|host| host.lost.len()).sum()
    }
}

impl FileDisk {
    fn keeps(&self, id: FileId) -> bool {
        self.files.get(&id).is_some_and(|copy| copy.is_intact && !copy.is_cached)
    }
}

/// The time in which the files must come to rest. The longest pause between two retries is a minute.
const REST_SECONDS: u32 = 100;
