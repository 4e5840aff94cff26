//! The random faults of disks and of the store, and the actions of users and operators that concern files.

use tenure_state::{Operation, PauseOperation};

use super::*;

impl World {
    /// Spreads gossip, evicts files from a short disk, and lets random things happen at a node.
    pub(super) fn keep_house(&mut self, at: usize) {
        self.spread_gossip(at);
        self.check_early_deletions();
        let load = self.options.files.expect("the run has files");
        if self.seen.is_none() && !self.is_calm {
            self.strike_files(at, load);
            self.use_files(at);
            self.operate(at, load);
        }
        if self.disk(at).space != DiskSpace::Ample {
            let spare = self.disk(at).files.iter().filter(|(_, copy)| copy.dir == OutputDir::Spare).map(|(id, _)| *id);
            for id in Vec::from_iter(spare) {
                self.files.laws.evicted.insert(id);
                self.remove_file(at, id, "evicts");
            }
            self.feed_files(at, Input::Shortage);
        }
    }

    /// Repairs the disks and the store when the faults end.
    pub fn end_file_faults(&mut self) {
        self.files.is_store_down = false;
        for disk in self.hosts.iter_mut().map(|host| &mut host.disk.files) {
            (disk.space, disk.unmounted_store) = (DiskSpace::Ample, None);
        }
    }

    /// News about a peer takes a random time to arrive.
    fn spread_gossip(&mut self, at: usize) {
        for peer in (0..self.hosts.len()).filter(|peer| *peer != at) {
            if self.hosts[peer].is_node && self.dice.happens(300) {
                let process = PeerProcess { node: self.hosts[peer].id, incarnation: Incarnation(self.hosts[peer].run) };
                if self.machine(peer).is_some() && !self.net.is_cut(at, peer) {
                    self.process(at).gossip.insert(peer, process);
                } else {
                    self.process(at).gossip.remove(&peer);
                }
            }
        }
    }

    fn strike_files(&mut self, at: usize, load: FileLoad) {
        if self.dice.happens(load.full_disks) {
            let space = self.dice.pick(&[DiskSpace::Ample, DiskSpace::Ample, DiskSpace::Tight, DiskSpace::Full]);
            self.tell(at, || format!("has disk space {space:?}"));
            self.disk_mut(at).space = space;
        }
        if load.has_store && self.dice.happens(load.store_outages) {
            self.files.is_store_down ^= true;
        }
        // A reader checks the hash only of a file that is not large.
        if self.dice.happens(load.damage)
            && let Some(file) = self.draw_file().filter(|file| file.bytes <= LARGE_FILE)
        {
            self.damage_file(at, file.id);
        }
    }

    /// Lets a user read, acknowledge or erase an output, or upload a file. The `keep` period of a task may end.
    fn use_files(&mut self, at: usize) {
        if self.dice.happens(15) && self.files.all.len() < FILES_MAX && self.disk(at).space != DiskSpace::Full {
            self.upload_file(at);
        }
        let Some(file) = self.draw_file() else { return };
        let (task, is_upload) = (file.id.task(), file.id.kind == FileKind::Upload);
        match self.dice.between(0, 99) {
            0..40 if is_upload => self.cache_file(at, file.id),
            40..42 if is_upload => _ = self.files.uploads.remove(&task),
            _ if is_upload => {}
            0..10 => self.read_file(at, file.id),
            10..12 => self.write_cluster(at, Operation::Acknowledge(vec![task])),
            12..14 => self.write_cluster(at, Operation::Erase(vec![task])),
            14..16 => _ = self.files.past_keep.insert(task),
            _ => {}
        }
    }

    /// Lets an operator drain or resume a node, and order passes.
    fn operate(&mut self, at: usize, load: FileLoad) {
        let node = self.hosts[at].id;
        let is_drained = self.drained_nodes().contains(&node);
        if self.dice.happens(load.drains) {
            let order = if is_drained { PauseOperation::ResumeWorker } else { PauseOperation::DrainWorker };
            self.write_cluster(at, Operation::Pause(order(node)));
        }
        if self.process(at).passes.len() < 3 && self.dice.happens(if is_drained { 200 } else { 40 }) {
            let pass = if is_drained {
                MaintenancePass::HandOver
            } else {
                self.dice.pick(&[MaintenancePass::Erase, MaintenancePass::Repair])
            };
            self.order_pass(at, pass);
        }
    }

    fn draw_file(&mut self) -> Option<FileRef> {
        let index = self.dice.between(0, self.files.all.len() as u64);
        self.files.all.values().nth(index as usize).copied()
    }

    pub(super) fn order_pass(&mut self, at: usize, pass: MaintenancePass) {
        let round = self.files.next_call();
        let watched = self.watch_pass(at, pass, Some(round));
        self.process(at).passes.push(watched);
        self.feed_files(at, Input::OrderPass { pass, round });
    }

    pub(super) fn upload_file(&mut self, at: usize) {
        let task = TaskId(FIRST_UPLOAD + self.files.all.keys().filter(|id| id.kind == FileKind::Upload).count() as u64);
        let id = FileId { attempt: Attempt { task, number: 0 }, kind: FileKind::Upload };
        let file = self.create_file(at, id, OutputDir::Copies);
        self.files.uploads.insert(task, file);
        let call = CallId(self.files.next_call());
        self.feed_files(at, Input::Written { call, files: vec![file], failed_log: None });
    }

    /// Fetches an upload for a command of this node.
    pub(super) fn cache_file(&mut self, at: usize, id: FileId) {
        if self.exists(id) && self.disk(at).space == DiskSpace::Ample {
            let (dir, written) = (OutputDir::Spare, self.time);
            let copy = DiskCopy { dir, written, is_durable: false, is_intact: true, is_cached: true };
            self.disk_mut(at).files.entry(id).or_insert(copy);
        }
    }

    /// Reads a file on the disk of this node, which compares it with its hash.
    pub(super) fn read_file(&mut self, at: usize, id: FileId) {
        if let Some(&DiskCopy { is_intact, .. }) = self.disk(at).files.get(&id) {
            self.feed_files(at, Input::Verified { file: id, is_intact });
        }
    }

    pub(super) fn damage_file(&mut self, at: usize, id: FileId) {
        if let Some(copy) = self.disk_mut(at).files.get_mut(&id).filter(|_| !id.is_log()) {
            copy.is_intact = false;
            self.files.laws.damaged.insert(id);
            self.tell(at, || format!("has a damaged {id}"));
        }
    }
}

/// The id of the first upload. No task of a run has it.
pub(super) const FIRST_UPLOAD: u64 = 1_000_000;
