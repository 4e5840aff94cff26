//! The upload of `tenure map --job`: it creates the job, or finds it again if the same command is repeated after an
//! interruption, and sends the lines that the cluster lacks.
//!
//! `JobInput::read` first reads the whole input into a *spool*, a temporary file, because the job's signature depends
//! on all lines. `JobInput::send` then sends one task for each line.
//!
//! The signature of the job has four hashes: of the command, of the options of the tasks, of all payloads, and of the
//! numbers of their lines. So the cluster refuses a changed input even if it has not received the changed line yet, and
//! the lines that it has are not sent again.

use std::ops::RangeInclusive;

use sha2::{Digest as _, Sha256};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::jobs::{self, JobIdQuery};
use tenure_api::text::{counted, quoted, truncated};
use tenure_api::types::{CloseJob, ConfigureJob, Job, NewJob, NewJobLine, NewJobTasks, NewTask, encoded};
use tenure_protocol::text::hex;
use tenure_protocol::wire::MAX_VALUE;
use tenure_sdk::tasks::jobs::weight_of;
use tenure_state::SourceLine;

use super::handle::{JobHandle, PAGE, TIMEOUT, first_response};
use super::settings;
use super::spool::LineSpool;
use crate::shell::frame::CommandFrame;
use crate::shell::progress_line::ProgressLine;
use crate::tasks::map::input::{Input, InputItem};
use crate::tasks::map::settings::{BACKOFF_MS, RETRIES};
use crate::tasks::map::work::BATCH_BYTES;
use crate::tasks::options::payload_task;
use crate::tasks::sending::{Packed, Uploader};

/// An input that was read to its end.
pub(super) struct JobInput<'a> {
    name: &'a str,
    job: NewJob,
    /// A task with the options that all lines share.
    task: NewTask,
    spool: LineSpool,
    sends_files: bool,
    /// The archives of the files that all lines receive.
    packed: Packed,
    frame: &'a CommandFrame,
}

impl<'a> JobInput<'a> {
    /// Reads the input. A line without a task is an error, because a job cannot take a corrected line later.
    pub(super) async fn read(
        name: &'a str,
        input: Input,
        task: NewTask,
        frame: &'a CommandFrame,
    ) -> Result<Self, Diagnostic> {
        let (command, description) = (input.signature(), input.description());
        let (sends_files, packed) = (input.sends_files(), input.packed());
        let (mut items, mut spool, mut bytes) = (input.read(), LineSpool::create()?, 0);
        while let Some(item) = items.recv().await.transpose()? {
            let invalid_line = |why: String| {
                Diagnostic::new(Code::Usage, format!("line {} cannot run: {why}", item.number))
                    .hint("correct or remove the line; nothing was sent")
            };
            if let Some(why) = item.refusal.clone() {
                return Err(invalid_line(why));
            }
            if item.payload.len() > MAX_VALUE {
                return Err(invalid_line(format!("the input of its task is larger than {MAX_VALUE} bytes")));
            }
            let line = source_line(&item);
            bytes += line.weight() + weight_of(&item.task(&task)).map_err(|error| invalid_line(error.message))?;
            spool.push(&line, &item.payload, &item.sent)?;
        }
        let signature = [command, hash_of_options(&task), spool.hashes().join(":")].join(":");
        let job = NewJob {
            signature,
            description,
            expected_tasks: Some(spool.lines),
            expected_bytes: Some(bytes),
            ..NewJob::default()
        };
        Ok(Self { name, job, task, spool, sends_files, packed, frame })
    }

    /// Opens the job, gives it the settings and the lines that it lacks, and closes it.
    pub(super) async fn send(mut self, wanted: NewJob) -> Result<(JobHandle, Job), Diagnostic> {
        let (name, total, frame) = (self.name, self.spool.lines, self.frame);
        let cluster = frame.cluster()?.timeout(TIMEOUT);

        // Create the job, or find it again. A conflict means that a job with this name has another signature or other
        // dependencies.
        let NewJob { settings, after, any_end, .. } = wanted;
        (self.job.settings, self.job.after, self.job.any_end) = (settings.clone(), after, any_end);
        let opened = first_response(&frame.output, || cluster.call(jobs::OPEN, name, &self.job)).await;
        let job = match opened {
            Err(error) if error.code == Code::Conflict => return Err(self.difference().await.unwrap_or(error)),
            opened => opened?,
        };
        if job.has_ended && job.is_closed {
            return Err(already_finished(&job));
        }
        let (handle, id) = (JobHandle::new(&job, frame)?, Some(job.id));

        // A job that existed before also gets the settings of this command.
        if !settings::is_empty(&settings) {
            let change = ConfigureJob { id, set: settings, clear: Vec::new() };
            handle.with_retries(|| cluster.call(jobs::CONFIGURE, name, &change)).await?;
        }

        // Send the remaining lines. `job.total` is the number of lines that the cluster has.
        if (1..total).contains(&job.total) {
            frame.output.note(format!("resuming the upload after {} of {total} lines", job.total));
        }
        let uploader = Uploader::new(handle.cluster.clone(), Some(name), self.packed.clone(), &frame.output);
        if let Err(error) = self.add(&handle, job.total + 1..=total, Some(&uploader)).await {
            return Err(if remove_if_empty(&handle).await { error } else { error.cause(RESUME) });
        }
        let job = handle.with_retries(|| cluster.call(jobs::CLOSE, name, &CloseJob { id, total })).await?;
        Ok((handle, job))
    }

