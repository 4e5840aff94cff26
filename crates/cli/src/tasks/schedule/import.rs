//! `tenure schedule import`: each job of a crontab becomes a schedule that does what cron did.
//!
//! A *job* here is one line of a crontab, and is unrelated to `tenure job`. The name of its schedule is derived from
//! the line, so importing the same crontab again replaces the schedules and adds no duplicates. The schedules of lines
//! that were changed or deleted are removed.
//!
//! `run` reads the crontabs (`Args::jobs`), builds a schedule for each job (`Args::schedule`), adds these schedules,
//! and then removes outdated ones. Each job is a `Planned`, with these fields among others:
//!
//! * `name` is the name of its schedule. Earlier releases derived another name from the same line, `former_name`.
//! * `order` is the input of its task: the command and its settings. `order.crontab` names the crontab that it is from.
//! * `place` is its position in the crontab, for messages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::schedules;
use tenure_api::types::{Delivery, Missed, NewSchedule, NewTask, Overlap, PageQuery, Schedule};
use tenure_protocol::sorting::CollectTree as _;
use tenure_sdk::handler::word::Word;

use super::changes::{self, FlagChange};
use super::jobs::{self, Planned};
use super::sources::{self, FoundCrontab};
use super::view::note_removal;
use super::{ScheduleFlags, given_or_local_zone, show};
use crate::shell::frame::CommandFrame;
use crate::shell::output::Output;
use crate::tasks::options::{CommandOptions, command_task, note_short_keep};

/// Flags of `schedule import`.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("retries", |flag| flag.help("Number of retries after failed attempts [default: 0]")),
    mut_arg("overlap", |flag| flag.help(
        "Action when a run is due before the previous run has finished: skip the new run, queue it behind the \
         previous run, or run both in parallel [default: parallel]"
    )),
    mut_arg("missed", |flag| flag.help(
        "Action for runs that were missed while the cluster had no master: run once for all of them, skip them, or \
         run them all [default: skip]"
    )),
)]
pub struct Args {
    /// Crontab files, directories of crontabs such as /etc/cron.d, or `-` for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Time zone of the cron expressions, unless the file sets `CRON_TZ` [default: this machine's time zone]
    #[arg(long, value_name = "ZONE", visible_alias = "timezone")]
    tz: Option<String>,
    /// Expect a user name before the command in each line. This is automatic for /etc/crontab and the files in cron.d
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    system: Option<bool>,
    /// Skip lines that cannot be converted to a schedule
    #[arg(long)]
    skip_invalid: bool,
    /// Name by which a later import recognises this crontab [default: the machine and the path; none for stdin]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Show what would be added, changed and removed, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    flags: ScheduleFlags,
}

/// Adds or replaces a schedule for each job. Then removes the schedules that earlier releases created for the same jobs
/// under other names and the schedules whose jobs are no longer in the crontab.
pub(super) async fn run(args: Args, cluster: &Cluster, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let output = &frame.output;
    let mut jobs = args.jobs(output)?;
    note_short_keep(args.flags.task_options.keep, output);
    let new_schedules = jobs.iter().map(|job| args.schedule(job)).collect::<Result<Vec<_>, _>>()?;
    let existing = existing_schedules(cluster).await?;
    // Identical jobs get the suffixes `-2`, `-3` and so on, so that their names differ.
    jobs::number(&mut jobs, &existing);
    args.check_unnamed(&jobs, &existing)?;

    // Add or replace the schedule of each job.
    for (job, schedule) in jobs.iter().zip(&new_schedules) {
        job.notes.iter().for_each(|note| output.note(format!("{}: {note}", job.place)));
        // A schedule of this name may have been imported from another crontab with the same line.
        let imported_from = existing.get(&job.name).and_then(|known| known.crontab.as_ref());
        if let Some(other_crontab) =
            imported_from.filter(|crontab| !crontab.is_empty() && Some(*crontab) != job.order.crontab.as_ref())
        {
            let advice = "to run both, give each crontab its own --name";
            output.note(format!("{}: {other_crontab} has the same job, and it runs only once; {advice}", job.place));
        }

        // The schedule that an earlier import has created for this job. It has the job's name or its former name, or
        // it has the same line with other `--needs`, and therefore a third name.
        let earlier = changes::earlier(job, schedule, &existing);
        let changes = earlier.map(|earlier| changes::between(earlier, schedule)).unwrap_or_default();
        if args.dry_run {
            print_dry_run(job, schedule, &changes, existing.contains_key(&job.name), output);
        } else {
            let was_paused = existing.get(&job.former_name).is_some_and(|former| former.is_paused);
            add(job, schedule, was_paused, cluster, frame).await.map_err(|error| error.cause(&job.place))?;
        }
        args.note_changes(job, &changes, output);
    }

    // Remove the outdated schedules.
    let under_former_names: BTreeSet<_> =
        jobs.iter().map(|job| &job.former_name).filter(|name| existing.contains_key(*name)).collect();
    for name in under_former_names.into_iter().chain(args.obsolete(&jobs, &existing)) {
        remove(name, args.dry_run, cluster, output).await?;
    }
    Ok(())
}

