//! The requirements of a task: the properties that a worker must have to run it.
//!
//! Waiting tasks with equal requirements share a queue. The first part of this file builds and compares requirements,
//! and `check` decides whether a worker fits. The second part, from `offered_labels` on, lets the master find
//! candidates when there are too many queues or workers to try every pair.
//!
//! # Finding the queues of a worker
//!
//! Suppose that there are 10,000 queues of the kind `resize`, each for another value of the label `zone`, and that a
//! worker with `zone=a` has a free slot. The master should look only at the queues that this worker might serve.
//!
//! The queues are sorted by kind and then by labels. A queue's *prefix* is its kind and its first label, the one whose
//! name sorts first. (It is unrelated to the prefix of a token.) All queues with one prefix are adjacent. A worker must
//! have every label of a task, and so also the first one. It can therefore serve only a few prefixes, here (`resize`,
//! no label) and (`resize`, `zone=a`). Further labels are left to `check`.
//!
//! 1. `beginnings` returns the prefixes that some workers can serve.
//! 2. `visit` returns the queues of one prefix.
//!
//! Even one prefix can have thousands of queues that are *alike*: they differ only in their tenant or job. Such queues
//! are adjacent, and form a *run*. To bound its work, `visit` returns only some tenants of a long run, and its caller
//! lets the tenants take turns.
//!
//! # Finding the workers of a queue
//!
//! For the opposite direction, the master indexes the workers by their `offered_labels`. `searched` returns the
//! requirements of one queue for each prefix, and the master looks up their `searched_labels` in that index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bounds::{LABEL_BYTES, MAX_KIND, QUEUE_BYTES};
use crate::migration::{OWN_LABELS, label_group, split_labels};
use crate::types::{JobId, SessionId};
use crate::waits::Unfit;
use crate::{Depth, PackedOptions, Resources, TaskDefinition, TaskSpec, WorkerOffer};

/// The requirements of a task: a worker needs a handler for its kind, its labels and enough resources.
// The order of the fields is the sort order of the queues, on which the searches below rely.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Requirements {
    /// The task kind.
    pub kind: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The [module](crate::Options::module) of the task's function.
    pub module: Option<String>,
    /// The [rounded](Resources::rounded) resources.
    pub resources: Resources,
    /// True if the next failure is the last one. Such a task does not go to a worker that may be faulty.
    pub is_last_try: bool,
    /// The depth of the task. Each depth has its own queues, so that the master finds children behind many parents.
    pub depth: Depth,
    /// The sessions of the workers that have declined the task, because they cannot run it. Only the master sets them.
    pub declined_by: BTreeSet<SessionId>,
    /// The [submitter](crate::Options::submitter) of the task, or an empty string. It separates the queues, but no
    /// worker has to match it.
    pub submitter: String,
    /// The tenant of the task, or an empty string. No worker has to match it either. It is declared after the
    /// submitter, so that the queues of one submitter's tenants are adjacent.
    pub tenant: String,
    /// The job of the task. Each job has its own queues, so that the master can skip a job that is at its limit. The
    /// jobs of steps have no limit and can be very numerous, so their members share queues.
    pub job: Option<JobId>,
}

/// The first part of the requirements: the kind and the first label, if there is one.
pub type RequirementsPrefix<'a> = (&'a str, Option<(&'a str, &'a str)>);

impl Requirements {
    /// If there are at most this many queues, all of them are visited, whatever their tasks require.
    pub const VISITED_MAX: usize = 64;

    /// The greatest number of tenants of one submitter that are visited at a time, if there are many queues.
    pub const TENANTS_VISITED: usize = 64;

    /// Returns the requirements of a new task.
    #[must_use]
    pub fn of(spec: &TaskSpec) -> Self {
        let (kind, is_last_try) = (spec.kind.clone(), spec.retries == 0);
        if spec.needs.is_empty() {
            return Self { kind, is_last_try, ..Self::default() };
        }
        Self::new(kind, spec.needs.clone(), is_last_try)
    }

    /// Returns the requirements of a task with this kind and these [needs](TaskSpec::needs).
    #[must_use]
    pub fn new(kind: String, needs: BTreeMap<String, String>, is_last_try: bool) -> Self {
        // `needs` has the labels that a worker must have. It can also carry a tenant and a trace, which are split off.
        let (labels, tenant) = split_labels(needs);
        Self { kind, labels, is_last_try, tenant, ..Self::default() }
    }

    /// Returns these requirements with the given tenant. Without a tenant, they stay unchanged.
    #[must_use]
    pub fn for_tenant(self, tenant: Option<&str>) -> Self {
        match tenant {
            Some(tenant) => Self { tenant: tenant.to_owned(), ..self },
            None => self,
        }
    }

