//! The client calls that a script makes, and the names under which its output shows them.

use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::types::UnixTime;
use tenure_state::{AttemptReport, Delivery, Operation, Query, RosterChange, TaskLimits, TaskPlan, TaskSpec, When};

use super::{Stage, Words, span};
use crate::calls::work::value;
use crate::options::MS;
use crate::{jobs, workflows};

impl Stage {
    pub(super) fn submit(&mut self, words: &Words) {
        let names: Vec<String> = words.plain[1..].iter().map(|name| (*name).to_owned()).collect();
        let kind = words.named.get("kind").copied().unwrap_or("quick").to_owned();
        let label = |name: &&str| if *name == "outside" { (*name).into() } else { format!("n{}", self.host(name) + 1) };
        let place = words.named.get("at").map(label);
        let is_once = words.named.get("run") == Some(&"once");
        // The key has the form of a client's random key, because each submission has another input.
        let key =
            words.named.get("key").map(|key| format!("{kind}#auto-{:0>32}", tenure_state::text::hex(key.as_bytes())));
        let timeout = Duration::from_millis(words.number("timeout", 0));
        let outage = Duration::from_nanos(words.named.get("survive").copied().map_or(0, span));
        let count = names.len() as u64;
        let now = self.world.hosts[0].usual_date(self.world.time);
        let date = |word| words.named.get(word).map(|text| When::At(UnixTime(now.0 + span(text) / MS)));
        let text = |word| words.named.get(word).map(|text| (*text).to_owned());
        let limits = words.named.get("limit").into_iter().flat_map(|names| names.split(','));
        let limits = TaskLimits { names: limits.map(str::to_owned).collect(), one_per: text("one-per") };
        let after = words.named.get("after").map(|name| self.named(name)).into_iter().collect();
        let keep = words.named.get("keep").map(|text| Duration::from_nanos(span(text)));
        let plan = TaskPlan { start: date("start"), deadline: date("deadline"), after, limits, ..TaskPlan::default() };
        let parent = words.named.get("parent").map(|name| {
            let task = self.named(name);
            let fence = self.world.check.oracle.task(task).expect("a recorded task").fences[0];
            tenure_state::Parent { task, fence: tenure_protocol::Fence(words.number("fence", fence.0)) }
        });
        let tasks = |call| {
            let specs = (0..count).map(|place_in_batch| {
                let mut spec = TaskSpec::new(kind.clone(), value(call, place_in_batch));
                spec.needs = place.iter().map(|place| ("at".to_owned(), place.clone())).collect();
                (spec.timeout, spec.once_key) = (timeout, key.clone());
                spec.retries = words.number("retries", spec.retries.into()) as u32;
                spec.keep = keep.unwrap_or(spec.keep);
                if is_once {
                    (spec.delivery, spec.retries) = (Delivery::AtMostOnce, 0);
                }
                spec
            });
            let tasks = specs.map(|spec| {
                let mut task = tenure_state::TaskDefinition::new(spec, plan.clone());
                task.options.parent = parent;
                task.options.tenant = words.named.get("tenant").map(|name| (*name).to_owned());
                task.options.submitter = words.named.get("by").map(|name| (*name).to_owned());
                task.options.on_failure = words
                    .named
                    .get("hook")
                    .map(|&kind| tenure_state::TaskDefinition::from(TaskSpec::new(kind, "")).into());
                task.options.resources = jobs::words::amounts(words);
                task.options.survive_outage = outage;
                task.options.headers.extend(words.named.get("program").copied().map(workflows::program_header));
                task
            });
            CallWork::Write(Operation::submit(tasks.collect()))
        };
        let call = self.call(words, tasks);
        self.calls.get_mut(&call).expect("made just now").1 = names;
    }

    pub(super) fn call(&mut self, words: &Words, work: impl FnOnce(u64) -> CallWork) -> u64 {
        let at = self.host(words.plain[0]);
        let (call, work) = self.world.history.scripted(at, self.world.time, work);
        let name = match &work {
            CallWork::Write(Operation::Submit(_) | Operation::SubmitPlanned { .. } | Operation::SubmitWith { .. }) => {
                "submit".to_owned()
            }
            CallWork::Write(Operation::Report { report: AttemptReport::Awaits(_), .. }) => {
                format!("wait of {}", words.plain[1])
            }
            CallWork::Write(Operation::Report { .. }) => format!("checkpoint of {}", words.plain[1]),
            CallWork::Write(Operation::DecideHeld(..)) => format!("release {}", words.plain[1]),
            CallWork::Write(Operation::Cancel { .. }) => format!("cancel {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Promote(_))) => format!("promote {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Demote(_))) => format!("demote {}", words.plain[1]),
            CallWork::Write(Operation::Roster(RosterChange::Remove(_))) => format!("remove {}", words.plain[1]),
            CallWork::Write(Operation::Acknowledge(_)) => format!("acknowledge {}", words.plain[1]),
            CallWork::Write(Operation::Erase(_)) => format!("erase {}", words.plain[1]),
            CallWork::Write(Operation::Step { name, .. }) => format!("signal {name}"),
            CallWork::Write(Operation::Limit(_)) => format!("limit {}", words.plain[1]),
            CallWork::Write(Operation::Pause(_)) => format!("drain of {}", words.plain[1]),
            CallWork::Write(Operation::SetQuota(_)) => "quota".to_owned(),
            CallWork::Write(Operation::Job(..)) | CallWork::Read(Query::Jobs(_), _) => words.plain[1..3].join(" "),
            CallWork::Read(Query::Watch(_), _) => format!("watch {}", words.plain[1]),
            CallWork::Read(Query::Await(_), _) => format!("wait for {}", words.plain[1]),
            CallWork::Read(..) => format!("get {}", words.plain[1]),
            CallWork::HandOver { .. } => "hand over".to_owned(),
            CallWork::Write(Operation::EndSession { .. }) => format!("end {}", words.plain[1]),
            CallWork::Write(_) => format!("put {}", words.plain[1]),
            CallWork::Keep(_) | CallWork::KeepFor(..) => format!("open {}", words.plain[1]),
            CallWork::Renew(_) | CallWork::RenewAll(_) => panic!("no script renews by hand"),
        };
        let name = format!("{name} by {}", words.plain[0]);
        self.calls.insert(call, (name, Vec::new()));
        self.world.call(at, call, work, Duration::from_millis(words.number("within", 20_000)));
        call
    }
}
