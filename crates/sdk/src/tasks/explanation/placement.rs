//! Turns the master's reasons why a task is waiting into sentences.
//!
//! Suppose that a user runs `tenure explain t42`. The master responds with a `TaskWait`, in which it sorts the workers
//! into groups by the reason why they do not take the task (`Unfit`). This file turns a group with `SLOTS_TAKEN` into
//! "all 8 slots of n1, n2 are taken". The response also lists the *holds*: reasons that keep the task from starting on
//! any worker. Each reason comes with a `WaitEnd`, which says what would end it: a time, or the tasks that are in the
//! way. This file does not itself decide whether a worker could run the task.
//!
//! The methods belong to `ExplanationFacts`, which has everything that was read about one task. `read_answer` fetches
//! the master's response, `placement` converts it for programs, and `unplaced` converts it for people:
//!
//! | situation | source of the sentences |
//! |---|---|
//! | no worker takes the task until an operator acts | `without_worker` |
//! | nothing is in the way | `next_in_line` |
//! | otherwise | `held` for each hold, and `refusal` for each group of workers |

use tenure_api::text::counted;
use tenure_api::types::{Placement, PlacementGroup, Reason, ReasonCode};
use tenure_protocol::TaskId;
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::waits::{HoldCode, TaskHold, TaskWait, Unfit, WaitEnd, WorkerExample, WorkerGroup};
use tenure_state::{Query, Requirements, Resources, TaskState, WorkerView};

use super::{ExplanationFacts, NAMED_MAX, reason};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Returns the groups of workers. The one that comes closest to taking the task is the first.
pub fn closest_first(wait: &TaskWait) -> Vec<&WorkerGroup> {
    // Temporary reasons come first. The others (`is_never`) last until the worker changes its task types, labels,
    // resources or slots. The master checks its rules in a fixed order, so within each class, a worker is closer the
    // later the rule that has rejected it.
    let distance = |unfit: Unfit| {
        let position = UNFIT_WORDS.iter().position(|(known, _)| *known == unfit);
        (unfit.is_never(), position)
    };
    let mut groups = Vec::from_iter(&wait.workers);
    groups.order_by_key(|group| group.unfit.map(distance));
    groups
}

/// Names the amounts that no worker of a group has, such as `memory=64GiB (the most is 30GiB)`.
pub fn shortage(asked: &Resources, group: &WorkerGroup) -> String {
    let words = asked.iter().filter(|&(name, amount)| group.most.get(name) < amount).map(|(name, amount)| {
        let most = Resources::amount_text(name, group.most.get(name));
        format!("{} (the most is {most})", Resources::from_iter([(name, amount)]))
    });
    words.reduce(|all, next| format!("{all} and {next}")).unwrap_or_else(|| format!("{asked} together"))
}

