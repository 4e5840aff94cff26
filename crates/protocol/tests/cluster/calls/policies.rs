//! Tasks with choices about their retries, workers with defaults, and attempts that compute their pause.
//!
//! These tasks also have headers, and some have a hook, or follow a task whose record expires meanwhile (D30).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::types::{ClusterTime, Fence, SessionId, TaskId};
use tenure_protocol::version::Version;
use tenure_state::bounds::MIN_KEEP;
use tenure_state::dice::Dice;
use tenure_state::{
    Answer, AttemptReport, ClusterChange, Command, Jitter, LiveTask, MasterCommand, Operation, Outcome, PolicyChoices,
    Query, State, TaskDefinition, TaskSpec, When, WorkerView,
};

use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::checks::hooks::details;
use crate::checks::oracle::token;
use crate::host::KINDS;
use crate::options::Options;
use crate::world::World;

/// A simple second implementation of the policies. It follows the log.
#[derive(Default)]
pub struct Policies {
    /// The choices of the submitters, by the token of the task.
    chosen: BTreeMap<u64, PolicyChoices>,
    declared: BTreeMap<SessionId, PolicyChoices>,
    granted: BTreeMap<Fence, Policy>,
    /// The task of the last of these grants.
    last: Option<TaskId>,
}

/// The values that hold for one attempt.
#[derive(Debug)]
struct Policy {
    retries: u32,
    backoff: Duration,
    longest: Duration,
    jitter: Jitter,
    delay: Option<Duration>,
}

impl Options {
    /// Draws the settings of `seed`, with calls about policies.
    pub fn draw_with_policies(seed: u64) -> Self {
        Self { has_policies: true, speaks: Version::NEWEST, has_only_slow_disks: false, ..Self::draw(seed) }
    }
}

impl World {
    /// Draws a task or the defaults of a node, if the seed has policies. If `is_full` is true, the call adds no task.
    pub fn draw_policy_call(&mut self, at: usize, is_full: bool) -> Option<(u64, CallWork, Duration)> {
        if !self.options.has_policies || !self.dice.happens(500) {
            return None;
        }
        let (dice, oracle) = (&mut self.dice, &mut self.check.oracle);
        let choices = draw_choices(dice);
        if is_full || dice.happens(200) {
            let defaults = Operation::DeclareDefaults(self.hosts[at].id, [(KIND.to_owned(), choices)].into());
            return Some(self.history.order((at, self.time), defaults));
        }
        let spec = |call| TaskSpec { keep: MIN_KEEP, ..TaskSpec::new(KIND, value(call, 0)) };
        let (call, _, timeout) = self.history.submission((at, self.time), |call| vec![spec(call)]);
        let mut task = TaskDefinition::from(spec(call));
        task.options.headers = headers_of(&task.spec);
        task.choose(|chosen| chosen.clone_from(&choices));
        if dice.happens(200) {
            task.plan.after.extend(oracle.policies.last);
            (task.plan.any_end, task.plan.start) = (true, Some(When::In(MIN_KEEP + Duration::from_secs(2))));
        }
        if call.is_multiple_of(2) {
            task.options.on_failure =
                Some(TaskDefinition::from(TaskSpec { retries: 0, ..TaskSpec::new(KIND, "") }).into());
        }
        oracle.policies.chosen.insert(token(&task.spec.payload), choices);
        Some((call, CallWork::Write(Operation::submit(vec![task])), timeout))
    }

    /// Lets some attempts report a delay. The report may reach the log after the outcome.
    pub fn report_delay(&mut self, at: usize, task: TaskId, fence: Fence) {
        if !self.is_idle && self.check.oracle.policies.granted.contains_key(&fence) && self.dice.happens(400) {
            let report = AttemptReport::RetryAfter(Duration::from_millis(self.dice.between(0, 2_000)));
            let (call, work, timeout) = self.history.order((at, self.time), Operation::Report { task, fence, report });
            self.call(at, call, work, timeout);
        }
    }
}

impl Policies {
    /// Returns true if the record of the task with this token may expire during the run.
    pub fn may_expire(&self, token: u64) -> bool {
        self.chosen.contains_key(&token)
    }