impl Args {
    /// Reads the crontabs, and plans their jobs.
    fn jobs(&self, output: &Output) -> Result<Vec<Planned>, Diagnostic> {
        let mut all = Vec::new();
        for file in &self.files {
            all.extend(sources::read(file, self.system, output)?);
        }
        if let Some(name) = &self.name {
            all.iter_mut().for_each(|found| found.name.clone_from(name));
        }
        self.check(&all, output)?;
        if let (Some(note), None) = (jobs::mail_note(&all), self.flags.hook.task()?) {
            output.note(note);
        }
        // `--name` and `--needs` are the scope: the same line under another scope becomes another schedule.
        Ok(jobs::plan(&all, &json!([self.name, self.flags.task_options.task()?.needs])))
    }

    /// Refuses a crontab without a name if an earlier one had other lines. It may be an edited version, whose old lines
    /// must go, or a different crontab, whose lines must stay.
    fn check_unnamed(&self, jobs: &[Planned], existing: &BTreeMap<String, Schedule>) -> Result<(), Diagnostic> {
        let is_unnamed = self.name.is_none() && self.files.iter().any(|file| sources::name_of(file).is_empty());
        let unnamed = existing.values().filter(|known| known.crontab.as_deref() == Some(""));
        let others: Vec<_> =
            unnamed.map(|known| known.name.as_str()).filter(|name| jobs.iter().all(|job| job.name != *name)).collect();
        if !is_unnamed || others.is_empty() {
            return Ok(());
        }
        let others = others.join(", ");
        Err(Diagnostic::new(Code::Usage, format!("an earlier import without a name had other lines: {others}")).hint(
            "if this crontab replaces that one, remove them with `tenure schedule rm`; otherwise give this one a --name",
        ))
    }

    /// Tells the user how a job differs from its earlier schedule, because the user may have forgotten a flag.
    fn note_changes(&self, job: &Planned, changes: &[FlagChange], output: &Output) {
        let (name, verb) = (&job.name, if self.dry_run { "would change" } else { "changes" });
        if !changes.is_empty() {
            let changes: Vec<_> = changes.iter().map(FlagChange::to_string).collect();
            output.note(format!("{name} {verb} {}", changes.join(", ")));
        }
    }

    /// Refuses crontabs with invalid lines, or says that these are left out.
    fn check(&self, all: &[FoundCrontab], output: &Output) -> Result<(), Diagnostic> {
        let problems_of = |found: &FoundCrontab| -> Vec<String> {
            found.crontab.problems.iter().map(|(line, why)| format!("{}: {why}", found.place(*line))).collect()
        };
        let problems: Vec<String> = all.iter().flat_map(problems_of).collect();
        if !problems.is_empty() && !self.skip_invalid {
            let error = Diagnostic::new(Code::Invalid, "the crontab has lines that cannot become a schedule")
                .hint("correct them, or leave them out with --skip-invalid");
            return Err(problems.into_iter().fold(error, Diagnostic::cause));
        }
        problems.iter().for_each(|problem| output.note(format!("left out: {problem}")));
        Ok(())
    }

