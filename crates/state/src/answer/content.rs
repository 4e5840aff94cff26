//! Converts an [`Answer`] to the type that the caller expects, so that the caller does not have to match its variants.

use bytes::Bytes;

use super::{Answer, Refused, Room, RosterView, Summary, WorkerView};
use crate::archive::{ArchiveStats, FilePart};
use crate::erasure::{Erased, Erasures};
use crate::events::EventPage;
use crate::task_history::HistoryPage;
use crate::types::{ClaimId, Revision, SessionId};
use crate::version::Version;
use crate::waits::TaskWait;
use crate::{
    ActorAnswer, ActorKindView, ActorLine, ActorView, Calendar, Capacity, Changes, ClaimState, Claimed, Counted,
    DeadLetter, FailedHooks, FrozenState, Holding, JobAnswer, JobView, JoinedWorker, KeyPage, KindView, LaterDemands,
    LimitView, Mail, MemberView, OutsideAttempts, OutsidePage, PathView, PauseView, PrefixQuota, ReplyState,
    ResourceDemands, Resources, Retried, RightLine, RightView, RunSurvey, Runner, ScheduleDetails, Sent, SessionView,
    SetLine, ShardAnswer, ShardSet, Stalls, StepPage, StepRecord, Submitted, Survey, TaskDetails, TaskOutcome,
    TaskView, TokenView, Transacted, TreeResults, Value,
};

/// An answer that does not fit its request. The cluster is newer than the client, or there is a bug.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unexpected answer from the cluster: {:.80}", format!("{:?}", self.0))]
pub struct UnexpectedAnswer(Box<Answer>);

impl From<Answer> for UnexpectedAnswer {
    fn from(answer: Answer) -> Self {
        Self(Box::new(answer))
    }
}

/// Implements `TryFrom<Answer>` for each type, from the one variant that holds it.
macro_rules! contents {
    ($($content:ty: $variant:pat => $value:expr,)*) => {$(
        impl TryFrom<Answer> for $content {
            type Error = UnexpectedAnswer;

            fn try_from(answer: Answer) -> Result<Self, UnexpectedAnswer> {
                match answer {
                    $variant => Ok($value),
                    other => Err(other.into()),
                }
            }
        }
    )*};
}

