//! The membership of this process in a set of shards, and the task that follows its grants.
//!
//! The cluster divides the shards of a set among its members, and moves shards when members come and go. Each
//! assignment of a shard to this member is a *grant*. To move a shard, the cluster *revokes* its grant, and waits until
//! the member has *released* it. A background Tokio task passes each grant to the application as a `Shard`, and tells
//! the cluster when the application has dropped one.
//!
//! The background task is a `GrantFollower`, which runs two loops. `follow` reads the grants from the cluster, and puts
//! each new `Shard` into the shared `ShardUpdate`, from which `ShardMembership::next` takes it. A dropped `Shard` sends
//! its fencing token into the channel `releases`, and `write` passes it on to the cluster.
//!
//! # Invariants
//!
//! * A grant is released only when its [`Shard`] is dropped. Each `Shard` keeps the session alive.
//! * A shard that is revoked before the application has taken it is released immediately.

use std::collections::BTreeMap;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_protocol::Fence;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::hosting::{GrantEvent, Grants};
use tenure_state::bounds::MAX_SHARDS;
use tenure_state::{Holding, Operation, Query, SetId, ShardAction, ShardOperation, ShardQuery};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::shard::{GrantSignals, Shard};
use crate::client::{Client, until_answered};
use crate::coordination::Guard as _;
use crate::coordination::session::{Lost, Session};
use crate::error::Error;

/// The membership of this process in a set of shards, from [`Shards::join`](super::Shards::join). Dropping it does the
/// same as [`leave`](Self::leave), in the background.
#[must_use = "a process leaves the set when this is dropped"]
#[derive(Debug)]
pub struct ShardMembership {
    update: Arc<ShardUpdate>,
    /// When this is dropped, the background task begins to leave the set.
    _leaves: DropGuard,
}

/// The data that the background task passes to the application.
#[derive(Debug, Default)]
struct ShardUpdate {
    /// The shards that the application has not taken yet, each with the time from which it may take them.
    granted: Mutex<BTreeMap<Fence, (Instant, Shard)>>,
    /// The reason why the membership has ended, if it has.
    end: OnceLock<Lost>,
    changed: Notify,
}

// No code of the application runs under the lock.
impl RefUnwindSafe for ShardUpdate {}

/// The background task of a membership. It follows the grants of shards, and reports the shards that are released.
struct GrantFollower {
    client: Client,
    set: SetId,
    session: Session,
    update: Arc<ShardUpdate>,
}

/// The time from which the application may take a granted shard. It is remembered for each shard, so that the pause can
/// grow if the application keeps dropping that shard immediately.
#[derive(Clone, Copy, Debug)]
struct ShardOffer {
    due: Instant,
    /// The time between the grant and `due`.
    pause: Duration,
}

impl ShardMembership {
    pub(super) fn new(client: Client, set: SetId, session: Session) -> Self {
        let (update, leaving) = (Arc::<ShardUpdate>::default(), CancellationToken::new());
        tokio::spawn(GrantFollower { client, set, session, update: update.clone() }.run(leaving.clone()));
        Self { update, _leaves: leaving.drop_guard() }
    }

    /// Waits until this member is assigned another shard. Cancellation safe.
    ///
    /// If a shard is dropped immediately and comes back within 100 ms, it is returned only after a pause. The pause
    /// doubles each time, from 100 ms up to 1 s.
    ///
    /// # Errors
    ///
    /// [`Lost`] if the membership has ended, and all its shards with it. The process can join again.
    pub async fn next(&mut self) -> Result<Shard, Lost> {
        loop {
            if let Some(why) = self.update.end.get() {
                return Err(*why);
            }
            match self.update.take_due() {
                // After a pause of this process, the background task may not have noticed yet that the session has
                // expired. A shard that is not valid any more is therefore skipped.
                Ok(shard) if shard.valid_for().is_some() => return Ok(shard),
                Ok(_) => {}
                // No shard is due. Wait for a change, or for the end of the next shard's pause.
                Err(Some(due)) => _ = tokio::time::timeout_at(due, self.update.changed.notified()).await,
                Err(None) => self.update.changed.notified().await,
            }
        }
    }

    /// Revokes all shards of this member, and waits until they are dropped and released, or the session is lost.
    pub async fn leave(self) {
        let update = self.update.clone();
        drop(self);
        while update.end.get().is_none() {
            update.changed.notified().await;
        }
    }
}

impl ShardUpdate {
    /// Takes the oldest shard that is due. If there is none, returns the time at which the next one is due.
    fn take_due(&self) -> Result<Shard, Option<Instant>> {
        let (mut granted, now) = (self.granted.lock(), Instant::now());
        let fence = granted.iter().find(|(_, (due, _))| *due <= now).map(|(fence, _)| *fence);
        match fence.and_then(|fence| granted.remove(&fence)) {
            Some((_, shard)) => Ok(shard),
            None => Err(granted.values().map(|(due, _)| *due).min()),
        }
    }
}