/// Names the workers of a group, or their GPUs if the reason concerns only those, such as `n1, GPU 2 of n3 and 4 more`.
pub fn place_names(group: &WorkerGroup, name: impl Fn(&WorkerExample) -> String) -> String {
    let place = |it: &WorkerExample| {
        if it.gpus.is_empty() { name(it) } else { format!("{} of {}", it.gpus.join(", "), name(it)) }
    };
    let names = Vec::from_iter(group.examples.iter().map(place));
    match (group.count as usize).saturating_sub(names.len()) {
        0 => names.join(", "),
        all if names.is_empty() => counted(all, "worker"),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

impl ExplanationFacts {
    /// Asks the cluster why the task waits, and stores the reasons in `answer`. That stays empty if the master does not
    /// respond, or the task has stopped waiting.
    pub(super) async fn read_answer(&mut self, client: &Client) -> Result<(), Error> {
        match client.read_as::<Vec<TaskWait>>(Query::Waits(vec![self.task.id])).await {
            Ok(mut waits) => self.answer = waits.pop(),
            Err(Error::Busy | Error::NoQuorum { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the exact reasons for programs, if the task waits.
    pub fn placement(&self) -> Option<Placement> {
        if !matches!(self.task.state, TaskState::Pending { .. }) {
            return None;
        }
        let (wait, mut placement) = (self.wait_reasons(), Placement::default());
        placement.is_from_master = wait.is_from_master;
        placement.holds = wait.holds.iter().map(|hold| name_of_code(HOLD_WORDS, hold.code).to_owned()).collect();
        for group in closest_first(&wait) {
            let mut shown = PlacementGroup::default();
            shown.reason = group.unfit.map_or("fits", |unfit| name_of_code(UNFIT_WORDS, unfit)).to_owned();
            shown.count = group.count;
            shown.names = group.examples.iter().map(|it| self.name(it.worker)).collect();
            shown.tasks = blockers(wait_ends(group));
            placement.workers.push(shown);
        }
        Some(placement)
    }

    /// Returns the reasons why no worker has the task. The caller sets `may_start` to false if it already knows that
    /// something else holds the task back, such as its plan or a limit. Then the result is empty, unless no suitable
    /// worker exists at all.
    pub(super) fn unplaced(&self, may_start: bool) -> Vec<Reason> {
        let wait = self.wait_reasons();
        let groups = closest_first(&wait);
        let possible_groups = Vec::from_iter(groups.iter().copied().filter(|group| !needs_operator(group)));
        let Some(&closest) = possible_groups.first() else { return vec![self.without_worker(groups.first().copied())] };
        if !may_start {
            return Vec::new();
        }
        // Unlike the parameter, this is the cluster's view: the task has no hold, and a worker would take it.
        if wait.may_start() {
            return vec![self.next_in_line(closest, wait.is_from_master)];
        }
        let mut reasons = Vec::from_iter(wait.holds.iter().map(|hold| self.held(hold)));
        // If the task's grant is in flight, the task itself takes a slot, so the workers' reasons would mislead.
        if closest.unfit.is_some() && wait.holds.iter().all(|hold| hold.code != HoldCode::STARTING) {
            reasons.extend(possible_groups.iter().map(|group| self.refusal(group, &possible_groups)));
            if !wait.earmarked.is_empty() {
                let names = Vec::from_iter(wait.earmarked.iter().map(|&worker| self.name(worker))).join(", ");
                reasons.push(reason(ReasonCode::NoSlot, format!("resources on {names} are reserved for it")));
            }
        }
        reasons
    }

    /// Returns the cluster's reasons why the task waits. Without them, derives what it can from the offers of the
    /// workers.
    fn wait_reasons(&self) -> TaskWait {
        self.answer.clone().unwrap_or_else(|| {
            let is_drained = |view: &WorkerView| self.pauses.workers.contains(&view.node);
            let workers = self.nodes.iter().map(|view| (view.node, &view.offer, is_drained(view)));
            TaskWait::from_offers(self.task.id, &self.requirements(), workers)
        })
    }

    /// Returns what the task requires of a worker.
    fn requirements(&self) -> Requirements {
        let labels = self.details.definition.spec.needs.clone();
        Requirements {
            module: self.details.definition.options.module.clone(),
            resources: self.named_resources().rounded(),
            ..Requirements::new(self.task.kind.clone(), labels, false)
        }
    }

    /// Returns the resources that the task has requested, before they are rounded.
    fn named_resources(&self) -> Resources {
        self.details.definition.options.resources.clone()
    }

    /// Says why no worker takes the task until an operator acts.
    fn without_worker(&self, closest: Option<&WorkerGroup>) -> Reason {
        let need = self.requirements();
        let worker = format!("worker that runs `{}`", need.kind.escape_debug());
        let Some(group) = closest.filter(|group| group.unfit != Some(Unfit::KIND)) else {
            return reason(ReasonCode::NoHandler, format!("there is no {worker}"));
        };
        let names = self.names_in(group);
        match group.unfit {
            Some(Unfit::MODULE) => {
                let module = need.module.as_deref().unwrap_or_default().escape_debug();
                let text = format!("no {worker} has it from the module `{module}`; it is another function on {names}");
                reason(ReasonCode::NoHandler, text)
            }
            Some(Unfit::LABEL) => {
                let (which, labels) = match group.missing_labels.len() {
                    0 => ("all of the labels", &need.labels),
                    1 => ("the label", &group.missing_labels),
                    _ => ("any of the labels", &group.missing_labels),
                };
                let labels = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(", ");
                reason(ReasonCode::NoLabel, format!("no {worker} has {which} {labels}"))
            }
            Some(Unfit::TOO_SMALL) => {
                let labels = if need.labels.is_empty() { "" } else { " and has its labels" };
                let note = if need.resources == self.named_resources() { "" } else { "; its memory is rounded up" };
                let missing = shortage(&need.resources, group);
                reason(ReasonCode::NoLabel, format!("no {worker}{labels} offers {missing}{note}"))
            }
            Some(Unfit::ZERO_SLOTS) => reason(ReasonCode::NoSlot, format!("{} have no slots", suitable_nodes(&need))),
            Some(Unfit::DRAINED) => {
                reason(ReasonCode::Drained, format!("all nodes that could run it are drained: {names}"))
            }
            _ => reason(ReasonCode::NoLabel, format!("it cannot run on {names}, {UNKNOWN}")),
        }
    }

    /// Returns the reason for a task that nothing keeps from starting on the workers of this group.
    fn next_in_line(&self, group: &WorkerGroup, is_from_master: bool) -> Reason {
        let names = self.names_in(group);
        if is_from_master {
            reason(ReasonCode::Soon, format!("there are free slots on {names}, so its next attempt starts soon"))
        } else {
            reason(ReasonCode::NoSlot, format!("it waits for its turn on {names}; no master has given details"))
        }
    }

    /// Says why the workers of `group` do not take the task at present. `possible_groups` are all groups that could
    /// take it later without the help of an operator.
    fn refusal(&self, group: &WorkerGroup, possible_groups: &[&WorkerGroup]) -> Reason {
        let (need, names, is_only_group) = (self.requirements(), self.names_in(group), possible_groups.len() == 1);
        let (asked, others) = (&need.resources, other_tasks(wait_ends(group)));
        let missing = shortage(asked, group);
        let among = if is_only_group { String::new() } else { format!(" among {names}") };
        let text = match group.unfit {
            Some(Unfit::AVOIDED | Unfit::FAILING) => return self.avoidance(group, possible_groups),
            Some(Unfit::SLOTS_TAKEN) => {
                let nodes = if is_only_group { suitable_nodes(&need) } else { names };
                match group.slots {
                    1 => format!("the only slot of {nodes} is taken"),
                    slots => format!("all {slots} slots of {nodes} are taken"),
                }
            }
            Some(Unfit::IN_USE) => format!("it waits until a worker{among} has free {missing}"),
            Some(Unfit::PARENTS) => {
                format!("waiting parents hold resources, so no worker{among} has free {missing}")
            }
            // The master has reserved (earmarked) the free resources for another waiting task.
            Some(Unfit::EARMARKED) => format!("{asked} is free on {names}, but is kept for {others}"),
            Some(Unfit::NO_TIME_LIMIT) => {
                // The reserved resources stay idle until the other task can start. A task that is certain to end before
                // then could use that gap.
                let gap_end = wait_ends(group).filter_map(|end| end.time).max();
                let bound = gap_end.map(|time| format!(" below {}", self.time_until(time))).unwrap_or_default();
                format!(
                    "{asked} is free on {names}, but is kept for {others}; this task would use the gap if it had a time \
                     limit{bound}, as from `tenure submit --attempt-timeout`"
                )
            }
            // Attempts that wait for their children have lent their slots, which are meant for deeper tasks.
            Some(Unfit::DEPTH) if !asked.is_empty() => {
                format!(
                    "the free slots on {names} are lent by waiting parents, which reserve capacity for their children"
                )
            }
            Some(Unfit::DEPTH) => format!(
                "the free slots on {names} are lent by waiting parents; a task at the same depth as the parents gets \
                 such a slot only after it has stayed idle"
            ),
            // A task that is suspected of killing its workers runs there in isolation, which is called its trial.
            Some(Unfit::ISOLATION) => {
                format!("the free slots on {names} are kept for a trial of {others}, under which a worker has died")
            }
            Some(Unfit::HANDED_BACK) => format!("{names} handed an attempt back, so the master waits for a report"),
            Some(Unfit::DECLINED) => format!("a directory or file that it needs is missing on {names}"),
            Some(Unfit::FLAPPING) => {
                let end = wait_ends(group).filter_map(|end| end.time).min();
                let end = end.map(|time| format!(" for another {}", self.time_until(time))).unwrap_or_default();
                format!("{names} lost contact with the master repeatedly, so tasks go to other workers{end}")
            }
            Some(Unfit::UNREACHABLE) => format!("the master cannot reach {names}"),
            _ => format!("it cannot start on {names} now, {UNKNOWN}"),
        };
        reason(ReasonCode::NoSlot, text)
    }

    /// Says that the task avoids the workers of a group, because it or similar tasks have failed there.
    fn avoidance(&self, group: &WorkerGroup, possible_groups: &[&WorkerGroup]) -> Reason {
        let with_slots = possible_groups.iter().filter(|other| other.unfit != Some(Unfit::SLOTS_TAKEN)).count();
        let only = if with_slots == 1 { " only" } else { "" };
        let next = wait_ends(group).filter_map(|end| end.time).filter(|time| *time > self.now).min();
        let next = next.map(|time| format!("; the master decides again in {}", self.time_until(time)));
        // Name one task that occupies a worker or GPU which this task would prefer.
        let running = blockers(wait_ends(group))
            .pop()
            .map(|task| format!(", such as the one that {task} is using"))
            .unwrap_or_default();
        let text = format!(
            "free slots are{only} on {}, where this task or others like it went wrong; it waits for another worker \
             or GPU{running}{}",
            self.names_in(group),
            next.unwrap_or_default()
        );
        reason(ReasonCode::Avoided, text)
    }

    /// Describes a hold that the details of the task do not show: only the master knows it, or it is newer.
    fn held(&self, TaskHold { code, end, .. }: &TaskHold) -> Reason {
        match (*code, end.time) {
            (HoldCode::STARTING, _) => reason(ReasonCode::Soon, "it has a worker, so its next attempt starts soon"),
            (HoldCode::SUSPECT, _) => reason(
                ReasonCode::Isolated,
                "a worker died while it ran, so it waits for a node on which nothing else has just begun",
            ),
            // The job may start only a few more members, and keeps that capacity for members that need more resources.
            (HoldCode::JOB_KEPT, _) => reason(
                ReasonCode::NoSlot,
                format!("its job reserves a place under its concurrency limit for {}", other_tasks([end])),
            ),
            (HoldCode::QUOTA, _) => reason(
                ReasonCode::Limit,
                "its prefix is too far beyond its quota; remove finished work, or set a higher quota",
            ),
            (HoldCode::JOB, _) => reason(ReasonCode::Limit, "its job does not allow any more tasks to start"),
            (HoldCode::PERMIT, _) => reason(ReasonCode::Limit, "it waits for the permits of its limits"),
            (HoldCode::NOT_DUE, Some(time)) => {
                reason(ReasonCode::Later, format!("its next attempt starts in {}", self.time_until(time)))
            }
            _ => reason(ReasonCode::Later, "the cluster holds it back for now"),
        }
    }

    fn names_in(&self, group: &WorkerGroup) -> String {
        place_names(group, |it| self.name(it.worker))
    }
}

/// Returns true if these workers cannot take the task until an operator acts, however long it waits.
pub fn needs_operator(group: &WorkerGroup) -> bool {
    group.unfit.is_some_and(|unfit| unfit.is_never() || unfit == Unfit::DRAINED)
}

fn suitable_nodes(Requirements { kind, labels, resources, .. }: &Requirements) -> String {
    let labels = if labels.is_empty() { "" } else { " and have its labels" };
    let amounts = if resources.is_empty() { String::new() } else { format!(" and offer {resources}") };
    format!("the nodes that run `{}`{labels}{amounts}", kind.escape_debug())
}

/// Returns what would end the wait at each of the few workers that the master has named as examples of a group.
fn wait_ends(group: &WorkerGroup) -> impl Iterator<Item = &WaitEnd> {
    group.examples.iter().map(|example| &example.end)
}

/// Returns the ids of the oldest tasks that are in the way.
fn blockers<'a>(ends: impl IntoIterator<Item = &'a WaitEnd>) -> Vec<String> {
    let mut tasks = Vec::from_iter(ends.into_iter().flat_map(|end| &end.tasks).map(|blocker| blocker.task));
    tasks.order_by_key(|task| *task);
    tasks.dedup();
    tasks.iter().take(NAMED_MAX).map(TaskId::to_string).collect()
}

/// Lists the tasks that are in the way, for use in a sentence. The list may be empty, because the caller's token may
/// not see them.
fn other_tasks<'a>(ends: impl IntoIterator<Item = &'a WaitEnd>) -> String {
    let tasks = blockers(ends);
    if tasks.is_empty() { "another task".to_owned() } else { tasks.join(", ") }
}

/// Returns the name of a code in JSON, or `other` if this release does not know the code.
fn name_of_code<T: PartialEq>(words: &[(T, &'static str)], code: T) -> &'static str {
    words.iter().find(|(known, _)| *known == code).map_or("other", |(_, name)| *name)
}

/// The name of each reason why a worker does not take a task, from the last rule of the master's filter to the first. A
/// worker that is rejected for one reason satisfies all the rules that follow it in this list.
const UNFIT_WORDS: &[(Unfit, &str)] = &[
    (Unfit::AVOIDED, "avoided"),
    (Unfit::FAILING, "failing"),
    (Unfit::NO_TIME_LIMIT, "no-time-limit"),
    (Unfit::EARMARKED, "earmarked"),
    (Unfit::IN_USE, "in-use"),
    (Unfit::PARENTS, "parents"),
    (Unfit::DEPTH, "depth"),
    (Unfit::ISOLATION, "isolation"),
    (Unfit::SLOTS_TAKEN, "slots-taken"),
    (Unfit::HANDED_BACK, "handed-back"),
    (Unfit::FLAPPING, "flapping"),
    (Unfit::DECLINED, "declined"),
    (Unfit::UNREACHABLE, "unreachable"),
    (Unfit::ZERO_SLOTS, "zero-slots"),
    (Unfit::DRAINED, "drained"),
    (Unfit::TOO_SMALL, "too-small"),
    (Unfit::LABEL, "label"),
    (Unfit::MODULE, "module"),
    (Unfit::KIND, "kind"),
];

const HOLD_WORDS: &[(HoldCode, &str)] = &[
    (HoldCode::PLAN, "plan"),
    (HoldCode::IN_DOUBT, "held"),
    (HoldCode::SLEEP, "sleep"),
    (HoldCode::PERMIT, "permit"),
    (HoldCode::JOB, "job"),
    (HoldCode::JOB_KEPT, "job-kept"),
    (HoldCode::STOPPING, "stopping"),
    (HoldCode::UNDO, "undo"),
    (HoldCode::PAUSED, "paused"),
    (HoldCode::QUOTA, "quota"),
    (HoldCode::NOT_DUE, "not-due"),
    (HoldCode::STARTING, "starting"),
    (HoldCode::SUSPECT, "suspect"),
];

const UNKNOWN: &str = "for a reason that only a later release can name";
