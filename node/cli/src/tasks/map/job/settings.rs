//! `tenure job set`: the settings of a job, which can change while it runs.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::jobs;
use api::types::{ConfigureJob, JobSetting, NewJobSettings, millis};

use super::view;
use crate::shell::frame::Frame;
use crate::tasks::hooks::HookArgs;

/// Flags of `job set`.
#[derive(Debug, clap::Args)]
pub struct Set {
    /// Name of the job
    name: String,
    /// Maximum number of tasks at a time
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroU32>,
    /// Cancel the waiting tasks when this many have failed
    #[arg(long, value_name = "N")]
    max_failures: Option<NonZeroU64>,
    /// Time that the job and its results are kept after its end
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    keep: Option<Duration>,
    #[command(flatten)]
    hook: HookArgs,
    /// Return these settings to their defaults
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SETTING")]
    clear: Vec<Setting>,
}

/// A setting, by the name of its flag.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Setting {
    Jobs,
    MaxFailures,
    Keep,
    OnFailure,
}

pub(super) async fn set(args: Set, frame: &Frame) -> Result<(), Diagnostic> {
    let set = NewJobSettings {
        max_running: args.jobs.map(NonZeroU32::get),
        max_failures: args.max_failures.map(NonZeroU64::get),
        keep_ms: args.keep.map(millis),
        on_failure: args.hook.task()?,
    };
    if is_empty(&set) && args.clear.is_empty() {
        return Err(Diagnostic::new(Code::Usage, "no setting is named").hint("`tenure help job set` lists them"));
    }
    let clear = args.clear.iter().map(|setting| match setting {
        Setting::Jobs => JobSetting::MaxRunning,
        Setting::MaxFailures => JobSetting::MaxFailures,
        Setting::Keep => JobSetting::Keep,
        Setting::OnFailure => JobSetting::OnFailure,
    });
    let change = ConfigureJob { id: None, set, clear: clear.collect() };
    let job = frame.cluster()?.call(jobs::CONFIGURE, &args.name, &change).await?;
    view::confirm(&job, &format!("{}: {}", job.name, view::settings(&job)), &frame.output);
    Ok(())
}

/// Returns true if no setting has a value.
pub(super) fn is_empty(settings: &NewJobSettings) -> bool {
    matches!(settings, NewJobSettings { max_running: None, max_failures: None, keep_ms: None, on_failure: None })
}