contents! {
    (): Answer::Ok => (),
    u64: Answer::Count(count) => count,

    // Tasks
    Vec<Submitted>: Answer::Submitted(tasks) => tasks,
    TaskView: Answer::Task(task) => *task,
    TaskOutcome: Answer::TaskOutcome(outcome) => *outcome,
    Vec<TaskView>: Answer::Tasks(tasks) => tasks,
    Vec<FailedHooks>: Answer::FailedHooks(kinds) => kinds,
    Vec<TaskWait>: Answer::Waits(waits) => waits,
    RunSurvey: Answer::ScheduleRuns(survey) => survey,
    JobView: Answer::Jobs(JobAnswer::Job(job)) => *job,
    Vec<JobView>: Answer::Jobs(JobAnswer::Jobs(jobs)) => jobs,
    (JobView, Vec<MemberView>): Answer::Jobs(JobAnswer::Members(job, members)) => (*job, members),
    Retried: Answer::Jobs(JobAnswer::Retried(retried)) => retried,
    StepRecord: Answer::Step(step) => *step,
    Vec<crate::Replayed>: Answer::Replayed(results) => results,
    StepPage: Answer::Steps(page) => page,
    crate::NewSteps: Answer::NewSteps(new) => *new,
    Vec<crate::UndeliveredSignals>: Answer::UndeliveredSignals(kinds) => kinds,
    Vec<Option<crate::Upload>>: Answer::Uploads(uploads) => uploads,
    Vec<LimitView>: Answer::Limits(limits) => limits,
    Vec<KindView>: Answer::Kinds(kinds) => kinds,
    PauseView: Answer::Pauses(pauses) => pauses,
    HistoryPage: Answer::TaskHistory(page) => *page,
    Erased: Answer::Erased(erased) => *erased,
    Erasures: Answer::Erasures(page) => *page,
    ArchiveStats: Answer::Archive(stats) => *stats,
    Option<FilePart>: Answer::ArchiveFile(part) => part.map(|part| *part),
    Survey: Answer::Survey(survey) => survey,
    Vec<(SessionId, Resources)>: Answer::UsedResources(used) => used,
    LaterDemands: Answer::LaterDemands(demands) => demands,
    ResourceDemands: Answer::ResourceDemands(demands) => demands,
    Stalls: Answer::Stalls(stalls) => *stalls,
    Vec<ScheduleDetails>: Answer::ScheduleDetails(schedules) => schedules,
    Vec<Option<TaskDetails>>: Answer::Details(details) => details,
    Calendar: Answer::Calendar(calendar) => *calendar,
    Vec<(u32, Runner)>: Answer::Runners(runners) => runners,
    OutsidePage: Answer::OutsideWorkers(page) => page,
    Option<OutsideAttempts>: Answer::OutsideAttempts(attempts) => attempts,

    // Keys
    Revision: Answer::Written(revision) => revision,
    (String, Revision): Answer::Sequenced { key, revision } => (key, revision),
    Option<Value>: Answer::Value { found, .. } => found,
    KeyPage: Answer::Keys(page) => page,
    Transacted: Answer::Transacted(results) => results,
    Changes: Answer::Changes(changes) => changes,
    PathView: Answer::Path(path) => *path,
    TreeResults: Answer::TreeChanged(results) => results,

    // Coordination
    SessionId: Answer::Registered(session) => session,
    Vec<SessionView>: Answer::Sessions(sessions) => sessions,
    Vec<Option<crate::ClientProcess>>: Answer::Processes(processes) => processes,
    Claimed: Answer::Claimed(claimed) => claimed,
    ClaimState: Answer::Claim(state) => state,
    Vec<(ClaimId, SessionId)>: Answer::Waiters(claims) => claims,
    RightView: Answer::Right(right) => *right,
    Vec<RightLine>: Answer::Rights(rights) => rights,
    Counted: Answer::Counted(counted) => counted,
    Vec<(String, Counted)>: Answer::Counters(counters) => counters,
    ShardSet: Answer::Shards(ShardAnswer::Set(set)) => set,
    Option<Holding>: Answer::Shards(ShardAnswer::Holding(holding)) => holding,
    Vec<SetLine>: Answer::Shards(ShardAnswer::Sets(sets)) => sets,

    // Actors
    Sent: Answer::Actors(ActorAnswer::Sent(sent)) => sent,
    Vec<bool>: Answer::Actors(ActorAnswer::Judged(verdicts) | ActorAnswer::Taken(verdicts, _)) => verdicts,
    crate::Verdicts: Answer::Actors(it @ (ActorAnswer::Judged(_) | ActorAnswer::Taken(..))) => it.into_verdicts(),
    ReplyState: Answer::Actors(ActorAnswer::Reply(reply)) => reply,
    Option<Mail>: Answer::Actors(mail @ (ActorAnswer::Mail(_) | ActorAnswer::MailWithOrigins(..))) => mail.into_mail(),
    Vec<Result<Sent, Refused>>: Answer::Actors(ActorAnswer::SentEach(results)) => results,
    ActorView: Answer::Actors(ActorAnswer::Actor(actor)) => *actor,
    Vec<ActorLine>: Answer::Actors(ActorAnswer::Actors(actors)) => actors,
    Vec<ActorKindView>: Answer::Actors(ActorAnswer::Kinds(kinds)) => kinds,
    Vec<DeadLetter>: Answer::Actors(ActorAnswer::DeadLetters(letters)) => letters,

    // Cluster
    Version: Answer::Version(version) => version,
    Summary: Answer::Summary(summary) => summary,
    Vec<WorkerView>: Answer::Nodes(nodes) => nodes,
    RosterView: Answer::Roster(roster) => *roster,
    Vec<Capacity>: Answer::Capacities(all) => all,
    Room: Answer::Room(room) => room,
    Vec<PrefixQuota>: Answer::PrefixQuotas(all) => all,
    EventPage: Answer::Events(page) => *page,
    FrozenState: Answer::Frozen(state) => *state,
    Option<Bytes>: Answer::FrozenChunk(chunk) => chunk,

    // Access
    Vec<JoinedWorker>: Answer::Workers(workers) => workers,
    Vec<TokenView>: Answer::Tokens(tokens) => tokens,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_converts_only_to_its_own_content() {
        assert_eq!(Revision::try_from(Answer::Written(Revision(7))), Ok(Revision(7)));
        let error = u64::try_from(Answer::Ok).unwrap_err();
        assert_eq!(error.to_string(), "unexpected answer from the cluster: Ok");
    }

    #[test]
    fn a_long_answer_is_cut_in_the_message() {
        let answer = Answer::Sequenced { key: "é".repeat(500), revision: Revision(1) };
        let message = UnexpectedAnswer::from(answer).to_string();
        assert_eq!(message.split_once(": ").unwrap().1.chars().count(), 80);
    }
}
