//! Golden bytes of the messages between nodes, the commands in the log, and the records of snapshot images.

use crate::erasure::{Erased, Erasures};
use crate::forms::Forms;
use crate::message::Body;
use crate::state::image::Item;
use crate::state::tasks::features::jobs::Job;
use crate::state::tasks::features::reports::Notes;
use crate::state::tasks::features::schedules::{RunSummary, ScheduleRecord};
use crate::state::{
    Command, Failing, FailureNotice, JobRetry, JobSettings, JobView, MemberView, NewJob, Options, PolicyChoices,
    PrefixQuota, Refusal, Replay, ScheduleDefinition, ScheduleDetails, StepRecord, TaskChanges, TaskDetails,
    TaskSearch, WorkerOffer,
};
use crate::task_history::{HistoryPage, HistorySearch, PastTask};
use crate::types::ClusterTime;
use crate::version::{Build, Version};
use crate::waits;

#[test]
fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/forms.txt"));
    forms.check::<Body>("Body");
    forms.check::<Vec<Command>>("Commands");
    forms.check::<Item>("Item");
    Options::check_fields(&mut forms);
    PolicyChoices::check_fields(&mut forms);
    WorkerOffer::check_fields(&mut forms);
    Notes::check_fields(&mut forms);
    TaskDetails::check_fields(&mut forms);
    TaskSearch::check_fields(&mut forms);
    waits::TaskWait::check_fields(&mut forms);
    waits::TaskHold::check_fields(&mut forms);
    waits::WorkerGroup::check_fields(&mut forms);
    waits::WorkerExample::check_fields(&mut forms);
    waits::WaitEnd::check_fields(&mut forms);
    waits::Blocker::check_fields(&mut forms);
    ScheduleDefinition::check_fields(&mut forms);
    FailureNotice::check_fields(&mut forms);
    RunSummary::check_fields(&mut forms);
    ScheduleRecord::check_fields(&mut forms);
    ScheduleDetails::check_fields(&mut forms);
    Job::check_fields(&mut forms);
    NewJob::check_fields(&mut forms);
    JobSettings::check_fields(&mut forms);
    JobRetry::check_fields(&mut forms);
    Replay::check_fields(&mut forms);
    TaskChanges::check_fields(&mut forms);
    JobView::check_fields(&mut forms);
    MemberView::check_fields(&mut forms);
    StepRecord::check_fields(&mut forms);
    Refusal::check_fields(&mut forms);
    PastTask::check_fields(&mut forms);
    HistorySearch::check_fields(&mut forms);
    HistoryPage::check_fields(&mut forms);
    Erased::check_fields(&mut forms);
    Erasures::check_fields(&mut forms);
    PrefixQuota::check_fields(&mut forms);
    let build = Build { speaks: Version(2), release: "0.2.0".into() };
    forms.add(Build::LABEL, build.to_label().as_bytes());
    let failing = Failing { kind: "resize".into(), since: ClusterTime(1), why: "no space".into() };
    forms.add(Failing::LABEL, failing.to_label().as_bytes());
    forms.finish();
}
