//! Answers queries about jobs. No query becomes more expensive with the size of a job.
//!
//! The *members* of a job are its tasks, numbered from 1. A `MemberKey` is a job's id with such a number.
//!
//! Most jobs are created by clients. A step of a workflow also keeps its children in a job, whose `owner` is the
//! workflow's task. Such a job is not listed, and is removed with its owner instead of expiring.
//!
//! A page is limited twice: `page_len` bounds the number of its rows, and `fitting_page` cuts it to the bytes that fit
//! into one answer. The `Await` queries ask to wait for the job or its members. They are answered like the plain ones
//! here, because the state never waits. The replica inspects the answer, and decides whether to wait.

use std::ops::Bound;

use super::records::{Job, MemberKey, MemberPhase};
use super::{JobAnswer, JobQuery, JobView, Jobs, MemberFilter, MemberRange, MemberView};
use crate::bounds::{fitting_page, page_len};
use crate::numbered::Numbered as _;
use crate::tasks::Tasks;
use crate::tasks::definition::header_bytes;
use crate::types::{JobId, TaskId};
use crate::{Refused, TaskStage, TaskState};

impl Tasks {
    pub(crate) fn query_jobs(&self, query: &JobQuery) -> Result<JobAnswer, Refused> {
        let view = |id, from| Box::new(self.jobs.view_from((id, from)));
        match query {
            JobQuery::Jobs { prefix, after, limit } => Ok(JobAnswer::Jobs(self.jobs.page(prefix, after, *limit))),
            JobQuery::Job(job) | JobQuery::Await(job) => self.jobs.find(job).map(|id| JobAnswer::Job(view(id, 1))),
            JobQuery::Members(job, range) | JobQuery::AwaitMembers(job, range) => {
                self.jobs.find(job).map(|id| JobAnswer::Members(view(id, range.from), self.page_of_members(id, *range)))
            }
        }
    }

    fn page_of_members(&self, id: JobId, range: MemberRange) -> Vec<MemberView> {
        let (first, limit) = (range.from.max(1), page_len(range.limit));
        let all = (first..=self.jobs.statuses[&id].counts.total()).take(limit);
        let has_ended = |number: &u64| self.jobs.phase((id, *number)).is_some_and(MemberPhase::is_final);
        let numbers: Vec<u64> = match range.filter {
            MemberFilter::All => all.collect(),
            // This stops at the first unfinished member, so that a reader gets the results in order and without gaps.
            MemberFilter::Ended => all.take_while(has_ended).collect(),
            MemberFilter::Dead => self.jobs.numbers_in_phases((id, first), &MemberPhase::DEAD, limit),
        };
        let members = numbers.into_iter().map(|number| self.member_view((id, number), range.with_outputs));
        fitting_page(members, |(_, bytes)| *bytes).map(|(member, _)| member).collect()
    }

    /// Returns the first member of a job with its output, if it takes at most `max_bytes` bytes in an answer.
    pub(in crate::tasks) fn first_member(&self, id: JobId, max_bytes: usize) -> Option<MemberView> {
        let (member, bytes) =
            self.jobs.members.contains_key(&(id, 1)).then(|| self.member_view((id, 1), /* with_output */ true))?;
        (bytes <= max_bytes).then_some(member)
    }

    /// Returns all members of a job with their inputs and outputs, if they take at most `room` bytes in an answer.
    pub(in crate::tasks) fn small_members(&self, id: JobId, mut room: usize) -> Option<Vec<MemberView>> {
        let mut member = |number| {
            let (member, bytes) = self.member_view((id, number), /* with_output */ true);
            let record = self.record_of_member((id, number));
            let (input, headers) = (record.spec().payload.clone(), record.options.unpack().headers);
            // Once the room is used up, this yields `None`, and so does the `collect` below.
            room = room.checked_sub(bytes + input.len() + header_bytes(&headers))?;
            Some(MemberView { input: Some(input), headers, ..member })
        };
        (1..=self.jobs.counts(id)?.total()).map(&mut member).collect()
    }

