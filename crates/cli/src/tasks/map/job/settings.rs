//! `tenure job set`, `pause` and `resume`: the settings of a job, which can change while it runs.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::jobs;
use tenure_api::text::quoted;
use tenure_api::types::{ConfigureJob, Job, JobSetting, NewJobSettings, millis};

use super::handle::JobHandle;
use super::view;
use crate::shell::frame::CommandFrame;
use crate::tasks::hooks::HookArgs;
use crate::tasks::map::settings::at_a_time;
use crate::tasks::options::note_short_keep;

/// Flags of `job set`.
#[derive(Debug, clap::Args)]
pub struct SetJobArgs {
    /// Name of the job
    name: String,
    /// Maximum number of tasks that run concurrently
    #[arg(short, long, value_name = "N", value_parser = at_a_time, visible_alias = "concurrency")]
    jobs: Option<NonZeroU32>,
    /// Priority of the job's unfinished tasks and of later retries; tasks with a higher priority start first
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Cancel the waiting tasks when this many tasks have failed
    #[arg(long, value_name = "N")]
    max_failures: Option<NonZeroU64>,
    /// Retention period of the job and its results, counted from the end of the job
    #[arg(long, value_parser = parse::duration, value_name = "TIME", visible_alias = "retention")]
    keep: Option<Duration>,
    #[command(flatten)]
    hook: HookArgs,
    /// Reset these settings to their defaults. `after` ends the wait for other jobs
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SETTING")]
    clear: Vec<SettingFlag>,
}

/// A setting, by the name of its flag.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum SettingFlag {
    Jobs,
    MaxFailures,
    Keep,
    OnFailure,
    After,
}

pub(super) async fn set(args: SetJobArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    note_short_keep(args.keep, &frame.output);
    let set = NewJobSettings {
        max_running: args.jobs.map(NonZeroU32::get),
        max_failures: args.max_failures.map(NonZeroU64::get),
        keep_ms: args.keep.map(millis),
        on_failure: args.hook.task()?,
        is_paused: None,
        priority: args.priority,
    };
    if is_empty(&set) && args.clear.is_empty() {
        return Err(Diagnostic::new(Code::Usage, "no setting was given").hint("`tenure help job set` lists them"));
    }
    let clear = args.clear.iter().map(|setting| match setting {
        SettingFlag::Jobs => JobSetting::MaxRunning,
        SettingFlag::MaxFailures => JobSetting::MaxFailures,
        SettingFlag::Keep => JobSetting::Keep,
        SettingFlag::OnFailure => JobSetting::OnFailure,
        SettingFlag::After => JobSetting::After,
    });
    let job = configure(&args.name, set, clear.collect(), frame).await?;
    view::confirm(&job, &format!("{}: {}", job.name, view::settings(&job)), &frame.output);
    Ok(())
}

pub(super) async fn set_paused(name: &str, is_paused: bool, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let set = NewJobSettings { is_paused: Some(is_paused), ..NewJobSettings::default() };
    let job = configure(name, set, Vec::new(), frame).await?;
    view::print(&job, &frame.output);
    if is_paused {
        frame.output.note(format!("no further task starts until `tenure job resume {}`", quoted(name)));
    } else if job.has_ended {
        view::note_retry(&job, &JobHandle::new(&job, frame)?).await;
    }
    Ok(())
}

async fn configure(
    name: &str,
    set: NewJobSettings,
    clear: Vec<JobSetting>,
    frame: &CommandFrame,
) -> Result<Job, Diagnostic> {
    let change = ConfigureJob { id: None, set, clear };
    frame.cluster()?.call(jobs::CONFIGURE, name, &change).await
}

/// Returns true if no setting has a value.
pub(super) fn is_empty(settings: &NewJobSettings) -> bool {
    matches!(
        settings,
        NewJobSettings {
            max_running: None,
            max_failures: None,
            keep_ms: None,
            on_failure: None,
            is_paused: None,
            priority: None
        }
    )
}
