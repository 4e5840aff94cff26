//! The checks of shards and actors after the faults have ended (I11, I13).

use tenure_state::SetPurpose;

use super::bank::{ACCOUNTS, Account, OPENING_BALANCE, account, money_in};
use super::holders::shard_set;
use super::ledger::{dead_letters, view};
use super::mailbox::same;
use super::singleton;
use crate::checks::check::Verdict;
use crate::checks::progress::Stall;
use crate::options::{MS, SECOND};
use crate::run::served;
use crate::world::World;

impl World {
    /// Checks that shards and actors come to rest, answer new calls, and have lost no money.
    pub fn actors_recover(&mut self) -> Verdict {
        if !self.has_actors() {
            return Ok(());
        }
        let until = self.time + 60 * SECOND;
        while let Err(why) = self.all_shards_are_served().and_then(|()| self.all_messages_are_handled()) {
            if self.time >= until {
                return Err(why);
            }
            self.run_until(self.time + SECOND)?;
        }
        self.fresh_calls_are_answered()?;
        self.the_sum_is_kept()
    }

    /// Checks that every process is a member and works under its grants. None is revoked, so the shares are even.
    fn all_shards_are_served(&self) -> Verdict {
        for purpose in SetPurpose::ALL {
            let set = shard_set(&self.check.oracle.state, purpose);
            same("I11", "number of members", set.members.len(), served(self).len())?;
            same("I11", "stalled shards", self.stalled_shards(purpose), Vec::new())?;
        }
        Ok(())
    }

    /// Returns the shards and mailboxes that could be served, and are not.
    pub fn stalls_of_hosting(&self) -> Vec<Stall> {
        if !self.has_actors() {
            return Vec::new();
        }
        let mailboxes = self.ledger().with_letters().map(|(actor, since)| Stall::Mailbox(actor.clone(), since));
        SetPurpose::ALL.into_iter().flat_map(|purpose| self.stalled_shards(purpose)).chain(mailboxes).collect()
    }

    fn stalled_shards(&self, purpose: SetPurpose) -> Vec<Stall> {
        let set = shard_set(&self.check.oracle.state, purpose);
        let idle = set.grants().filter(|(holder, grant)| {
            let member = self.hosting.members.values().find(|member| member.session == holder.session);
            // A cordoned member starts the singleton only for a message, and a mailbox has its own kind of stall.
            let is_served = member.is_some_and(|it| {
                purpose == SetPurpose::Actors
                    || (purpose == SetPurpose::Singleton && it.is_cordoned)
                    || it.working.contains_key(&grant.fence)
            });
            grant.is_revoked || !is_served
        });
        let lacks_grants = !set.members.is_empty() && set.grants().count() != set.count as usize;
        let fences = idle.map(|(_, grant)| Some(grant.fence)).chain(lacks_grants.then_some(None));
        fences.map(|fence| Stall::Shard(purpose, fence)).collect()
    }

    fn has_actors(&self) -> bool {
        self.options.actors.is_some()
    }

    fn all_messages_are_handled(&self) -> Verdict {
        same("I11", "actor with letters or timers", self.ledger().busy_actor(), None)?;
        same("I11", "number of waiting callers", served(self).into_iter().map(|at| self.calls_of(at)).sum(), 0)
    }

    /// Checks that each process gets replies before its client would ask again. So no waiting query misses its event.
    fn fresh_calls_are_answered(&mut self) -> Verdict {
        let mut expected = self.hosting.replies;
        for at in served(self) {
            for actor in ACCOUNTS.into_iter().map(account).chain([singleton()]) {
                self.send_messages(at, actor, &["balance"], true, None);
                expected += 1;
            }
        }
        self.run_while(self.time + 500 * MS, |world| world.hosting.replies >= expected)?;
        same("I11", "number of fresh calls without a reply", expected.saturating_sub(self.hosting.replies), 0)
    }

    /// Checks the money in the state, without the ledger. A deposit is a dead letter if too many of its hosts have
    /// ended.
    fn the_sum_is_kept(&self) -> Verdict {
        let state = &self.check.oracle.state;
        let balance = |key| Account::of(view(state, &account(key)).state.map(|state| state.value).as_ref()).balance;
        let set_aside = dead_letters(state).into_iter().map(|letter| money_in(&letter.body));
        let sum = ACCOUNTS.into_iter().map(balance).chain(set_aside).sum();
        same("H6", "sum of all money", sum, OPENING_BALANCE * ACCOUNTS.len() as u64)
    }
}
