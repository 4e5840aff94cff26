//! Barriers: a fixed number of processes wait for each other.

use tenure_state::{Mode, RightId, RightKind};

use super::claim::WaitLimit;
use super::held_right::{Acquire, HeldRight};
use super::watch::{changed, look};
use crate::client::Client;
use crate::error::Error;

/// A distributed barrier, which blocks processes until the given number of them are waiting.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn phase(client: Client) -> Result<(), Error> {
///     let pass = client.barrier("epoch-7", 3).wait().await?; // returns when three processes wait
///     if pass.is_leader() {
///         println!("one of the three does this");
///     }
///     pass.leave().await // returns when all three have left
/// }
/// ```
///
/// Created by [`Client::barrier`]. It can be used repeatedly.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    name: String,
    parties: u32,
}

/// The guard that a process gets when it passes a barrier. It is released in the background when it is dropped.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let pass = client.barrier("epoch-7", 3).wait().await?;
/// println!("leads: {}", pass.is_leader());
/// pass.leave().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Pass {
    pub(super) held: HeldRight,
}

/// # Barriers
impl Client {
    /// Returns a barrier that opens when `parties` processes are waiting.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let pass = client.barrier("epoch-7", 3).wait().await?;
    /// if pass.is_leader() { /* exactly one of the three */ }
    /// pass.leave().await?; // all three have reached this point
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn barrier(&self, name: impl Into<String>, parties: u32) -> Barrier {
        Barrier { client: self.clone(), name: name.into(), parties }
    }
}

impl Barrier {
    /// Waits until enough processes are waiting at the barrier. A process that died while waiting is counted until its
    /// session ends.
    ///
    /// If the future is dropped, the claim is withdrawn in the background. The process is counted until the cluster has
    /// applied the withdrawal, so it may still help to open the barrier.
    pub fn wait(&self) -> Acquire<Pass> {
        let right = RightId::new(RightKind::Barrier, self.name.as_str());
        let mode = Mode::Party { parties: self.parties };
        Acquire::new(&self.client, right, mode, WaitLimit::Endless, |held| Pass { held })
    }
}

impl Pass {
    /// Returns true for exactly one process of each round.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        // Each party gets its own fencing token, and a round is identified by the token of its first party.
        self.held.grant().fence == self.held.grant().round
    }

    /// Leaves the barrier, and waits until all processes of this round have left. This makes a double barrier: the
    /// processes begin their work together and finish it together.
    ///
    /// If the future is dropped, this process still leaves the barrier.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn leave(self) -> Result<(), Error> {
        let round = self.held.grant().round;
        let claim = self.held.claim();
        let (client, right) = (claim.client().clone(), claim.right().clone());
        self.held.release().await?;
        let mut view = look(&client, &right).await?;
        while view.holders.iter().any(|holder| holder.round == round) {
            view = changed(&client, &right, view.revision).await?;
        }
        Ok(())
    }
}
