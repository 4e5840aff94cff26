//! Changes of a job's settings.

use super::records::Job;
use super::upload::Allowance;
use super::{JobSetting, JobSettings, Jobs, require};
use crate::state::bounds::MAX_KEEP;
use crate::state::{RefusalCode, Refused};
use crate::types::JobId;

impl Jobs {
    pub(super) fn configure(
        &mut self,
        id: JobId,
        changes: &[JobSetting],
        allowance: Allowance<'_>,
    ) -> Result<(), Refused> {
        let old = &self.records[&id];
        let hook_prefix = allowance.hook_prefix(&old.name, changes).or_else(|| old.hook_prefix.clone());
        let job = Job { settings: old.settings.clone().with(changes)?, hook_prefix, ..Job::clone(old) };
        // A full cluster must still let a user slow a job down.
        if job.settings.on_failure != old.settings.on_failure {
            self.check_room(job.bytes().saturating_sub(old.bytes()), allowance)?;
            self.edit(id, |status| status.failed_hook = None);
        }
        self.redefine(id, job);
        Ok(())
    }
}

impl JobSettings {
    /// Returns these settings after some changes, or refuses an invalid value.
    pub(super) fn with(mut self, changes: &[JobSetting]) -> Result<Self, Refused> {
        for change in changes {
            match change.clone() {
                JobSetting::MaxRunning(most) => self.max_running = most,
                JobSetting::Keep(keep) => self.keep = keep,
                JobSetting::MaxFailures(most) => self.max_failures = most,
                JobSetting::OnFailure(hook) => self.on_failure = hook,
            }
        }
        self.on_failure.iter().try_for_each(|hook| hook.check())?;
        let is_valid = self.max_running != Some(0) && self.max_failures != Some(0) && self.keep <= Some(MAX_KEEP);
        require(is_valid, RefusalCode::JOB_SETTING, 0).map(|()| self)
    }
}
