//! Backups of the archive, which are made while faults strike and tasks are removed, and their law (A7).
//!
//! The state of a backup is a copy of the committed state. The simulator of the core checks how such a copy is sent.

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::archive::{BackupCheck, BackupCursor, Bundle, BundleContents, FileName, FilePart};
use tenure_protocol::client::{CallError, Consistency};
use tenure_state::{Answer, State};

use super::*;

/// The backups of a run.
#[derive(Default)]
pub struct Backups {
    in_progress: Option<Backup>,
    /// The number of calls that backups have made.
    calls: u64,
    /// The tasks that the last complete backup lacks.
    last_missing: Option<Vec<TaskId>>,
}

/// A backup that is being made.
struct Backup {
    /// The host that makes it, and the process of that host.
    process: (usize, u64),
    /// The call that asks for the next part.
    call: u64,
    state: State,
    /// The tasks that had left memory when the backup began.
    archived: Vec<TaskId>,
    cursor: BackupCursor,
    check: BackupCheck,
    /// The complete files, by the numbers of their bundles.
    files: BTreeMap<u64, (FileName, Bytes)>,
}

impl World {
    /// Begins a backup now and then. Reads are linearizable only while the clocks keep their bound.
    pub(super) fn draw_backup(&mut self, at: usize) {
        if !self.options.has_archive || !self.options.is_clock_bound_kept {
            return;
        }
        let is_running = |&(at, run): &(usize, u64)| self.hosts[at].run == run && self.hosts[at].machines.is_some();
        if !self.backups.in_progress.iter().any(|backup| is_running(&backup.process)) && self.dice.happens(50) {
            self.begin_backup(at);
        }
    }

    /// Begins a backup at this host, in place of the one in progress.
    pub fn begin_backup(&mut self, at: usize) {
        let state = self.check.oracle.state.clone();
        let catalog = state.catalog();
        let tasks = (1..=self.check.oracle.tasks.len() as u64).map(TaskId);
        let archived = tasks.filter(|task| catalog.bundle_of(*task).is_some_and(Bundle::is_stored)).collect();
        let cursor = BackupCursor::new(catalog.bundles_from(0).last().map_or(0, |bundle| bundle.number() + 1));
        let (process, check, files) = ((at, self.hosts[at].run), BackupCheck::default(), BTreeMap::new());
        self.continue_backup(Backup { process, call: 0, state, archived, cursor, check, files });
    }

    /// Passes a response to the backup. Returns false if the call was not made by a backup.
    pub(super) fn complete_for_backup(&mut self, call: u64, result: &Result<Answer, CallError>) -> bool {
        let Some(mut backup) = self.backups.in_progress.take_if(|backup| backup.call == call) else {
            return self.backups.is_abandoned(call);
        };
        if let Ok(Answer::ArchiveFile(part)) = result {
            backup.add(part.as_deref().cloned());
            self.continue_backup(backup);
        } else {
            self.show(backup.process.0, || "breaks off its backup".into());
        }
        true
    }

    /// Checks that a backup succeeds after the faults, and lacks only tasks that were damaged.
    pub fn a_backup_is_complete(&mut self, at: usize) -> Verdict {
        if !self.options.has_archive {
            return Ok(());
        }
        self.backups.last_missing = None;
        self.begin_backup(at);
        self.run_while(self.time + 300 * SECOND, |world| world.backups.in_progress.is_none())?;
        let missing = self.backups.last_missing.as_ref().ok_or("A7 a backup fails although the faults have ended")?;
        match missing.iter().find(|task| !self.check.oracle.damaged.contains(task)) {
            Some(task) => Err(format!("A7 a backup lacks {task}, which every voter can read")),
            None => Ok(()),
        }
    }

    fn continue_backup(&mut self, mut backup: Backup) {
        let at = backup.process.0;
        if let Some(query) = backup.cursor.query() {
            backup.call = self.backups.next_call();
            let call = backup.call;
            self.backups.in_progress = Some(backup);
            return self.call(at, call, client::CallWork::Read(query, Consistency::Linearizable), TIMEOUT);
        }
        self.backups.in_progress = None;
        match backup.finish(&self.check.oracle.state) {
            Ok(missing) => {
                self.show(at, || format!("has a backup that lacks {} results", missing.len()));
                self.backups.last_missing = Some(missing);
            }
            Err(why) => self.judge(Err(why)),
        }
    }
}

impl Backups {
    fn next_call(&mut self) -> u64 {
        self.calls += 1;
        FIRST_CALL + self.calls
    }

    fn is_abandoned(&self, call: u64) -> bool {
        (FIRST_CALL..=FIRST_CALL + self.calls).contains(&call)
    }
}

impl Backup {
    fn add(&mut self, answer: Option<FilePart>) {
        let Some(part) = self.cursor.advance(answer) else { return };
        if let Some(content) = self.check.add(&part).expect("no file is too large") {
            self.check.reconcile(&mut self.state, part.name, &content);
            self.files.insert(part.name.bundle, (part.name, content));
        }
    }

    /// Checks that the backup counts each task that it cannot restore, and drops only tasks that the cluster has
    /// removed, too. Returns the tasks that it cannot restore.
    fn finish(mut self, cluster: &State) -> Result<Vec<TaskId>, String> {
        let counted = self.check.finish(&mut self.state).lost;
        let mut missing = Vec::new();
        for &task in &self.archived {
            match self.state.catalog().bundle_of(task) {
                Some(bundle) => missing.extend((!self.can_read(bundle.number(), task)).then_some(task)),
                None if cluster.catalog().bundle_of(task).is_some() => {
                    return Err(format!("A7 a backup drops {task} in silence, although the cluster still lists it"));
                }
                None => {}
            }
        }
        if missing.len() as u64 > counted {
            return Err(format!("A7 a backup cannot restore {missing:?}, but reports {counted} missing results"));
        }
        Ok(missing)
    }

    fn can_read(&self, bundle: u64, task: TaskId) -> bool {
        let contents = self.files.get(&bundle).and_then(|(name, content)| BundleContents::decode(*name, content).ok());
        contents
            .is_some_and(|it| it.tasks().any(|other| other == task) && it.damaged_tasks().all(|other| other != task))
    }
}

/// The time for which a backup waits for one part.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The calls of backups have numbers above this one, which no other caller reaches.
const FIRST_CALL: u64 = 1 << 59;
