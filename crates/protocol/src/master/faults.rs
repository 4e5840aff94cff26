//! Faults: the master's memory of which tasks keep failing at which worker or GPU. `filter/blame` uses it to send tasks
//! elsewhere.
//!
//! A **work** is a group of similar tasks, and a **place** is a worker or one of its GPUs. Where a program is missing,
//! a disk is full or a GPU is broken, attempts fail immediately. Such a place is always free, so without these records
//! it would attract most tasks and their retries.
//!
//! Suppose that three different tasks of one type fail on worker A, while tasks of that type succeed on worker B. These
//! three are *victims* of A, and A counts as *failing* for this work. It then gets only an occasional *probe*: a single
//! task that shows whether A works again. The success on B is needed as *proof* that the tasks are not broken
//! themselves.
//!
//! The master keeps faults in memory only. The next master rebuilds them from the failure histories of unfinished tasks
//! and from the reports in the workers' offers.
//!
//! `Faults` maps each work (`BlameGroup`) to its `WorkFaults`, which has one `FaultRecord` for each place. Begin with
//! `on_failed` and `on_done`, which collect the victims and the proof, and `is_failing`, which gives the verdict.
//!
//! The methods get the **site** of an attempt: its worker with all the GPUs that it used there. `site.places()` splits
//! it: an attempt on GPUs 0 and 1 counts at two places, and one without GPUs counts at the worker itself.
//!
//! The module `learning` runs two periodic jobs: the *review* drops old faults and finds the places that are due for a
//! probe, and the *survey* looks up where the works with faults are running.
//!
//! # Invariants
//!
//! * A failure counts for one work, at the worker that ran the attempt or at its GPUs.
//! * A place counts as failing only after the same work has succeeded elsewhere.
//! * A success at the place, or a new session of the worker, ends a fault. Otherwise the fault remains as long as one
//!   of its tasks is unfinished.

mod learning;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::backoff::Backoff;
use crate::types::{ClusterTime, JobId, NodeId, TaskId};
use tenure_state::{Failing, FailingScope, GpuSet, LiveTask, Requirements, Site};

/// The faults of all works.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    /// Ordered by [`BlameGroup::key`], so that a search copies no names.
    by_work: Vec<(BlameGroup, WorkFaults)>,
    /// True if the running attempts of the works must be looked up again, for example because a work was added from a
    /// failure history.
    needs_survey: bool,
}

/// The identity of a work: tasks of one type that belong to the same job, or else to the same submitter and tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlameGroup {
    kind: String,
    job: Option<JobId>,
    /// Empty for a job.
    submitter: String,
    /// Empty for a job.
    tenant: String,
}

/// The kind, job, submitter and tenant of a [`BlameGroup`].
type WorkKey<'a> = (&'a str, Option<JobId>, &'a str, &'a str);

/// The report that a work fails at a worker. The master stores it in that worker's offer in the log, where operators
/// and the next master find it.
#[derive(Clone, Debug)]
pub(super) struct FaultReport {
    pub(super) failing: Failing,
    pub(super) scope: FailingScope,
    pub(super) submitter: Option<Box<str>>,
}

/// The faults of one work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct WorkFaults {
    /// The name of its job or tenant.
    name: String,
    /// The failures at each place. A single place has the type `Site`, too.
    pub(super) places: BTreeMap<Site, FaultRecord>,
    /// The sites at which the work was running at the last survey or has begun since, each with one task. A site stays
    /// until the next survey, so the moment between two attempts does not look like the end of the work.
    pub(super) running: BTreeMap<Site, Option<TaskId>>,
    /// The failing workers that were due for a probe at the last review, or that an earlier master has reported.
    pub(super) to_probe: BTreeSet<NodeId>,
    /// The places with a failure since the last success of the work. The next success sets their `is_proven`.
    unproven: BTreeSet<Site>,
}