    /// Returns the schedule of a job. The defaults match cron: one run at each scheduled time, without retries, and
    /// missed runs are skipped.
    fn schedule(&self, job: &Planned) -> Result<NewSchedule, Diagnostic> {
        let settings = self.flags.task_options.task()?;
        let retries = settings.retries.unwrap_or(0);
        let delivery = (retries == 0).then_some(Delivery::AtMostOnce).or(settings.delivery.clone());
        let task = command_task(&job.order, &NewTask { retries: Some(retries), delivery, ..settings });
        let chosen = self.flags.schedule(task, &CommandOptions::default())?;
        Ok(NewSchedule {
            cron: Some(job.cron.clone()),
            zone: Some(job.zone.clone().map_or_else(|| given_or_local_zone(self.tz.as_deref()), Ok)?),
            overlap: chosen.overlap.clone().or(Some(Overlap::Parallel)),
            missed: chosen.missed.clone().or(Some(Missed::Skip)),
            ..chosen
        })
    }

    /// Returns the schedules that came from these crontabs, and have no job in them.
    fn obsolete<'a>(&self, jobs: &[Planned], existing: &'a BTreeMap<String, Schedule>) -> Vec<&'a String> {
        let names = match &self.name {
            Some(name) => vec![name.clone()],
            None => self.files.iter().map(|file| sources::name_of(file)).filter(|name| !name.is_empty()).collect(),
        };
        // A schedule records the name of its crontab. If the user has named a directory, every crontab in it matches,
        // even one whose file has been deleted since.
        let directory_of =
            |crontab: &'a str| crontab.rsplit_once('/').filter(|_| self.name.is_none()).map(|(directory, _)| directory);
        let is_imported_crontab =
            |crontab: &'a str| names.iter().any(|name| name == crontab || directory_of(crontab) == Some(name));

        let wanted: BTreeSet<_> = jobs.iter().map(|job| &job.name).collect_tree();
        let from_these_crontabs =
            existing.values().filter(|known| known.crontab.as_deref().is_some_and(is_imported_crontab));
        from_these_crontabs.map(|known| &known.name).filter(|name| !wanted.contains(name)).collect()
    }
}

/// Returns all existing schedules, by name.
async fn existing_schedules(cluster: &Cluster) -> Result<BTreeMap<String, Schedule>, Diagnostic> {
    let (mut pages, mut all) = (cluster.pages(schedules::LIST, PageQuery::default(), u32::MAX), BTreeMap::new());
    while let Some(page) = pages.next().await? {
        all.extend(page.schedules.into_iter().map(|schedule| (schedule.name.clone(), schedule)));
    }
    Ok(all)
}

/// Adds or replaces the schedule of a job, and prints it. `is_paused` carries over the pause of its former schedule.
async fn add(
    job: &Planned,
    schedule: &NewSchedule,
    is_paused: bool,
    cluster: &Cluster,
    frame: &CommandFrame,
) -> Result<(), Diagnostic> {
    let mut added = cluster.call(schedules::SET.document(), &job.name, schedule).await?;
    if is_paused {
        added = cluster.fetch(schedules::PAUSE.document().at(&job.name)).await?;
    }
    show(&added, frame);
    Ok(())
}

/// Prints the schedule that a dry run would add or replace.
fn print_dry_run(job: &Planned, schedule: &NewSchedule, changes: &[FlagChange], is_present: bool, output: &Output) {
    let (name, verb) = (&job.name, if is_present { "replace" } else { "add" });
    if output.is_json() {
        return output.json(json!({ "name": name, "would": verb, "schedule": schedule, "changes": changes }));
    }
    let text = |word: Option<&Word>| word.map(|word| word.0.to_string_lossy().into_owned());
    let (cron, zone) = (&job.cron, schedule.zone.as_deref().unwrap_or_default());
    let home = text(job.order.home.as_ref()).map(|home| format!("  in {home}")).unwrap_or_default();
    output.line(format!(
        "would {verb} {name}  {cron} {zone}{home}  {}",
        text(job.order.command.last()).unwrap_or_default()
    ));
}

/// Removes a schedule, or prints that it would. A schedule that is missing already is no error.
async fn remove(name: &String, is_dry_run: bool, cluster: &Cluster, output: &Output) -> Result<(), Diagnostic> {
    if !is_dry_run {
        return match cluster.fetch(schedules::REMOVE.at(name)).await {
            Ok(removed) => {
                note_removal(&removed, output);
                Ok(())
            }
            Err(error) if error.code == Code::NotFound => {
                output.note(format!("{name} is removed"));
                Ok(())
            }
            Err(error) => Err(error),
        };
    }
    if output.is_json() {
        output.json(json!({ "name": name, "would": "remove" }));
    } else {
        output.line(format!("would remove {name}"));
    }
    Ok(())
}