    /// Returns these requirements with the module, submitter, tenant, job, depth and resources that the options name.
    #[must_use]
    pub fn with_options(mut self, options: &PackedOptions) -> Self {
        if options.is_empty() {
            return self;
        }
        self.resources = options.resources().unwrap_or_default();
        self.job = options.job().filter(|_| !options.is_child()).map(|job| job.id);
        self.depth = options.depth();
        self.module = options.module().map(str::to_owned);
        options.submitter().unwrap_or_default().clone_into(&mut self.submitter);
        self.for_tenant(options.tenant())
    }

    /// Returns the requirements that a task will have when it is recorded.
    pub(in crate::tasks) fn of_definition(TaskDefinition { spec, options, .. }: &TaskDefinition) -> Self {
        Self::of(spec).with_options(&PackedOptions::from(options.clone()))
    }

    /// Returns true if the requirements differ only in the tenant and the job, if at all.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (&self.resources, &self.kind, &self.labels, self.is_last_try, self.depth, &self.submitter)
            == (&other.resources, &other.kind, &other.labels, other.is_last_try, other.depth, &other.submitter)
            && (&self.declined_by, &self.module) == (&other.declined_by, &other.module)
    }

    /// Returns true if such tasks have a submitter or a tenant, and so their own fair share of the cluster.
    #[must_use]
    pub fn has_share(&self) -> bool {
        !self.submitter.is_empty() || !self.tenant.is_empty()
    }

    /// Returns true if such tasks count for different shares, because their submitters or their tenants differ.
    #[must_use]
    pub fn is_rival_of(&self, other: &Self) -> bool {
        (self.has_share() || other.has_share()) && (&self.submitter, &self.tenant) != (&other.submitter, &other.tenant)
    }

    /// Returns the time limit of a task with these requirements, if it requests resources. The time limit of any
    /// other task does not affect where it runs. A `timeout` of zero means no limit.
    pub fn time_limit(&self, spec: &TaskSpec) -> Option<Duration> {
        Some(spec.timeout).filter(|limit| !limit.is_zero() && !self.resources.is_empty())
    }

    /// Returns the memory of a queue with these requirements, without its tasks, in bytes.
    pub(in crate::tasks) fn bytes(&self) -> u64 {
        let label = |(name, value): (&String, &String)| LABEL_BYTES + (name.len() + value.len()) as u64;
        let labels = self.labels.iter().map(label).sum::<u64>();
        let names =
            self.kind.len() + self.module.as_ref().map_or(0, String::len) + self.submitter.len() + self.tenant.len();
        QUEUE_BYTES + names as u64 + labels + self.resources.bytes()
    }

    /// Returns true if a worker with this offer may run such a task.
    #[must_use]
    pub fn is_met_by(&self, offer: &WorkerOffer) -> bool {
        self.check(offer).is_ok()
    }

    /// Refuses an offer with which a worker can never run such a task.
    pub fn check(&self, offer: &WorkerOffer) -> Result<(), Unfit> {
        // `unless` returns its reason as an error if the condition is false.
        Unfit::KIND.unless(offer.kinds.contains(&self.kind))?;
        Unfit::MODULE.unless(offer.has_module(&self.kind, self.module.as_deref()))?;
        Unfit::LABEL.unless(self.labels.iter().all(|(name, value)| offer.has_label(name, value)))?;
        Unfit::TOO_SMALL.unless(offer.resources.covers(&self.resources))
    }

    /// Returns the labels under which a search finds a worker with this offer. A label may occur twice.
    pub fn offered_labels(offer: &WorkerOffer) -> impl Iterator<Item = (&str, &str)> {
        // Tenure's own labels, whose names begin with `tenure.`, are fields of an offer and not among its `labels`.
        // So the search does not distinguish them: `label_group` maps them all to the placeholder `OWN_LABELS`, which
        // every worker is taken to have. It leaves other labels unchanged.
        // A worker's name (`offer.label`) counts as the label `name`.
        offer.labels.iter().map(label_group).chain([("name", offer.label.as_str()), OWN_LABELS])
    }

    /// Returns the labels under which the master looks up workers for these requirements. Every worker that meets the
    /// requirements has all of them among its [`Self::offered_labels`].
    pub fn searched_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(label_group)
    }

    /// Returns the requirements of the first queue for each kind and first label, from a sorted list of `len` queues.
    /// `seek` returns the first requirements in the list that are not less than its argument. The result is empty if
    /// the list is so short that all queues are visited anyway.
    pub fn searched<'a>(len: usize, seek: impl Fn(Self) -> Option<&'a Self>) -> impl Iterator<Item = &'a Self> {
        let first = if len > Self::VISITED_MAX { seek(Self::default()) } else { None };
        std::iter::successors(first, move |requirements| {
            // Jump to the next prefix. After the first label `zone=a`, seek `zone=a\0`, the smallest label that sorts
            // after it. After a queue without labels, seek a label with an empty name, which precedes every real one.
            let next_label =
                requirements.labels.first_key_value().map(|(name, value)| (name.clone(), format!("{value}\0")));
            seek(Self {
                kind: requirements.kind.clone(),
                labels: [next_label.unwrap_or_default()].into(),
                ..Self::default()
            })
        })
    }

    /// Returns the prefixes (kind and first label) of all requirements that workers with these offers can meet.
    pub fn beginnings<'a>(offers: impl Iterator<Item = &'a WorkerOffer>) -> BTreeSet<RequirementsPrefix<'a>> {
        let mut beginnings = BTreeSet::new();
        for offer in offers {
            let first_labels: Vec<_> = Self::offered_labels(offer).map(Some).chain([None]).collect();
            for kind in &offer.kinds {
                beginnings.extend(first_labels.iter().map(|&first| (kind.as_str(), first)));
            }
        }
        beginnings
    }

    /// Returns the requirements that sort first among all with this prefix.
    #[must_use]
    pub fn first_with((kind, label): RequirementsPrefix<'_>) -> Self {
        let labels = label.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { kind: kind.to_owned(), labels, ..Self::default() }
    }

    /// Returns true if these requirements have this prefix.
    #[must_use]
    pub fn begins_with(&self, (kind, label): RequirementsPrefix<'_>) -> bool {
        let first = self.labels.first_key_value().map(label_group);
        self.kind == kind && first == label
    }

    /// Returns the entries, usually queues, whose requirements have this prefix. `list` iterates over all entries in
    /// sorted order, starting at the given requirements. Several entries can have equal requirements.
    ///
    /// From a long run of entries that are [alike](Self::is_like), it returns the entries of at most
    /// [`Self::TENANTS_VISITED`] tenants. It starts at `tenant`, and wraps around after the last one, so the caller
    /// can let the tenants take turns.
    pub fn visit<'a, T, I: Iterator<Item = (&'a Self, T)>>(
        prefix: RequirementsPrefix<'_>,
        tenant: &str,
        list: impl Fn(Self) -> I,
    ) -> Vec<T> {
        let (mut visited, mut first) = (Vec::new(), Self::first_with(prefix));
        // Each iteration takes all entries up to the next long run, and then a part of that run.
        while let Some(requirements) = Self::take_short_runs(list(first), prefix, &mut visited) {
            // `requirements` is part of a long run of entries that are alike. Visit that run from `tenant` to its end,
            // and then from its start up to `tenant`.
            let run_start = Self { tenant: String::new(), job: None, ..requirements.clone() };
            let from_tenant = Self { tenant: tenant.to_owned(), ..run_start.clone() };
            let later = list(from_tenant.clone()).take_while(|(requirements, _)| requirements.is_like(&run_start));
            let earlier = list(run_start.clone()).take_while(|(requirements, _)| **requirements < from_tenant);

            // Stop after `TENANTS_VISITED` tenants. A tenant can have several adjacent entries, such as one per job.
            let (mut tenant_count, mut previous_tenant) = (0, None);
            let is_within_limit = |&(requirements, _): &(&'a Self, T)| {
                let is_new_tenant = previous_tenant.replace(&requirements.tenant) != Some(&requirements.tenant);
                tenant_count += usize::from(is_new_tenant);
                tenant_count <= Self::TENANTS_VISITED
            };
            visited.extend(later.chain(earlier).take_while(is_within_limit).map(|(_, entry)| entry));

            // Continue after the whole run, by seeking a tenant whose name sorts after every real one.
            first = Self { tenant: char::MAX.to_string().repeat(MAX_KIND), ..run_start };
        }
        visited
    }

    /// Collects the entries with this prefix. If it meets a run of `TENANTS_VISITED` consecutive entries that are
    /// alike, it leaves that run out of `taken`, stops, and returns the requirements of one entry in the run.
    fn take_short_runs<'a, T>(
        list: impl Iterator<Item = (&'a Self, T)>,
        prefix: RequirementsPrefix<'_>,
        taken: &mut Vec<T>,
    ) -> Option<&'a Self> {
        // `run_start` is the index in `taken` at which the present run begins.
        let (mut last, mut run_start) = (None, 0);
        for (requirements, entry) in list.take_while(|(requirements, _)| requirements.begins_with(prefix)) {
            let continues_run = last.replace(requirements).is_some_and(|last| last.is_like(requirements));
            if !continues_run {
                run_start = taken.len();
            }
            taken.push(entry);
            if taken.len() - run_start >= Self::TENANTS_VISITED {
                taken.truncate(run_start);
                return Some(requirements);
            }
        }
        None
    }
}