/// The failures of one work at one place.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct FaultRecord {
    /// The tasks that have failed here, and may run again.
    retries: BTreeSet<TaskId>,
    /// The task that was last added to `retries`, and the time of its first failure here. See `avoided_until`.
    newest: Option<(TaskId, ClusterTime)>,
    /// True if several tasks have failed here.
    is_shared: bool,
    /// Up to [`VICTIMS_MAX`] tasks that have failed only here, or that have succeeded elsewhere afterwards.
    victims: BTreeSet<TaskId>,
    /// True if the work has succeeded elsewhere since the first failure.
    is_proven: bool,
    /// True if an earlier master has found that the place fails.
    is_inherited: bool,
    /// True if the worker allows no retries by default, so that a failed probe could end its task. Such a place gets no
    /// probes.
    lacks_retries: bool,
    /// The times of the first and of the last failure.
    since: ClusterTime,
    last: ClusterTime,
    /// The message of the last failure.
    why: String,
    /// The earliest time of the next probe. `pause` is the time from that probe to the one after it.
    probe_at: ClusterTime,
    pause: Duration,
}

impl Faults {
    /// Returns the faults of a task's work. There are almost never any.
    pub(super) fn for_work(&self, requirements: &Requirements) -> Option<&WorkFaults> {
        self.find(requirements).map(|(_, faults)| faults)
    }

    /// Returns the work of a task if that work has faults. Similar tasks for which this returns the same value avoid
    /// the same workers, so they can share a worker search.
    pub(super) fn blamed(&self, requirements: &Requirements) -> Option<&BlameGroup> {
        self.find(requirements).map(|(work, _)| work)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_work.is_empty()
    }

    /// Records that an attempt has failed at a site, for each place of that site.
    pub(super) fn on_failed(&mut self, task: &LiveTask, site: Site, why: &str, now: ClusterTime) {
        let faults = self.entry(task);
        // A task that has failed at another place, too, is probably broken itself. It is a victim of neither place.
        let mut is_victim = true;
        for earlier in failed_places(task).filter(|earlier| !earlier.overlaps(site)) {
            is_victim = false;
            faults.places.entry(earlier).and_modify(|fault| _ = fault.victims.remove(&task.id));
        }
        for place in site.places() {
            let fault = faults.places.entry(place).or_insert_with(|| FaultRecord::new(now));
            (fault.last, fault.why) = (now, why[..why.floor_char_boundary(WHY_MAX)].to_owned());
            fault.lacks_retries |= task.options.defaults().is_some_and(|defaults| defaults.retries == Some(0));
            fault.add_retry(task.id, now);
            faults.unproven.insert(place);
            if is_victim {
                fault.add_victim(task.id);
            }
        }
    }

    /// Records a success. It ends the faults of the work at this site. It also proves that the work can succeed, so the
    /// failures at other places count against those places.
    pub(super) fn on_done(&mut self, task: &LiveTask, site: Site) {
        let Some(faults) = self.find_mut(|| key_of_task(task)) else { return };
        for place in site.places() {
            faults.places.remove(&place);
        }
        // This success is the proof for every other place that was waiting for one.
        for place in std::mem::take(&mut faults.unproven) {
            faults.places.entry(place).and_modify(|fault| fault.is_proven = true);
        }
        // The task itself was not broken, so it is a victim of each place at which it has failed.
        for earlier in failed_places(task) {
            if let Some(fault) = faults.places.get_mut(&earlier) {
                fault.is_proven = true;
                fault.add_victim(task.id);
            }
        }
    }

    /// Records the grant of a task at `site`. `before` lists the sites at which the task has failed, if any.
    ///
    /// The grant counts as a probe if one is due, and either the place is failing or the task returns to a worker at
    /// which it has failed. The delay until the next probe then doubles.
    pub(super) fn on_placed(
        &mut self,
        requirements: &Requirements,
        task: Option<TaskId>,
        site: Site,
        before: &[Site],
        now: ClusterTime,
    ) {
        let Some(faults) = self.find_mut(|| key_of(requirements)) else { return };
        faults.running.insert(site, task);
        for place in site.places() {
            if let Some(fault) = faults.places.get_mut(&place)
                && now >= fault.probe_at
                && (fault.is_failing(now) || before.iter().any(|it| it.worker == site.worker))
            {
                fault.probe_at = now + fault.pause;
                fault.pause = Backoff::new(PAUSE_MIN, FAULT_TIMEOUT).after(fault.pause);
            }
        }
    }

