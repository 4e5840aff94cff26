//! Authorization of the requests about a job whose required role depends on the job's contents.
//!
//! A submitter may cancel and pause any job, as it may cancel any task. But it may not destroy shell commands, for
//! example by removing a job that has some, because only an operator could submit them again.

use super::{Access, ClientRole, EXEC, Forbidden};
use tenure_state::{JobAction, JobSetting, JobSettings, JobView};

/// Returns true if the caller must read the job of this action, and pass it to [`judge_job`].
#[must_use]
pub fn depends_on_job(access: &Access, action: &JobAction) -> bool {
    let may_destroy = |change: &JobSetting| matches!(change, JobSetting::OnFailure(_) | JobSetting::Keep(_));
    match action {
        _ if access.role >= ClientRole::Operator => false,
        JobAction::Configure(changes) => changes.iter().any(may_destroy),
        _ => *action == JobAction::Remove,
    }
}

/// Decides if a client may do this to a stored job, in addition to [`judge`](super::judge).
///
/// # Errors
///
/// [`Forbidden`] if it would destroy a command, and the client is no operator.
pub fn judge_job(access: &Access, action: &JobAction, job: &JobView) -> Result<(), Forbidden> {
    if access.role < ClientRole::Operator && destroys_command(action, job) {
        return Err(Forbidden::Role { needed: ClientRole::Operator, found: access.role });
    }
    Ok(())
}

fn destroys_command(action: &JobAction, JobView { kinds, settings, .. }: &JobView) -> bool {
    let hook_is_command = settings.on_failure.as_ref().is_some_and(|hook| hook.task.spec.kind == EXEC);
    let has_command = hook_is_command || kinds.contains(EXEC);
    let destroys = |change: &JobSetting| match change {
        JobSetting::OnFailure(_) => hook_is_command,
        // A shorter retention period removes the job, too.
        JobSetting::Keep(keep) => {
            has_command && keep.unwrap_or(JobSettings::KEEP) < settings.keep.unwrap_or(JobSettings::KEEP)
        }
        _ => false,
    };
    match action {
        JobAction::Remove => has_command,
        JobAction::Configure(changes) => changes.iter().any(destroys),
        _ => false,
    }
}