impl ShardOffer {
    /// Returns the offer of a shard that is granted at `now`. It is delayed if the shard has come back quickly, so that
    /// work that ends immediately does not flood the cluster with releases.
    fn after(previous: Option<Self>, now: Instant) -> Self {
        let recent = previous.filter(|offer| now < offer.due + BACKOFF.first);
        let pause = recent.map_or(Duration::ZERO, |offer| BACKOFF.after(offer.pause));
        Self { due: now + pause, pause }
    }
}

impl GrantFollower {
    async fn run(self, leaving: CancellationToken) {
        let (releases, released) = mpsc::unbounded_channel();
        let why = tokio::select! {
            biased;
            why = self.session.lost() => why,
            _ = self.follow(releases) => Lost::Gone,
            _ = self.write(released, leaving) => Lost::Gone,
        };
        self.update.end.get_or_init(|| why);
        self.update.granted.lock().clear();
        self.update.changed.notify_one();
    }

    /// Passes the changes of the grants on to the application, until the session has left the set. All shards are lost
    /// when this future ends.
    async fn follow(&self, releases: mpsc::UnboundedSender<Fence>) -> Result<(), Error> {
        // The grants that the cluster has last reported. `update` compares each new report with them.
        let mut grants = Grants::default();
        // For each grant, the signal that revokes it, and a guard that signals its end when it is dropped.
        let mut held = BTreeMap::new();
        // The latest offer of each shard, by its number.
        let mut offers = BTreeMap::<u32, ShardOffer>::new();
        while let Some(holding) = self.next_holding(&grants).await? {
            let mut granted = self.update.granted.lock();
            for event in grants.update(&holding) {
                match event {
                    GrantEvent::Granted(grant) => {
                        let (set, session, signals) = (self.set.clone(), self.session.clone(), GrantSignals::default());
                        held.insert(grant.fence, (signals.revoked.clone(), signals.ended.clone().drop_guard()));
                        let offer = ShardOffer::after(offers.get(&grant.shard).copied(), Instant::now());
                        offers.insert(grant.shard, offer);
                        let shard = Shard { set, grant, session, signals, releases: releases.clone() };
                        granted.insert(shard.fence(), (offer.due, shard));
                    }
                    GrantEvent::Revoked(grant) => {
                        // If the application has not taken the shard yet, this drops and so releases it.
                        granted.remove(&grant.fence);
                        held.entry(grant.fence).and_modify(|(revoked, _)| revoked.cancel());
                    }
                    GrantEvent::Ended(grant) => {
                        granted.remove(&grant.fence);
                        held.remove(&grant.fence);
                    }
                }
            }
            self.update.changed.notify_one();
        }
        Ok(())
    }

    /// Waits until the session's grants differ from the known ones. Returns `None` if the session is not a member.
    async fn next_holding(&self, grants: &Grants) -> Result<Option<Holding>, Error> {
        let query = ShardQuery::Holding { set: self.set.clone(), session: self.session.id(), known: grants.revision() };
        Ok(until_answered(&self.client, CallWork::Read(Query::Shards(query), Consistency::Linearizable))
            .await?
            .try_into()?)
    }

    /// Tells the cluster when the member begins to leave, and which shards the application has dropped. Shards that are
    /// dropped during one write are released together in the next write.
    async fn write(
        &self,
        mut released: mpsc::UnboundedReceiver<Fence>,
        leaving: CancellationToken,
    ) -> Result<!, Error> {
        let mut is_draining = false;
        loop {
            let mut fences = Vec::new();
            let action = tokio::select! {
                biased;
                () = leaving.cancelled(), if !is_draining => ShardAction::Drain,
                _ = released.recv_many(&mut fences, MAX_SHARDS as usize) => ShardAction::Release(fences),
            };
            is_draining |= action == ShardAction::Drain;
            let operation = ShardOperation { set: self.set.clone(), session: self.session.id(), action };
            until_answered(&self.client, CallWork::Write(Operation::Shards(operation))).await?;
        }
    }
}

/// The pauses before a shard that has come back quickly is offered again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_comes_back_quickly_is_offered_after_a_growing_pause() {
        let mut offer = ShardOffer::after(None, Instant::now());
        assert_eq!(offer.pause, Duration::ZERO);
        for (held_ms, pause_ms) in [(1, 100), (1, 200), (99, 400), (1, 800), (1, 1_000), (100, 0), (1, 100)] {
            let now = offer.due + Duration::from_millis(held_ms);
            offer = ShardOffer::after(Some(offer), now);
            assert_eq!(offer.due, now + Duration::from_millis(pause_ms));
        }
    }
}