    /// Records the failures in a task's failure history, which this master has not seen happen.
    pub(super) fn recall(&mut self, task: &LiveTask, now: ClusterTime) {
        let works_before = self.by_work.len();
        for place in failed_places(task) {
            self.entry(task).places.entry(place).or_insert_with(|| FaultRecord::new(now)).add_retry(task.id, now);
        }
        self.needs_survey |= self.by_work.len() > works_before;
    }

    /// Restores a fault that an earlier master has recorded in the worker's offer.
    pub(super) fn inherit(&mut self, worker: NodeId, report: FaultReport, now: ClusterTime) {
        let FaultReport { failing, scope, submitter } = report;
        let work = key(&failing.kind, scope.job, submitter.as_deref().unwrap_or_default(), &scope.name);
        let faults = self.find_or_add(work, &scope.name);
        for place in (Site { worker, gpus: scope.gpus }).places() {
            let fault = faults.places.entry(place).or_insert_with(|| FaultRecord::new(failing.since));
            (fault.is_inherited, fault.since, fault.last) = (true, failing.since, now);
            fault.why.clone_from(&failing.why);
        }
        faults.to_probe.insert(worker);
        self.needs_survey = true;
    }

    /// Forgets the failures at a worker, because its new process may have what the old one lacked.
    pub(super) fn clear(&mut self, worker: NodeId) {
        self.by_work.iter_mut().for_each(|(_, faults)| faults.places.retain(|place, _| place.worker != worker));
    }

    /// Returns the workers with failing places, each with the first work that fails there.
    pub(super) fn failing(&self, now: ClusterTime) -> BTreeMap<NodeId, FaultReport> {
        let mut found = BTreeMap::new();
        for (work, faults) in &self.by_work {
            for (place, fault) in faults.places.iter().filter(|(_, fault)| fault.is_failing(now)) {
                let (first_work, report) = found.entry(place.worker).or_insert_with(|| {
                    let failing = Failing { kind: work.kind.clone(), since: fault.since, why: fault.why.clone() };
                    let scope = FailingScope { job: work.job, name: faults.name.clone(), gpus: GpuSet::NONE };
                    let submitter = Some(shortened(&work.submitter)).filter(|name| !name.is_empty()).map(Box::from);
                    (work, FaultReport { failing, scope, submitter })
                });
                // A worker has only one report. It names all GPUs at which the first failing work fails.
                if *first_work == work {
                    report.scope.gpus = report.scope.gpus | place.gpus;
                }
            }
        }
        found.into_iter().map(|(worker, (_, report))| (worker, report)).collect()
    }

    fn search(&self, key: WorkKey<'_>) -> Result<usize, usize> {
        self.by_work.binary_search_by(|(work, _)| work.key().cmp(&key))
    }

    fn find(&self, requirements: &Requirements) -> Option<&(BlameGroup, WorkFaults)> {
        self.search(key_of(requirements)).ok().map(|index| &self.by_work[index])
    }

    /// Returns the faults of a work. The key is computed only if there are any faults, which is rare.
    fn find_mut<'a>(&mut self, key: impl FnOnce() -> WorkKey<'a>) -> Option<&mut WorkFaults> {
        if self.is_empty() { None } else { self.search(key()).ok().map(|index| &mut self.by_work[index].1) }
    }

    fn find_or_add(&mut self, key @ (kind, job, submitter, tenant): WorkKey<'_>, name: &str) -> &mut WorkFaults {
        let index = self.search(key).unwrap_or_else(|index| {
            let work =
                BlameGroup { kind: kind.to_owned(), job, submitter: submitter.to_owned(), tenant: tenant.to_owned() };
            let name = shortened(name).to_owned();
            self.by_work.insert(index, (work, WorkFaults { name, ..WorkFaults::default() }));
            index
        });
        &mut self.by_work[index].1
    }

    /// Returns the faults of a task's work, and adds an empty record if there are none.
    fn entry(&mut self, task: &LiveTask) -> &mut WorkFaults {
        let key @ (_, job, _, tenant) = key_of_task(task);
        // The work is named after its job if its key contains one, and otherwise after its tenant.
        // The key has only the job's id, so the name comes from the task.
        self.find_or_add(key, job.and(task.options.job()).map_or(tenant, |job| &job.name))
    }
}