    /// Follows the first execution of a command.
    pub fn follow(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange], state: &State) -> Verdict {
        match command {
            Command::Client { operation, .. } if *answer == Answer::Ok => self.note(operation, state),
            Command::Master(MasterCommand::Finish { task, fence, outcome: Outcome::Failed { retry: true, .. } }) => {
                self.granted.remove(fence).map_or(Ok(()), |policy| policy.check_failure(*task, changes, state))?;
            }
            _ => {}
        }
        changes.iter().try_for_each(|change| match change {
            ClusterChange::Assigned(task) => self.grant(task),
            _ => Ok(()),
        })
    }

    fn note(&mut self, operation: &Operation, state: &State) {
        match operation {
            Operation::DeclareDefaults(node, defaults) => {
                let nodes = Vec::<WorkerView>::try_from(state.query(&Query::Nodes)).expect("a list of nodes");
                let worker = nodes.iter().find(|view| view.node == *node).expect("it has a session");
                let kept = defaults.get(KIND).filter(|_| worker.offer.kinds.contains(KIND));
                self.declared.insert(worker.session, kept.cloned().unwrap_or_default());
            }
            Operation::Report { fence, report: AttemptReport::RetryAfter(delay), .. } => {
                self.granted.entry(*fence).and_modify(|policy| policy.delay = Some(*delay));
            }
            _ => {}
        }
    }

    fn grant(&mut self, LiveTask { id, spec, options, assigned, .. }: &LiveTask) -> Verdict {
        let (Some(chosen), Some(grant)) = (self.chosen.get(&token(&spec.payload)), assigned) else { return Ok(()) };
        if options.unpack().headers != headers_of(spec) {
            return Err(format!("D31 an attempt of {id} has the options {options:?}"));
        }
        let defaults = self.declared.get(&grant.session).cloned().unwrap_or_default();
        let default_max = defaults.backoff_max.map(|longest| longest.max(chosen.backoff.unwrap_or_default()));
        let policy = Policy {
            retries: chosen.retries.or(defaults.retries).unwrap_or(3),
            backoff: chosen.backoff.or(defaults.backoff).unwrap_or(Duration::from_secs(1)),
            longest: chosen.backoff_max.or(default_max).unwrap_or(Duration::MAX),
            jitter: chosen.jitter.or(defaults.jitter).unwrap_or(Jitter::Quarter),
            delay: None,
        };
        if (spec.retries, spec.timeout) != (policy.retries, chosen.timeout.or(defaults.timeout).unwrap_or_default()) {
            return Err(format!(
                "D34 {id} runs as {spec:?}, with the choices {chosen:?} and the defaults {defaults:?}"
            ));
        }
        self.granted.insert(grant.fence, policy);
        self.last = Some(*id);
        Ok(())
    }
}

impl Policy {
    /// Checks the effect of a failure that allows a retry. The outcome of a replaced attempt has none.
    fn check_failure(&self, id: TaskId, changes: &[ClusterChange], state: &State) -> Verdict {
        let failures = details(state, id).map_or(0, |task| task.failures);
        let is_right = |change: &ClusterChange| match *change {
            ClusterChange::Ended { task, .. } if task == id => failures > self.retries,
            ClusterChange::Pending { attempt, not_before, .. } if attempt.task == id => {
                let awaits_undo = not_before == ClusterTime::NEVER;
                failures <= self.retries
                    && (awaits_undo || self.pauses(failures).contains(&not_before.since(state.time())))
            }
            _ => true,
        };
        let rule = if self.delay.is_some() { "D33" } else { "D32" };
        let wrong = changes.iter().find(|change| !is_right(change));
        wrong.map_or(Ok(()), |change| Err(format!("{rule} failure {failures} under {self:?} has caused {change:?}")))
    }

    fn pauses(&self, failures: u32) -> RangeInclusive<Duration> {
        let doubled = (self.backoff * 2_u32.pow(failures - 1)).min(self.longest);
        match (self.delay, self.jitter) {
            (Some(delay), _) => delay..=delay,
            (None, Jitter::Quarter) => doubled..=(doubled + doubled / 4).min(self.longest),
            (None, Jitter::Full) => Duration::ZERO..=doubled,
            (None, _) => doubled..=doubled,
        }
    }
}

/// Draws choices. Some are the standard values, which only an option can express.
fn draw_choices(dice: &mut Dice) -> PolicyChoices {
    let mut choices = PolicyChoices::new();
    choices.retries = dice.pick(&[None, None, Some(0), Some(2), Some(3)]);
    choices.timeout = dice.pick(&[None, None, Some(0), Some(700)]).map(Duration::from_millis);
    choices.backoff = dice.pick(&[None, Some(10), Some(200), Some(1_000)]).map(Duration::from_millis);
    choices.backoff_max = dice.pick(&[None, Some(30), Some(450)]).map(Duration::from_millis);
    choices.jitter = dice.pick(&[None, Some(Jitter::Quarter), Some(Jitter::Full), Some(Jitter::None)]);
    choices
}

fn headers_of(spec: &TaskSpec) -> BTreeMap<String, String> {
    [("token".to_owned(), token(&spec.payload).to_string())].into()
}

/// The kind whose attempts often fail.
const KIND: &str = KINDS[1];
