//! The archivers, with disks that are slow, full, unreadable or damaged at times, and the laws of the
//! archive (A1, A2, A5).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::archive::{
    ArchiveDisk, ArchiveMode, ArchiveSettings, ArchiveSpace, ArchiveWork, Archiver, Bundle, BundleContents, DiskDemand,
    FileName, MemoryDisk, ReadError,
};
use tenure_state::{Answer, Query, RefusalCode, Refused, TaskState};

use super::*;
use crate::host::Disk;

/// The files of the archive on a disk. They outlive the process.
#[derive(Clone, Default)]
pub struct SharedDisk(pub Rc<RefCell<MemoryDisk>>);

/// The archiver of a process, with the work that waits for it.
pub struct ArchiverThread {
    archiver: Archiver<SharedDisk>,
    inbox: Vec<ArchiveWork>,
    /// The time of its next step.
    due: u64,
}

/// The progress of the laws.
#[derive(Default)]
pub struct ArchiveLaws {
    /// The serial number of the last bundle that was checked when it left memory.
    stored: u64,
    /// The number of voters at the last check.
    voters: usize,
}

impl Options {
    /// Draws the settings of `seed` for a cluster that archives every finished task, and whose voters change often.
    pub fn draw_with_archive(seed: u64) -> Self {
        let drawn = Self::draw(seed);
        Self {
            has_archive: true,
            speaks: tenure_protocol::version::Version::NEWEST,
            has_only_slow_disks: false,
            ..drawn
        }
    }
}

impl World {
    pub(super) fn start_archiver(&mut self, at: usize) {
        let (host, is_wanted) = (&mut self.hosts[at], self.options.has_archive);
        let settings =
            ArchiveSettings { mode: ArchiveMode::Eager, retention: Duration::from_hours(24), bytes: 1 << 30 };
        let (id, disk) = (host.id, host.disk.archive.clone());
        if let Some(machines) = host.machines.as_mut().filter(|_| is_wanted)
            && let Some(replica) = &mut machines.replica
        {
            replica.follow_archive();
            let archiver = Archiver::new(id, settings, Some(disk));
            machines.archiver = Some(Box::new(ArchiverThread { archiver, inbox: Vec::new(), due: u64::MAX }));
        }
    }

    /// Passes the work of the last step on to the archiver, which may take long to get to it.
    pub(super) fn feed_archiver(&mut self, at: usize) {
        let work = self.hosts[at].replica_mut().map(replica::Replica::take_archive_work).unwrap_or_default();
        if work.is_empty() {
            return;
        }
        let is_slow = !self.is_calm && self.seen.is_none() && self.dice.happens(100);
        let due = self.time + self.dice.between(MS / 10, if is_slow { 2 * SECOND } else { 5 * MS });
        if let Some(thread) = self.archiver_of(at) {
            thread.inbox.extend(work);
            self.wake_archiver(at, due);
        }
    }

    pub(super) fn step_archiver(&mut self, at: usize, due: u64) {
        if self.archiver_of(at).is_none_or(|thread| thread.due != due) {
            return;
        }
        // A script decides itself which disks are full.
        if self.seen.is_none() && (self.is_calm || self.dice.happens(50)) {
            let mut disk = self.hosts[at].disk.archive.0.borrow_mut();
            disk.is_full = !self.is_calm && self.dice.happens(300);
            disk.is_unreadable = !self.is_calm && self.dice.happens(100);
            disk.budget = (!self.is_calm && self.dice.happens(200)).then(|| self.dice.between(0, 20_000));
        }
        if self.seen.is_none() && !self.is_calm && self.dice.happens(10) {
            self.damage_any_frame(at);
        }
        let (now, mut effects) = (self.hosts[at].local(self.time), Effects::new());
        let only_here = if self.seen.is_some() { self.tasks_that_no_voter_has(at) } else { Vec::new() };
        let thread = self.archiver_of(at).expect("checked above");
        thread.archiver.step(now, std::mem::take(&mut thread.inbox), &mut effects);
        thread.due = u64::MAX;
        let deadline = thread.archiver.next_deadline();
        if let Some((_, task)) = only_here.iter().find(|(file, task)| !self.hosts[at].disk.can_read(*file, *task)) {
            self.judge(Err(format!("A2 n{} has deleted the last intact copy of {task}", at + 1)));
        }
        for outgoing in effects.send {
            self.transmit(at, outgoing.to, outgoing.body);
        }
        self.wake_archiver(at, self.hosts[at].global(deadline).max(self.time + MS));
    }