impl BlameGroup {
    fn key(&self) -> WorkKey<'_> {
        (&self.kind, self.job, &self.submitter, &self.tenant)
    }
}

impl FaultRecord {
    fn new(now: ClusterTime) -> Self {
        Self {
            retries: BTreeSet::new(),
            newest: None,
            is_shared: false,
            victims: BTreeSet::new(),
            is_proven: false,
            is_inherited: false,
            lacks_retries: false,
            since: now,
            last: now,
            why: String::new(),
            probe_at: now + PAUSE_MIN,
            pause: PAUSE_MIN,
        }
    }

    /// Returns true if the place counts as failing, so that it gets only probes of this work.
    pub(super) fn is_failing(&self, now: ClusterTime) -> bool {
        (self.is_inherited || (self.is_proven && self.victims.len() >= VICTIMS_MIN)) && now < self.lapses_at()
    }

    /// Returns the time at which the place stops counting as failing. Without this timeout, a work whose tasks have no
    /// retries could never clear the fault, because it sends no probes.
    pub(super) fn lapses_at(&self) -> ClusterTime {
        self.last + FAULT_TIMEOUT
    }

    /// Returns the earliest time of the next probe, if the place gets any.
    pub(super) fn next_probe(&self) -> Option<ClusterTime> {
        (!self.lacks_retries).then_some(self.probe_at)
    }

    /// Returns the time until which retries wait for a better place, if several tasks have failed here. A repeated
    /// failure of the same task does not extend this time, because each one would delay the other tasks by another
    /// [`FAULT_TIMEOUT`].
    pub(super) fn avoided_until(&self) -> Option<ClusterTime> {
        self.newest.filter(|_| self.is_shared).map(|(_, time)| time + FAULT_TIMEOUT)
    }

    /// Notes that a task has failed here. Only its first failure at this place has an effect.
    fn add_retry(&mut self, task: TaskId, now: ClusterTime) {
        if self.retries.insert(task) {
            self.is_shared |= self.newest.replace((task, now)).is_some_and(|(other, _)| other != task);
        }
    }

    fn add_victim(&mut self, task: TaskId) {
        if self.victims.len() < VICTIMS_MAX {
            self.victims.insert(task);
        }
    }
}

/// Returns the key of a work. A job identifies the work without a submitter or a tenant.
fn key<'a>(kind: &'a str, job: Option<JobId>, submitter: &'a str, tenant: &'a str) -> WorkKey<'a> {
    if job.is_some() { (kind, job, "", "") } else { (kind, None, submitter, tenant) }
}

fn key_of(requirements: &Requirements) -> WorkKey<'_> {
    key(&requirements.kind, requirements.job, &requirements.submitter, &requirements.tenant)
}

fn key_of_task(task: &LiveTask) -> WorkKey<'_> {
    // The children of a step form a job, too, but are grouped like tasks without a job.
    let job = task.options.job().filter(|_| !task.options.is_child()).map(|job| job.id);
    let tenant = task.options.tenant().or_else(|| tenure_state::migration::labelled_tenant(&task.spec));
    key(&task.spec.kind, job, task.options.submitter().unwrap_or_default(), tenant.unwrap_or_default())
}

/// Returns the part of a name that fits into a field of an offer.
fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_MAX)]
}

/// Returns the places at which earlier attempts of a task have failed.
fn failed_places(task: &LiveTask) -> impl Iterator<Item = Site> {
    task.failed_on().iter().flat_map(|site| site.places())
}

/// The number of victims that a place needs to count as failing. At most `VICTIMS_MAX` victims are stored.
const VICTIMS_MIN: usize = 3;
const VICTIMS_MAX: usize = 16;

/// The number of bytes of a failure's message that are kept.
const WHY_MAX: usize = 200;

/// The number of bytes of a name that fit into a field of an offer.
const NAME_MAX: usize = 100;

/// The initial delay between two probes.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The time without a failure after which a place is not failing, and the longest delay between two probes.
const FAULT_TIMEOUT: Duration = Duration::from_mins(5);
