//! Tests of the rules that version 4 has for the life of a task: options, dates, external workers, reports, stops, and
//! turns under a limit. Jobs and steps build on them.

mod commands;
mod dates;
mod deadlocks;
mod depths;
mod erasures;
mod excuses;
mod headers;
mod in_doubt_marks;
mod jobs;
mod offers;
mod options;
mod outside;
mod pins;
mod prefix_quotas;
mod replays;
mod reports;
mod standby;
mod steps;
mod stops;
mod successions;
mod survey;
mod turns;

use super::*;
use tenure_state::types::UnixTime;
use tenure_state::version::Build;

const DATE: u64 = 1_800_000_000_000;
const HOUR: u64 = 3_600_000;

impl World {
    /// Returns a cluster that knows the date. Its worker runs the kind `a`.
    fn dated() -> Self {
        Self::with_version(Version::NEWEST)
    }

    fn with_version(version: Version) -> Self {
        let mut world = Self::at(version);
        world.worker = world.offer(1, &["a"]);
        world.tell(DATE);
        world
    }

    fn upgrade(&mut self) {
        self.raise_to(Version::NEWEST);
    }

    fn survey(&self, prefix: &str) -> Survey {
        self.state.query(&Query::Survey { prefix: prefix.into() }).try_into().unwrap()
    }

    fn tell(&mut self, date: u64) {
        self.apply(Command::Date(UnixTime(date)));
    }

    fn submit_with(&mut self, spec: TaskSpec, plan: TaskPlan) -> TaskId {
        let answer = self.client(Operation::SubmitPlanned { tasks: vec![spec], plans: [(0, plan)].into() });
        Vec::<Submitted>::try_from(answer).unwrap()[0].task
    }

    fn cancel(&mut self, task: TaskId) {
        self.client(Operation::Cancel { task, reason: String::new() });
    }

    /// Lets time pass, and does all that is due then.
    fn pass(&mut self, span: Duration) {
        self.advance(span);
        for _ in 0..100 {
            self.expire();
            if self.state.next_expiry() > self.now {
                return;
            }
        }
        panic!("something is due for ever");
    }

    fn change_job(&mut self, action: JobAction) -> Answer {
        self.client(Operation::Job(JobRef::new("job", None), action))
    }

    /// Creates a closed job with a member for each plan.
    fn start_job(&mut self, setting: JobSetting, plans: Vec<TaskPlan>) {
        let total = plans.len() as u64;
        let member = |plan| {
            JobTask::new(
                with_fields!(TaskDefinition { plan, ..TaskDefinition::from(TaskSpec { retries: 0, ..task() }) }),
                "",
            )
        };
        self.change_job(JobAction::Open(Box::new(with_fields!(NewJob { settings: vec![setting], ..NewJob::new() }))));
        self.change_job(JobAction::Add { first: 1, tasks: plans.into_iter().map(member).collect() });
        assert!(JobView::try_from(self.change_job(JobAction::Close { total })).is_ok());
    }

    /// Continues with the state from a snapshot image, which must be the same.
    fn reload(&mut self) {
        let mut restore = ImageRestorer::default();
        self.state.image().for_each(|chunk| restore.take(&chunk).unwrap());
        let restored = restore.finish().unwrap();
        assert_eq!(restored, self.state);
        self.state = restored;
    }
}

fn task() -> TaskSpec {
    TaskSpec::new("a", "")
}

fn keyed() -> TaskPlan {
    TaskPlan { limits: TaskLimits { one_per: Some("k".into()), ..TaskLimits::default() }, ..TaskPlan::default() }
}

fn code_of(answer: Answer) -> RefusalCode {
    match answer {
        Answer::Refused(Refused::Coded(refusal)) => refusal.code,
        other => panic!("not refused with a code: {other:?}"),
    }
}
