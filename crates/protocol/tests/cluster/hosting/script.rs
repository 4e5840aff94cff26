//! The commands of golden scripts for shards and actors. They need a cluster with the word `actors`.
//!
//! Each begins with `at` and a process. A set is `shards`, `singleton` or `bank`, and an actor is `singleton` or the
//! key of an account.
//!
//! | command | meaning |
//! |---|---|
//! | `at x join SET`, `at x drain SET` | joins or drains; work takes a second to stop |
//! | `at x cordon SET` | takes no further shards |
//! | `at x join bank new` | joins with the new version of the code |
//! | `at x remove KEY`, `at x replay` | removes an account; replays all dead letters |
//! | `at x upset SET` | see [`World::upset`] |
//! | `at x call ACTOR MESSAGES`, `at x send ACTOR MESSAGES` | sends messages with commas between them, perhaps with `once=KEY` |
//! | `at x call singleton brief`, `at x withdraw` | calls with a timeout of 300 ms; withdraws its calls of the singleton |
//! | `at x repeat` | sends the latest report of any host again |
//! | `at x inspect KEY` | shows an account, as the log has it |

use tenure_state::{ActorAction, Operation, SetPurpose, ShardAction};

use super::bank::{Account, NEW_CODE, OLD_CODE, account};
use super::ledger::{dead_letters, view};
use super::{set_of, singleton};
use crate::options::SECOND;
use crate::world::World;

impl World {
    /// Carries out the words after the name of the process.
    pub fn host_by_script(&mut self, at: usize, words: &[&str], once: Option<&str>) {
        let purpose =
            |set: &str| SetPurpose::ALL.into_iter().find(|it| *set_of(*it).name == *set).expect("a known set");
        let member = |set| self.member_at(at, purpose(set)).expect("the process has joined");
        match *words {
            ["join", set] => self.join(at, purpose(set), SECOND, OLD_CODE),
            ["join", set, "new"] => self.join(at, purpose(set), SECOND, NEW_CODE),
            ["remove", key] => self.repair(at, ActorAction::Remove(key.into())),
            ["replay"] => {
                let ids = dead_letters(&self.check.oracle.state).iter().map(|letter| letter.id).collect();
                self.repair(at, ActorAction::RetryDead(ids));
            }
            ["drain", set] => self.change_membership(member(set), ShardAction::Drain),
            ["cordon", set] => self.change_membership(member(set), ShardAction::Cordon),
            ["upset", set] => self.upset(member(set)),
            [verb @ ("call" | "send"), key, ref messages @ ..] => {
                let actor = if key == "singleton" { singleton() } else { account(key) };
                self.send_messages(
                    at,
                    actor,
                    &messages.join(" ").split(", ").collect::<Vec<_>>(),
                    verb == "call",
                    once,
                );
            }
            ["withdraw"] => self.withdraw_all(at),
            ["repeat"] => {
                let report = self.hosting.last_report.clone().expect("a host has reported");
                self.write_unheeded(at, Operation::Actors(report));
            }
            ["inspect", key] => self.inspect(at, key),
            _ => panic!("unknown command {words:?}"),
        }
    }

    fn inspect(&mut self, at: usize, key: &str) {
        let state = &self.check.oracle.state;
        let dead = dead_letters(state).iter().filter(|letter| *letter.key == *key).count();
        let view = view(state, &account(key));
        let Account { balance, changes } = Account::of(view.state.as_ref().map(|state| &state.value));
        let (waiting, timers) = (view.waiting, view.timers.len());
        self.show(at, || {
            format!("sees {key}: balance {balance}, changes {changes}, waiting {waiting}, timers {timers}, dead {dead}")
        });
    }
}