    /// Sends the lines with these numbers, in batches, and their files if there is an uploader. If the cluster already
    /// has a line, it does not add it again, but refuses it if it differs. `difference` uses this to find the changed
    /// line.
    ///
    /// These numbers count the job's tasks from 1. `line.number` is the position in the user's input, where empty lines
    /// count, too.
    async fn add(
        self,
        job: &JobHandle,
        numbers: RangeInclusive<u64>,
        uploader: Option<&Uploader>,
    ) -> Result<(), Diagnostic> {
        let mut batch = NewJobTasks { id: Some(job.id), first: *numbers.start(), ..NewJobTasks::default() };
        let (last, mut size, mut progress) = (*numbers.end(), 0, ProgressLine::default());
        let task_overhead = self.task.definition()?.size() + ADDED_BYTES;
        let (mut lines, mut files) = ((1..=last).zip(self.spool.read()?).peekable(), Vec::new());
        while let Some((number, entry)) = lines.next() {
            // `sent` lists the files that this line sends.
            let (line, payload, sent) = entry?;
            if number < batch.first {
                continue;
            }

            files.extend(sent);
            size += line.size() + payload.len() + task_overhead;
            let (text, text_encoding) = encoded(&line.text);
            batch.lines.push(NewJobLine { number: line.number, text: text.unwrap_or_default(), text_encoding });
            // Only the first line is refused if no worker handles its task type, which reveals a misspelt name. The
            // other lines must not be refused while the workers restart, so they set `queue`, which skips that check.
            batch
                .tasks
                .push(payload_task(&payload, NewTask { queue: self.task.queue || number > 1, ..self.task.clone() }));

            // Send the batch after the last line, or when it is full. Its files are uploaded first.
            let next_fits = matches!(
                lines.peek(),
                Some((_, Ok((_, next_payload, _)))) if size + next_payload.len() <= BATCH_BYTES
            );
            if !next_fits || batch.tasks.len() == PAGE as usize {
                if let Some(uploader) = uploader {
                    let paths = Vec::from_iter(&files);
                    job.with_retries(|| uploader.ensure(&paths)).await?;
                }
                files.clear();
                job.with_retries(|| job.cluster.call(jobs::ADD, &job.name, &batch)).await?;
                progress.show(&format!("{number} of {last} lines sent"), &job.output);
                (batch.first, batch.tasks, batch.lines, size) = (number + 1, Vec::new(), Vec::new(), 0);
            }
        }
        Ok(())
    }

    /// Returns an error that says how the existing job differs from this upload.
    async fn difference(self) -> Result<Diagnostic, Diagnostic> {
        let (name, lines, sends_files) = (self.name, self.spool.lines, self.sends_files);
        let job = self.frame.cluster()?.fetch(jobs::GET.at(name)).await?;
        // The number of equal hashes at the start of the signatures shows what has changed.
        let equal_hashes =
            self.job.signature.split(':').zip(job.signature.split(':')).take_while(|(a, b)| a == b).count();
        let expected = job.expected_tasks.unwrap_or(job.total);
        let (what, detail) = match equal_hashes {
            COMMAND_DIFFERS => (
                "another command, directory or environment, or other files",
                format!("the job runs: {}", job.description),
            ),
            OPTIONS_DIFFER => ("other options", SAME_OPTIONS.to_owned()),
            LINE_NUMBERS_DIFFER => {
                ("another input", "the line numbers differ; empty lines are counted, too".to_owned())
            }
            ALL_HASHES_EQUAL => ("other dependencies", "--after and --after-any must stay the same".to_owned()),
            // In the remaining cases, the payloads differ.
            _ if expected != lines => {
                ("another input", format!("the job has {}, and this input has {lines}", counted(expected, "line")))
            }
            _ if sends_files => (
                "other lines or other files",
                "a file that the job has returned, or that was edited since, counts as another file".to_owned(),
            ),
            _ => {
                // Send the lines that the cluster has once more, so that its refusal names the changed one.
                let handle = JobHandle::new(&job, self.frame)?;
                let refusal = self.add(&handle, 1..=job.total, None).await.err();
                (
                    "another input",
                    refusal.map_or_else(|| "it differs in a line that was not sent yet".to_owned(), |why| why.message),
                )
            }
        };
        let hint = match (equal_hashes, quoted(name)) {
            (OPTIONS_DIFFER, name) => {
                format!("repeat the original options; `tenure job retry {name}` accepts new options for failed lines")
            }
            (COMMAND_DIFFERS | PAYLOADS_DIFFER, name) if sends_files => format!(
                "`tenure job attach {name}` follows the job, and `tenure job retry {name} --send PATH` gives its failed \
                 lines a corrected file; under another name, all lines would run again, also on files that they have \
                 already changed"
            ),
            (_, name) => format!("choose another name; `tenure job get {name}` shows the job that has this one"),
        };
        Ok(Diagnostic::new(Code::Conflict, format!("the job {name} exists with {what}")).cause(detail).hint(hint))
    }
}