    /// Returns a member, and an upper bound of its size in an answer.
    fn member_view(&self, key: MemberKey, with_output: bool) -> (MemberView, usize) {
        let record = self.record_of_member(key);
        // The notes are the facts that are stored beside the task's record, such as its worker's warning.
        let notes = self.reports.notes_of(record.id());
        // The summary is a short description of the member, which may be its whole input.
        let summary = self.jobs.members[&key].summary.to_string();
        let mut member = MemberView {
            summary_is_input: record.spec().payload == summary,
            summary,
            source: self.jobs.members[&key].source.as_deref().cloned(),
            warning: notes.warning.filter(|_| record.state().stage() == TaskStage::Done),
            cancelled_output: notes.output.filter(|_| with_output),
            is_delivered: notes.is_delivered,
            failure: self.failure_of(record.id()).filter(|_| self.rules.replies_with_failure_causes()),
            ..MemberView::new(key.1, record.view())
        };

        // The view of the record includes the output. If that is not wanted, take it out of the view and of the size.
        let mut bytes = record.shown_bytes() + member.fields_size();
        if !with_output
            && let TaskState::Done { output, .. } | TaskState::Failed { output, .. } = &mut member.task.state
        {
            bytes -= std::mem::take(output).len();
        }
        (member, bytes)
    }
}

impl Jobs {
    /// Returns the job as users see it.
    pub(super) fn view(&self, id: JobId) -> JobView {
        self.view_from((id, 1))
    }

    /// Returns the job for a reader that has reached the member `from`. Only `first_unfinished` depends on that: it
    /// ignores earlier members, which the reader has already seen and does not wait for even if they are retried.
    fn view_from(&self, (id, from): MemberKey) -> JobView {
        let job = &self.records[&id];
        let Job { name, created, signature, description, settings, kinds, expected, owner, submitter, .. } =
            Job::clone(job);
        let status = &self.statuses[&id];
        JobView {
            signature,
            description,
            expires: status.expires(&settings).filter(|_| owner.is_none()),
            owner,
            submitter,
            settings,
            kinds,
            expected,
            is_closed: status.is_closed,
            stop: status.stop,
            ended: status.ended,
            pace: status.pace,
            hook_task: status.hook_task,
            waits_for: job.awaited.values().cloned().collect(),
            failed_dependency: job.failed_dependency.clone(),
            cancel_reason: Some(job.cancel_reason.clone()).filter(|reason| !reason.is_empty()),
            first_unfinished: self.first_unfinished((id, from)),
            ..JobView::new(id, name, status.counts, created)
        }
    }

    /// Returns the task of the first member that has not ended, from this one on.
    pub(in crate::tasks) fn first_unfinished(&self, from: MemberKey) -> Option<TaskId> {
        self.first_task(from, &[MemberPhase::Pending, MemberPhase::Running])
    }

    /// Returns the jobs whose names begin with the prefix, each with the task of its failure hook if that task has
    /// itself failed.
    pub(in crate::tasks) fn hooks<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, Option<TaskId>)> {
        self.listed(prefix, "").map(move |id| (self.name(id), self.statuses[&id].failed_hook))
    }

    fn page(&self, prefix: &str, after: &str, limit: u32) -> Vec<JobView> {
        let ids = self.listed(prefix, after).take(page_len(limit));
        fitting_page(ids, |id| self.records[id].bytes() as usize).map(|id| self.view(id)).collect()
    }

    /// Returns the jobs of clients whose names begin with `prefix` and sort after `after`, in the order of their names.
    fn listed<'a>(&'a self, prefix: &'a str, after: &'a str) -> impl Iterator<Item = JobId> {
        let begin = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let names = self.names.range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        names.take_while(move |(name, _)| name.starts_with(prefix)).map(|(_, id)| *id)
    }
}