    /// Returns the archived tasks that this host can read, but no voter. Only scripts check that these survive, because
    /// random damage may strike the master's copy just after the master has confirmed it.
    fn tasks_that_no_voter_has(&self, at: usize) -> Vec<(FileName, TaskId)> {
        let catalog = self.check.oracle.state.catalog();
        let with_file = |task: &TaskId| Some((catalog.bundle_of(*task)?.file()?, *task));
        let is_only_here = |&(file, task): &(FileName, TaskId)| {
            self.hosts[at].disk.can_read(file, task)
                && !self.hosts.iter().any(|host| self.is_voter(host) && host.disk.can_read(file, task))
        };
        self.check.oracle.damaged.iter().filter_map(with_file).filter(is_only_here).collect()
    }

    fn damage_any_frame(&mut self, at: usize) {
        let mut disk = self.hosts[at].disk.archive.0.borrow_mut();
        let choice = self.dice.between(0, disk.files.len() as u64) as usize;
        let Some((name, content)) = disk.files.iter_mut().nth(choice) else { return };
        let damaged = flipped(content, self.dice.between(0, content.len() as u64) as usize);
        // Damage to the table would cost the whole file.
        if let Ok(contents) = BundleContents::decode(*name, &damaged) {
            self.check.oracle.damaged.extend(contents.damaged_tasks());
            *content = damaged;
        }
    }

    fn wake_archiver(&mut self, at: usize, due: u64) {
        let run = self.hosts[at].run;
        if let Some(thread) = self.archiver_of(at).filter(|thread| due < thread.due) {
            thread.due = due;
            self.queue.add(due, Happening::Keep { at, run, due });
        }
    }

    fn archiver_of(&mut self, at: usize) -> Option<&mut ArchiverThread> {
        self.hosts[at].machines.as_mut()?.archiver.as_deref_mut()
    }

    /// Returns the files whose tasks have left memory, each with the serial number of its bundle.
    fn stored_files(&self) -> impl Iterator<Item = (u64, FileName)> {
        let stored = self.check.oracle.state.catalog().bundles_from(0).filter(|it| it.is_stored());
        stored.filter_map(|bundle| bundle.serial().zip(bundle.file()))
    }

    fn is_voter(&self, host: &Host) -> bool {
        self.check.oracle.conf.iter().any(|conf| conf.voters.contains(&host.id) || conf.outgoing.contains(&host.id))
    }

    /// Returns true if another voter has each file that this host has. No design survives the loss of the last copy.
    /// The copies of a node that was replaced at its address do not count, because the operator will stop that node.
    pub fn archive_can_lose(&self, at: usize) -> bool {
        let remains = |host: &&Host| host.id != self.hosts[at].id && self.is_voter(host) && !host.is_replaced();
        let others = || self.hosts.iter().filter(remains);
        let has_copy = |file: &FileName| others().any(|host| host.disk.has(*file));
        self.hosts[at].disk.archive.0.borrow().files.keys().all(has_copy)
    }

    /// Checks that tasks leave memory only when a quorum has written them (A1), and that a voter always has them (A2).
    pub(super) fn archived_tasks_are_on_disks(&mut self) -> Verdict {
        let Some(voters) = self.check.oracle.conf.as_ref().map(|conf| conf.voters.len()) else { return Ok(()) };
        let quorum = voters.min(self.archive_laws.voters) / 2 + 1;
        for (serial, file) in self.stored_files() {
            let disks = self.hosts.iter().flat_map(|host| host.lost.iter().map(|(_, disk)| disk).chain([&host.disk]));
            if serial > self.archive_laws.stored && disks.filter(|disk| disk.has(file)).count() < quorum {
                return Err(format!("A1 bundle {file} has left memory, and fewer than {quorum} disks have it"));
            }
            if !self.hosts.iter().any(|host| self.is_voter(host) && host.disk.has(file)) {
                return Err(format!("A2 no voter has bundle {file}"));
            }
        }
        (self.archive_laws.stored, self.archive_laws.voters) =
            (self.check.oracle.state.catalog().stored_through(), voters);
        Ok(())
    }