/// Returns the error for a repeated job, whose stored results would be mistaken for new results.
fn already_finished(job: &Job) -> Diagnostic {
    let (name, when) = (quoted(&job.name), job.ended_at.as_ref().map(|date| format!(" at {date}")).unwrap_or_default());
    Diagnostic::new(Code::Ended, format!("the job {name} has already finished{when}")).hint(format!(
        "`tenure job attach {name}` prints its outputs; for a new run, use another name or `tenure job rm {name}`"
    ))
}

/// Returns the line of an item as a job stores it. A line that is too long is truncated, and ends with `...`.
fn source_line(item: &InputItem) -> SourceLine {
    if item.text.len() <= SourceLine::TEXT_MAX {
        return SourceLine::new(item.number, item.text.clone());
    }
    SourceLine::new(item.number, truncated(&String::from_utf8_lossy(&item.text), SourceLine::TEXT_MAX - "...".len()))
}

/// Removes a job whose first lines were refused, so that the corrected command can have its name. Returns true if so.
async fn remove_if_empty(job: &JobHandle) -> bool {
    job.tasks(1, 1).await.is_ok_and(|page| page.job.total == 0)
        && job.cluster.call(jobs::REMOVE, &job.name, &JobIdQuery { id: Some(job.id) }).await.is_ok()
}

/// Returns a hash of the options that the user has chosen. Unset ones are not in the JSON, so a release may add more.
fn hash_of_options(task: &NewTask) -> String {
    let mut chosen = NewTask { queue: false, ..task.clone() };
    // The signatures of stored jobs always include the retries, and never the default backoff.
    chosen.retries.get_or_insert(RETRIES);
    chosen.backoff_ms.take_if(|backoff_ms| *backoff_ms == BACKOFF_MS);
    chosen.limits.sort();
    // An upload that is resumed may have another request id.
    chosen.headers.clear();
    hex(&Sha256::digest(serde_json::to_vec(&chosen).expect("a task is plain data"))[..16])
}

// The meanings of the number of equal hashes at the start of two signatures.
const COMMAND_DIFFERS: usize = 0;
const OPTIONS_DIFFER: usize = 1;
const PAYLOADS_DIFFER: usize = 2;
const LINE_NUMBERS_DIFFER: usize = 3;
const ALL_HASHES_EQUAL: usize = 4;

/// The advice after an upload that has stopped early.
pub(super) const RESUME: &str = "the upload is incomplete; repeat the command to continue it";

const SAME_OPTIONS: &str =
    "flags such as --retries and --needs must stay the same; `tenure job retry` can change resources such as --memory";

/// Bytes that a node adds to a task, such as its summary and its trace, estimated generously.
const ADDED_BYTES: usize = 400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_resources_make_another_job() {
        let hash = |cpus: u64| {
            hash_of_options(&NewTask { resources: [("cpus".to_owned(), cpus)].into(), ..NewTask::default() })
        };
        assert_ne!(hash(1), hash(2));
    }

    #[test]
    fn the_options_of_a_stored_job_keep_their_hash() {
        let plain = NewTask { kind: "exec".into(), ..NewTask::default() };
        let headers = [("id".to_owned(), "7".to_owned())].into();
        let filled = NewTask { retries: Some(RETRIES), backoff_ms: Some(BACKOFF_MS), headers, ..plain.clone() };
        assert_eq!([&plain, &filled].map(hash_of_options), ["f932af658a12064a544b0a8cfcc3a879"; 2]);
        assert_ne!(hash_of_options(&filled), hash_of_options(&NewTask { backoff_ms: Some(1), ..plain }));
    }
}
