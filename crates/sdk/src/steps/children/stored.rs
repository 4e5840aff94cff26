//! The children that a step has submitted. They are the members of a job that belongs to the step, and that job keeps
//! their inputs and their outcomes.

use bytes::Bytes;
use tenure_protocol::TaskId;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_state::{
    JobQuery, JobRef, JobView, MemberFilter, MemberRange, MemberView, Query, StepChildren, TaskDetails, TaskPart,
    TaskState, TaskView,
};

use super::inputs::Input;
use crate::client::{Client, until_answered};
use crate::error::Error;
use crate::tasks::search::PAGE;

/// The children of a step, in the order of their submission.
pub(super) struct StoredChildren {
    pub(super) inputs: Vec<Input>,
    pub(super) tasks: Vec<TaskView>,
}

impl StoredChildren {
    /// Returns the single child that is included in the record of a step. A long input is left out.
    pub(super) fn only(member: MemberView) -> Self {
        Self { inputs: Vec::from_iter(short_input(&member)), tasks: vec![member.task] }
    }

    /// Returns the children for members whose inputs have been loaded.
    pub(super) fn of(members: Vec<MemberView>) -> Self {
        let split = |member: MemberView| {
            (Input { kind: member.task.kind.clone(), payload: member.input.unwrap_or_default() }, member.task)
        };
        let (inputs, tasks) = members.into_iter().map(split).unzip();
        Self { inputs, tasks }
    }
}

/// Reads the children of a job with their inputs, page by page, until it has `count` of them. Retries for as long as
/// the attempt runs.
pub(super) async fn read(client: &Client, job: &StepChildren, count: u64) -> Result<Vec<MemberView>, Error> {
    let mut all = Vec::new();
    while (all.len() as u64) < count {
        let mut members = page(client, job, all.len() as u64 + 1).await?;
        let inputs = inputs_of(client, &members).await?;
        members.iter_mut().zip(inputs).for_each(|(member, input)| member.input = Some(input.payload));
        all.extend(members);
    }
    Ok(all)
}

/// Returns the result of the first child of a job, if it has one.
pub(in crate::steps) async fn only_output(client: &Client, job: &StepChildren) -> Result<Option<Bytes>, Error> {
    let child = page(client, job, 1).await?.swap_remove(0).task;
    Ok(if let TaskState::Done { output, .. } = child.state { Some(output) } else { None })
}

/// Returns at least one child, from this number on.
async fn page(client: &Client, job: &StepChildren, from: u64) -> Result<Vec<MemberView>, Error> {
    let range = MemberRange::new(from, PAGE, MemberFilter::All);
    let query = Query::Jobs(JobQuery::Members(JobRef::new(job.name.as_str(), Some(job.job)), range));
    let answer = until_answered(client, CallWork::Read(query, Consistency::Linearizable)).await?;
    let (_, members): (JobView, Vec<MemberView>) = answer.try_into()?;
    // The job lacks members only if the parent task has ended.
    if members.is_empty() { Err(Error::NotFound) } else { Ok(members) }
}

/// Returns the inputs of the children on a page. Short ones cost no request.
async fn inputs_of(client: &Client, members: &[MemberView]) -> Result<Vec<Input>, Error> {
    let mut inputs: Vec<Input> = members.iter().map_while(short_input).collect();
    while inputs.len() < members.len() {
        let rest: Vec<TaskId> = members[inputs.len()..].iter().map(|member| member.task.id).collect();
        let read = CallWork::Read(Query::Details(rest, TaskPart::Input), Consistency::Linearizable);
        let found: Vec<Option<TaskDetails>> = until_answered(client, read).await?.try_into()?;
        for details in found {
            let spec = details.ok_or(Error::NotFound)?.definition.spec;
            inputs.push(Input { kind: spec.kind, payload: spec.payload });
        }
    }
    Ok(inputs)
}

/// Returns the input of a child if its summary, the short excerpt that lists of members include, is the whole input.
fn short_input(MemberView { task, summary, summary_is_input, .. }: &MemberView) -> Option<Input> {
    summary_is_input.then(|| Input { kind: task.kind.clone(), payload: summary.clone().into() })
}
