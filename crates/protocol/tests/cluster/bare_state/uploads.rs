//! The commands about uploads. A letter stands for a content.

use std::time::Duration;

use tenure_protocol::types::UnixTime;
use tenure_state::{
    Announcement, JobAction, JobRef, JobTask, Operation, Query, ScheduleDefinition, ScheduleOperation, TaskDefinition,
    TaskSpec, Timing, Upload, UploadHash, UploadKey,
};

use super::BareState;
use crate::jobs::words::in_words;
use crate::script::Words;

impl BareState {
    /// Runs `upload VERB LETTERS`. Its output has the response, and the uploads that exist afterwards with their ids.
    pub(super) fn play_upload(&mut self, words: &Words) {
        let (verb, hashes) = (words.plain[1], Vec::from_iter(words.plain[2..].iter().map(|word| hash(word))));
        let name = words.named.get("name").copied().unwrap_or("exec").to_owned();
        let mut task = TaskDefinition::from(TaskSpec::new("quick", ""));
        task.options.uploads.clone_from(&hashes);
        let operation = match verb {
            "announce" => {
                let lengths = hashes.iter().map(|hash| (*hash, words.number("kib", 1) << 10));
                Some(Operation::Announce(Box::new(Announcement::new(name, lengths.collect()))))
            }
            "add" => {
                let add = JobAction::Add { first: 1, tasks: vec![JobTask::new(task, "")] };
                Some(Operation::Job(JobRef::new(name, None), add))
            }
            "schedule" => {
                let schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_mins(1)), task));
                Some(Operation::Schedule(ScheduleOperation::Define { name, schedule, next: UnixTime(0) }))
            }
            "unschedule" => Some(Operation::Schedule(ScheduleOperation::Remove(name))),
            "list" => None,
            other => panic!("an upload cannot {other}"),
        };
        let answer = operation.map(|operation| in_words(&self.execute(operation)));
        let refusal = answer.filter(|answer| answer.starts_with("refused")).map(|answer| format!("{answer}; "));
        let keys = Vec::from_iter(["a", "b", "c"].map(|word| UploadKey::Hash(hash(word))));
        let found: Vec<Option<Upload>> = self.state.query(&Query::Uploads(keys)).try_into().expect("the answer fits");
        let found = found.into_iter().flatten().map(|it| format!("{}={}", char::from(it.hash[0]), it.id));
        self.lines.push(format!("{verb}: {}[{}]", refusal.unwrap_or_default(), Vec::from_iter(found).join(" ")));
    }
}

fn hash(word: &str) -> UploadHash {
    [word.as_bytes()[0]; 32]
}
