//! The commands about the quotas of prefixes.

use tenure_protocol::{Attempt, Epoch};
use tenure_state::{
    Answer, Claim, Command, Delete, Expect, MasterCommand, Mode, Operation, Outcome, Put, RightId, RightKind,
    RightOperation, TaskSpec, TaskState,
};

use super::{BareState, TTL};
use crate::checks::quotas::QuotaUse;
use crate::jobs::words::{in_words, task_ids};
use crate::script::Words;

impl BareState {
    /// Runs `prefix VERB NAME`. Its output has the response, and the KiB that each prefix takes afterwards.
    pub(super) fn play_prefix(&mut self, words: &Words) {
        let (verb, name, bytes) = (words.plain[1], words.plain[2], words.number("kib", 0) << 10);
        let (value, once_key) = (vec![0_u8; bytes as usize], words.named.get("key").map(|key| (*key).to_owned()));
        if verb == "run" {
            let count = self.run_tasks(name, &Outcome::done(value));
            return self.lines.push(format!("run: {count} done"));
        }
        let claim = |kind, session| {
            let (right, mode) = (RightId::new(kind, name), Mode::Exclusive);
            Operation::Right(RightOperation::Claim(Claim {
                right,
                session,
                mode,
                value: Default::default(),
                wait: false,
            }))
        };
        let Answer::Registered(session) = self.apply(&Command::Register { ttl: TTL }) else { panic!("no session") };
        let answer = self.execute(match verb {
            "set" => Operation::SetPrefixQuota { prefix: name.into(), bytes: Some(bytes) },
            "clear" => Operation::SetPrefixQuota { prefix: name.into(), bytes: None },
            "put" => Operation::Put(Put::new(name, value)),
            "delete" => Operation::Delete(Delete { key: name.into(), expect: Expect::Any }),
            "submit" => Operation::Submit(vec![TaskSpec { once_key, ..TaskSpec::new(name, value) }]),
            "push" => Operation::Right(RightOperation::Push { queue: name.into(), value: value.into(), priority: 0 }),
            "pop" => claim(RightKind::Queue, session),
            "lock" => claim(RightKind::Lock, session),
            "cancel" => Operation::Cancel { task: task_ids(&[name])[0], reason: String::new() },
            "acknowledge" => Operation::Acknowledge(task_ids(&[name])),
            other => panic!("a prefix cannot {other}"),
        });
        let taken = Vec::from_iter(QuotaUse::of(&self.state).prefixes.iter().map(|it| it.taken >> 10));
        self.lines.push(format!("{verb}: {} {taken:?}", in_words(&answer)));
    }

    /// Runs the waiting tasks, which have this kind, until one may not start. Returns their number.
    fn run_tasks(&mut self, kind: &str, outcome: &Outcome) -> usize {
        let view = self.state.master_view(Epoch(0));
        let mut count = 0;
        for task in view.waiting.ids() {
            let (before, is_offered) =
                (QuotaUse::of(&self.state), !self.state.waiting_tasks().pauses().is_paused(kind));
            let grant = MasterCommand::Assign { attempt: Attempt { task, number: 1 }, session: view.nodes[0].session };
            assert_eq!(self.apply(&Command::Master(grant)) == Answer::Ok, is_offered, "the master knows the rule");
            let Some(TaskState::Assigned { fence, .. }) = self.state.task_state(task) else { break };
            before.allows_start(kind).unwrap_or_else(|why| panic!("{why}"));
            self.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome: outcome.clone() }));
            count += 1;
        }
        count
    }
}