    /// Checks that every voter gets all files once the faults have ended, and finds each result in them. Only a result
    /// that is damaged on all voters may be reported as lost instead (A5).
    pub fn every_voter_has_the_archive(&mut self) -> Verdict {
        if !self.options.has_archive {
            return Ok(());
        }
        let voters: Vec<usize> = (0..self.hosts.len())
            .filter(|at| self.is_voter(&self.hosts[*at]) && self.hosts[*at].replica().is_some())
            .collect();
        let is_complete =
            |world: &Self, at: &usize| world.stored_files().all(|(_, file)| world.hosts[*at].disk.has(file));
        if !self.run_while(self.time + 30 * SECOND, |world| voters.iter().all(|at| is_complete(world, at)))? {
            return Err("A2 a voter does not get the files that it lacks".into());
        }
        match self.check_archived_reads(300)?.as_slice() {
            [] => Ok(()),
            reads => Err(format!("A5 these reads get no answer: {reads:?}")),
        }
    }

    /// Reads every task that is done at every running voter. Returns the reads that have no response after so many
    /// seconds.
    pub fn check_archived_reads(&mut self, seconds: u32) -> Result<Vec<(usize, TaskId)>, String> {
        let voters = Vec::from_iter((0..self.hosts.len()).filter(|at| self.is_voter(&self.hosts[*at])));
        let done = (1..).map(TaskId).zip(&self.check.oracle.tasks).filter(|(_, task)| task.has_result);
        let mut reads = Vec::from_iter(done.flat_map(|(task, _)| voters.iter().map(move |at| (*at, task))));
        // An archiver needs some time to repair a file in which a read has found damage, or to give it up.
        for _ in 0..seconds {
            for (at, task) in std::mem::take(&mut reads) {
                if !self.reads_archived(at, task)? {
                    reads.push((at, task));
                }
            }
            if reads.is_empty() {
                break;
            }
            self.run_until(self.time + SECOND)?;
        }
        Ok(reads)
    }

    /// Reads a task that is done at one node, and checks the response. Returns false if the node lacks its file.
    fn reads_archived(&mut self, at: usize, task: TaskId) -> Result<bool, String> {
        let Some(state) = self.hosts[at].replica().map(replica::Replica::state) else { return Ok(true) };
        let Some(bundle) = state.catalog().bundle_of(task).cloned() else { return Ok(true) };
        let read = state.archive_read(&Query::Task(task), &Answer::Refused(Refused::NotFound));
        let answer = read.expect("it is archived").answer(&mut self.archiver_of(at).expect("it runs").archiver);
        let can_read =
            |host: &Host| self.is_voter(host) && bundle.file().is_some_and(|it| host.disk.can_read(it, task));
        let is_lost = self.check.oracle.damaged.contains(&task) && !self.hosts.iter().any(can_read);
        match answer {
            Ok(Answer::Task(view)) if matches!(view.state, TaskState::Done { .. }) && view.id == task => Ok(true),
            Ok(Answer::Refused(Refused::NotFound)) if bundle.has_chosen_keep() => Ok(true),
            Ok(Answer::Refused(Refused::Coded(it))) if it.code == RefusalCode::RESULT_LOST && is_lost => Ok(true),
            Err(_) => Ok(false),
            other => Err(format!("A5 n{} finds {other:?} for {task}, which is done", at + 1)),
        }
    }

    /// Damages a frame of this task on the disk of a node, for a script.
    pub fn damage_archived_task(&mut self, at: usize, task: TaskId) {
        let file = self.check.oracle.state.catalog().bundle_of(task).and_then(Bundle::file).expect("an archived task");
        let disk = &self.hosts[at].disk;
        let name = disk.copy_of(file).expect("the node has the file");
        let mut disk = disk.archive.0.borrow_mut();
        let content = disk.files.get_mut(&name).expect("it was just found");
        let hits =
            |it: &Bytes| BundleContents::decode(name, it).is_ok_and(|it| it.damaged_tasks().any(|other| other == task));
        *content = (0..content.len()).map(|place| flipped(content, place)).find(hits).expect("the file has the task");
        self.check.oracle.damaged.insert(task);
    }

