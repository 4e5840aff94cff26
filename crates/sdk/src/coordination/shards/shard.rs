//! One shard that this process holds.

use std::time::Duration;

use tenure_protocol::Fence;
use tenure_state::{Condition, SetId, ShardGrant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::coordination::Guard;
use crate::coordination::guard::run_under;
use crate::coordination::session::{Lost, Session};

/// A shard that this process holds, from [`ShardMembership::next`](super::ShardMembership::next).
///
/// Dropping it tells the cluster that the work has stopped, and only then does the next holder get the shard. So drop
/// it soon after it is [revoked](Self::revoked). A shard that was not revoked comes back with a new fencing token.
#[must_use = "a shard is released when it is dropped"]
#[derive(Debug)]
pub struct Shard {
    pub(super) set: SetId,
    pub(super) grant: ShardGrant,
    pub(super) session: Session,
    pub(super) signals: GrantSignals,
    pub(super) releases: mpsc::UnboundedSender<Fence>,
}

/// The signals by which the membership reports that a grant was revoked or has ended.
#[derive(Clone, Debug, Default)]
pub(super) struct GrantSignals {
    pub(super) revoked: CancellationToken,
    pub(super) ended: CancellationToken,
}

impl Shard {
    /// Returns the number of the shard, counted from zero.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.grant.shard
    }

    /// Returns true if the work on this shard must stop, because the shard is being moved or is lost.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.signals.revoked.is_cancelled() || self.valid_for().is_none()
    }

    /// Waits until the work must stop. Unless the shard is lost, the holder can still save its work with the shard's
    /// fencing token. Cancellation safe.
    pub async fn revoked(&self) {
        self.signals.revoked.run_until_cancelled(self.lost()).await;
    }

    /// Runs `work` like [`Guard::run`], and also drops it when the shard is revoked. Returns `None` if it was dropped.
    pub async fn until_revoked<F: Future<Output: Send> + Send>(&self, work: F) -> Option<F::Output> {
        self.signals.revoked.run_until_cancelled(self.run(work)).await?.ok()
    }
}

impl Guard for Shard {
    fn fence(&self) -> Fence {
        self.grant.fence
    }

    fn condition(&self) -> Condition {
        Condition::Held { right: self.set.right(), fence: self.fence() }
    }

    fn valid_for(&self) -> Option<Duration> {
        Some(self.session.expires_in()).filter(|left| !left.is_zero() && !self.signals.ended.is_cancelled())
    }

    async fn lost(&self) -> Lost {
        tokio::select! {
            biased;
            why = self.session.lost() => why,
            () = self.signals.ended.cancelled() => Lost::Gone,
        }
    }

    async fn run<F>(&self, work: F) -> Result<F::Output, Lost>
    where
        F: Future + Send,
        F::Output: Send,
    {
        let check = || self.session.check_validity(self.signals.ended.is_cancelled());
        run_under(self.session.pauses(), check, || self.lost(), work).await
    }
}

impl From<&Shard> for Fence {
    fn from(shard: &Shard) -> Self {
        shard.fence()
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        // Without a receiver, the membership has ended, and the grant with it.
        let _ = self.releases.send(self.grant.fence);
    }
}
