//! Converts a job of a crontab into a schedule: its name, its command, and notes on where it differs from cron.
//!
//! `tenure schedule import` calls this file. A *job* here is one line of a crontab, not a Tenure job. Its *scope* is
//! the `--name` and the `--needs` of the import.
//!
//! # Invariants
//!
//! * The name depends on the job and its scope, and not on its file or its place in it. So a second import changes
//!   nothing.
//! * Two jobs of one import never have the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use nix::unistd::User;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tenure_api::types::{Schedule, base64};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::text::hex;
use tenure_sdk::handler::exec::ExecPayload;
use tenure_sdk::handler::word::Word;

use super::crontab::CronJob;
use super::sources::FoundCrontab;

/// A job that is ready to become a schedule.
pub(super) struct Planned {
    /// Its file and line number, for messages.
    pub(super) place: String,
    pub(super) name: String,
    /// The name that releases up to 0.4.0 gave to its schedule.
    pub(super) former_name: String,
    pub(super) cron: String,
    pub(super) zone: Option<String>,
    /// The command, as the input of the schedule's tasks.
    pub(super) order: ExecPayload,
    /// The differences from cron.
    pub(super) notes: Vec<String>,
}

/// Plans the jobs of these crontabs. Equal lines are different jobs if their scope differs, such as the nodes that run
/// them.
pub(super) fn plan(all: &[FoundCrontab], scope: &Value) -> Vec<Planned> {
    all.iter().flat_map(|found| found.crontab.jobs.iter().map(move |job| Planned::of(job, found, scope))).collect()
}

/// Returns one warning for all jobs that expect mail.
pub(super) fn mail_note(all: &[FoundCrontab]) -> Option<String> {
    let values = all.iter().flat_map(|found| &found.crontab.jobs).filter_map(|job| job.variable("MAILTO"));
    let recipients: BTreeSet<_> = values.map(|to| to.display().to_string()).collect_tree();
    let to = recipients.into_iter().reduce(|all, to| format!("{all}, {to}"))?;
    Some(format!(
        "no mail is sent to {to} without --on-failure; \
         `tenure task logs` shows the output for the retention period of --keep"
    ))
}

/// Makes the names of identical jobs unique by appending `-2`, `-3` and so on. `present` are the existing schedules: a
/// job keeps the name that an earlier import of the same crontab has given it.
pub(super) fn number(jobs: &mut [Planned], present: &BTreeMap<String, Schedule>) {
    let (mut taken, mut new) = (BTreeSet::new(), Vec::new());
    for job in jobs {
        let mut candidates = present.range(job.name.clone()..).take_while(|(name, _)| name.starts_with(&job.name));
        // Claim the first schedule that begins with the job's name, comes from the same crontab, and is not taken.
        match candidates.find(|(name, known)| known.crontab == job.order.crontab && taken.insert((*name).clone())) {
            Some((name, _)) => job.name.clone_from(name),
            None => new.push(job),
        }
    }
    for job in new {
        let (base_name, mut count) = (job.name.clone(), 1);
        while !taken.insert(job.name.clone()) {
            count += 1;
            job.name = format!("{base_name}-{count}");
        }
    }
}

impl Planned {
    fn of(job: &CronJob, found: &FoundCrontab, scope: &Value) -> Self {
        let user = job.user.as_ref().or(found.owner.as_ref());
        let shell = job.variable("SHELL").cloned().unwrap_or_else(|| "/bin/sh".into());
        let home = job.variable("HOME").cloned().or_else(|| home_of(user)).map(Word);
        let mut env: BTreeMap<_, _> =
            job.variables.iter().map(|(name, value)| (name.clone(), Word(value.clone()))).collect();
        env.insert("SHELL".to_owned(), Word(shell.clone()));
        env.remove("HOME");
        // The input is sent as text if it is UTF-8, and otherwise in Base64.
        let text = job.input.as_deref().and_then(|input| str::from_utf8(input).ok());
        let order = ExecPayload {
            command: [shell, "-c".into(), OsString::from_vec(job.command.clone())].map(Word).into(),
            stdin: text.map(str::to_owned),
            stdin_base64: job.input.as_deref().filter(|_| text.is_none()).map(base64),
            env,
            home,
            user: user.cloned(),
            keep_background: true,
            crontab: Some(found.name.clone()),
            ..ExecPayload::default()
        };
        let (name, former_name, notes) = (name_of(job, &order, scope), former_name_of(job, &order), notes(job, user));
        Self { place: found.place(job.line), name, former_name, cron: job.cron.clone(), zone: job.zone(), order, notes }
    }
}

/// Returns the home directory of a user, or of the caller if there is no user.
fn home_of(user: Option<&String>) -> Option<OsString> {
    match user {
        Some(user) => User::from_name(user).ok().flatten().map(|user| user.dir.into()),
        None => std::env::home_dir().map(Into::into),
    }
}

fn notes(job: &CronJob, user: Option<&String>) -> Vec<String> {
    let user = user.map(|user| format!("the job needs a node that runs as `{user}`, and fails without one"));
    let delay = job.variable("RANDOM_DELAY").map(|_| "RANDOM_DELAY has no effect".to_owned());
    let input = job.input.as_ref().map(|_| {
        r"as in cron, the command ends at `%`, and the rest is its input; write `\%` for a percent sign".to_owned()
    });
    [user, delay, input].into_iter().flatten().collect()
}

/// Returns the name of the job's program with a hash of the job.
fn name_of(job: &CronJob, order: &ExecPayload, scope: &Value) -> String {
    // These variables are not hashed, so a change of them keeps the name and replaces the schedule. A change of any
    // other variable gives a new name, and so a new schedule.
    let is_unhashed = |name: &str| ["PATH", "SHELL", "MAILTO", "MAILFROM"].contains(&name);
    let variables: Vec<_> = order.env.iter().filter(|(name, _)| !is_unhashed(name)).collect();
    let facts = json!([job.cron, job.user, job.command, job.input, order.home, variables, scope]);
    format!("{}-{}", program_of(&job.command), hash(&facts, 5))
}

/// Returns the name that earlier releases made from the same line. They read a user as a part of the command.
fn former_name_of(job: &CronJob, order: &ExecPayload) -> String {
    let command = String::from_utf8_lossy(&job.command);
    let home = job.variables.get("HOME").map(|home| home.to_string_lossy());
    let facts = json!([job.cron, job.zone(), command.trim_end(), order.stdin, home]);
    format!("{}-{}", program_of(&job.command), hash(&facts, 3))
}

fn program_of(command: &[u8]) -> String {
    let command = String::from_utf8_lossy(command);
    let program = command.split_whitespace().find(|word| !word.contains('=')).unwrap_or_default();
    let program = program.rsplit('/').next().unwrap_or_default();
    let program: String = program.chars().filter(|c| c.is_alphanumeric() || "-_.".contains(*c)).take(40).collect();
    if program.is_empty() { "crontab".to_owned() } else { program }
}

/// Returns the first bytes of a hash, in hexadecimal.
fn hash(facts: &Value, bytes: usize) -> String {
    hex(&Sha256::digest(facts.to_string())[..bytes])
}
