//! The commands about the quotas of prefixes.

use protocol::state::{Delete, Expect, Operation, Put, TaskSpec};

use super::BareState;
use crate::checks::quotas::QuotaUse;
use crate::jobs::words::{in_words, task_ids};
use crate::script::Words;

impl BareState {
    /// Runs `prefix VERB NAME`. Its output has the answer, and the KiB that each prefix takes afterwards.
    pub(super) fn play_prefix(&mut self, words: &Words) {
        let (verb, name, bytes) = (words.plain[1], words.plain[2], words.number("kib", 0) << 10);
        let (value, once_key) = (vec![0_u8; bytes as usize], words.named.get("key").map(|key| (*key).to_owned()));
        let answer = self.execute(match verb {
            "set" => Operation::SetPrefixQuota { prefix: name.into(), bytes: Some(bytes) },
            "clear" => Operation::SetPrefixQuota { prefix: name.into(), bytes: None },
            "put" => Operation::Put(Put::new(name, value)),
            "delete" => Operation::Delete(Delete { key: name.into(), expect: Expect::Any }),
            "submit" => Operation::Submit(vec![TaskSpec { once_key, ..TaskSpec::new(name, value) }]),
            "cancel" => Operation::Cancel { task: task_ids(&[name])[0], reason: String::new() },
            "acknowledge" => Operation::Acknowledge(task_ids(&[name])),
            other => panic!("a prefix cannot {other}"),
        });
        let taken = Vec::from_iter(QuotaUse::of(&self.state).prefixes.iter().map(|it| it.taken >> 10));
        self.lines.push(format!("{verb}: {} {taken:?}", in_words(&answer)));
    }
}