    /// Gives a node the file of a task's bundle from another cluster, which has removed that task, for a script. The
    /// node loses its own file, unless `keeps_own` is set.
    pub fn add_foreign_archive_file(&mut self, at: usize, task: TaskId, keeps_own: bool) {
        let file = self.check.oracle.state.catalog().bundle_of(task).and_then(Bundle::file).expect("an archived task");
        let mut disk = self.hosts[at].disk.archive.0.borrow_mut();
        let mut contents = BundleContents::decode(file, &disk.files[&file]).expect("its table is intact");
        contents.retain(|other| other != task);
        let foreign = FileName { tasks: file.tasks - 1, ..file };
        disk.files.insert(foreign, contents.encode(foreign).into());
        disk.files.retain(|name, _| keeps_own || *name != file);
        self.check.oracle.damaged.insert(task);
    }

    /// Returns the repairs and the losses that the archiver of a node has counted, for a script.
    pub fn archive_health(&mut self, at: usize) -> Option<String> {
        let health = self.archiver_of(at)?.archiver.health();
        Some(format!("{} repairs, {} lost", health.repairs, health.losses.tasks))
    }

    /// Removes the file with this task from the disk of a node, for a script. The node restarts, and so notices it.
    pub fn lose_archive_file(&mut self, at: usize, task: TaskId) {
        let file = self.check.oracle.state.catalog().bundle_of(task).and_then(Bundle::file).expect("an archived task");
        self.crash(at);
        let disk = &self.hosts[at].disk;
        let copy = disk.copy_of(file).expect("the node has the file");
        disk.archive.0.borrow_mut().files.remove(&copy);
        self.restart_in(at, 100 * MS);
    }

    /// Returns where a task is, for a script.
    pub fn whereabouts(&self, task: TaskId, name_of: impl Fn(usize) -> String) -> String {
        let state = &self.check.oracle.state;
        let Some(bundle) = state.catalog().bundle_of(task) else {
            return if state.task_stage(task).is_some() { "has a record" } else { "is gone" }.into();
        };
        let can_read = |at: &usize| bundle.file().is_some_and(|file| self.hosts[*at].disk.can_read(file, task));
        let holders = (0..self.hosts.len()).filter(can_read);
        let mut names: Vec<String> = holders.map(name_of).collect();
        names.sort();
        let memory = if bundle.is_stored() { "has left memory" } else { "is still in memory" };
        format!("{memory}; files at [{}]", names.join(", "))
    }
}

impl Disk {
    fn has(&self, file: FileName) -> bool {
        self.copy_of(file).is_some()
    }

    fn can_read(&self, file: FileName, task: TaskId) -> bool {
        let contents =
            self.copy_of(file).map(|name| BundleContents::decode(name, &self.archive.0.borrow().files[&name]));
        matches!(contents, Some(Ok(contents)) if contents.intact_tasks().any(|other| other == task))
    }

    /// Returns the name under which this disk has a file. The number of tasks in that name may differ.
    fn copy_of(&self, file: FileName) -> Option<FileName> {
        let (first, last) = (FileName { tasks: 0, ..file }, FileName { tasks: u32::MAX, ..file });
        self.archive.0.borrow().files.range(first..=last).next().map(|(name, _)| *name)
    }
}

impl ArchiveDisk for SharedDisk {
    fn list(&mut self) -> Result<Vec<FileName>, String> {
        self.0.borrow_mut().list()
    }

    fn write(&mut self, file: FileName, content: &[u8], is_replacement: bool) -> Result<(), String> {
        self.0.borrow_mut().write(file, content, is_replacement)
    }

    fn read(&mut self, file: FileName, offset: u64, len: usize) -> Result<Bytes, ReadError> {
        self.0.borrow_mut().read(file, offset, len)
    }

    fn remove(&mut self, file: FileName) -> Result<(), String> {
        self.0.borrow_mut().remove(file)
    }

    fn space(&mut self, demand: DiskDemand) -> ArchiveSpace {
        self.0.borrow_mut().space(demand)
    }
}

/// Returns this content with one bit of a byte changed, if it has that byte.
fn flipped(content: &[u8], place: usize) -> Bytes {
    content.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == place)).collect()
}
