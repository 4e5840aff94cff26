//! Tasks that survive outages: their submission, and the checks that their attempts are adopted or stop in time (D26).

use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::{Fence, TaskId};
use tenure_state::dice::Dice;
use tenure_state::{Command, Operation, TaskDefinition, TaskSpec};

use crate::calls::work::{History, Kind, value};
use crate::checks::check::Verdict;
use crate::checks::oracle::{Oracle, token};
use crate::host::{Host, KINDS};
use crate::world::World;

impl History {
    /// Draws a long task that survives short outages, or all of them.
    pub fn survivor(&mut self, who: (usize, u64), dice: &mut Dice) -> (u64, CallWork, Duration) {
        let call = self.number();
        let spec = TaskSpec::new(dice.pick(&[KINDS[2], KINDS[3]]), value(call, 0));
        let (tokens, deliveries) = (vec![token(&spec.payload)], vec![spec.delivery]);
        self.expect_answer(call, who, Kind::Submit { tokens, deliveries, is_once: false });
        let mut task = TaskDefinition::from(TaskSpec { retries: 0, timeout: Duration::from_secs(5), ..spec });
        task.options.survive_outage = Duration::from_millis(dice.pick(&[300, 1_500, 60_000]));
        (call, CallWork::Write(Operation::submit(vec![task])), Duration::from_secs(5))
    }
}

impl World {
    /// Returns the time for which a running attempt may outlive its session.
    pub fn survival_of(&self, host: &Host, fence: Fence) -> Duration {
        host.handlers.get(&fence).map_or(Duration::ZERO, |&task| self.check.oracle.survival(task))
    }

    /// Checks that an attempt outlives its session only for its time, and never runs beside a later session.
    pub fn survivors_stop_in_time(&mut self) -> Verdict {
        let oracle = &mut self.check.oracle;
        for &session in &oracle.expired {
            oracle.expired_at.entry(session).or_insert(self.time);
        }
        for (host, waiting) in self.hosts.iter().zip(&self.asleep) {
            let Some(worker) = host.worker().filter(|_| self.options.is_clock_bound_kept) else { continue };
            if worker.next_deadline() <= host.local(self.time) || host.paused_until > self.time || !waiting.is_empty() {
                continue;
            }
            for (&fence, session) in &host.running {
                let Some(&since) = self.check.oracle.expired_at.get(session) else { continue };
                let survival = self.survival_of(host, fence);
                // The clock of the host may be slow.
                let is_overdue = Duration::from_nanos(self.time - since) > survival + survival / 8;
                if !survival.is_zero() && (is_overdue || worker.session().is_some()) {
                    return Err(format!("D26 {} still runs {fence}, although {session} has expired", host.id));
                }
            }
        }
        Ok(())
    }
}

impl Oracle {
    /// Returns the length of the outages that a task survives.
    pub fn survival(&self, task: TaskId) -> Duration {
        self.tasks.get(task.0 as usize - 1).map_or(Duration::ZERO, |task| task.survive_outage)
    }
}

/// Returns the same for the task at this place of a submission.
pub fn submitted_survival(command: &Command, place: usize) -> Duration {
    let Command::Client { operation: Operation::SubmitWith { options, .. }, .. } = command else {
        return Duration::ZERO;
    };
    options.get(&(place as u32)).map_or(Duration::ZERO, |options| options.unpack().survive_outage)
}

/// Among arbitrary faults, a master may give any attempt away. So these runs have no fault but the outage.
#[test]
fn a_survivor_is_adopted_after_an_outage_of_any_kind_and_length() {
    for seed in 0..24 {
        // Most lengths are near the end of a session.
        let length = 1_500 + 40 * seed * seed;
        let (voters, outage) = match seed % 3 {
            0 => (1, format!("pause m {length}ms\nadvance {length}ms")),
            1 => (1, format!("kill m\nadvance {length}ms\nstart m")),
            _ => (3, format!("isolate m x y\nadvance {length}ms\nheal")),
        };
        let script: [&str; 7] = [
            &format!("cluster nodes=3 voters={voters} seed={seed}"),
            "outside x\nadvance 1s",
            "submit c a kind=hanging at=x survive=600s",
            "submit c b kind=hanging at=outside survive=600s",
            "advance 12s\n---\n",
            &outage,
            "advance 25s\ncount a b\n---",
        ];
        let seen = crate::script::play(&script.join("\n"));
        assert!(seen.lines().any(|line| line == "2 grants, 2 fences"), "D26 an attempt was not adopted:\n{seen}");
    }
}
