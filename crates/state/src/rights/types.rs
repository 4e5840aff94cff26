//! Requests, answers and views for coordination primitives, such as locks, and for the claims on them. Released names
//! call a primitive a `right`.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{ClaimId, Fence, Revision, SessionId};

/// The kind of a coordination primitive. It decides which claims can hold the primitive at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RightKind {
    /// One exclusive holder, or any number of shared ones.
    Lock,
    /// One leader, which can publish a value.
    Election,
    /// Holders of a limited number of permits.
    Semaphore,
    /// Any number of members, each with a value.
    Group,
    /// Waits until the required number of parties has claimed it, and then grants all of them together.
    Barrier,
    /// One holder at a time, until one of them settles it with a final outcome.
    Once,
    /// One holder per item. Settling removes the item. Releasing returns it to its old position.
    Queue,
}

/// The name and kind of a coordination primitive, such as a lock. Primitives of different kinds are independent, even
/// if they have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RightId {
    /// The kind.
    pub kind: RightKind,
    /// The name.
    pub name: Arc<str>,
}

/// The way in which a claim holds its primitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// The only holder of a lock, an election, a once or an item of a queue.
    Exclusive,
    /// One of several shared holders of a lock.
    Shared,
    /// Holds a number of permits of a semaphore.
    Permits {
        /// The number of permits.
        count: u32,
        /// The total number of permits of the semaphore. All claims that exist at the same time must give the same
        /// number.
        limit: u32,
    },
    /// A member of a group.
    Member,
    /// A party of a barrier.
    Party {
        /// The number of parties that the barrier waits for. All claims that exist at the same time must give the same
        /// number.
        parties: u32,
    },
}

/// A request for a primitive on behalf of a session. The claim ends with that session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The primitive.
    pub right: RightId,
    /// The client session that claims the primitive. It may be another one than the session of the request.
    pub session: SessionId,
    /// The way in which the claim holds the primitive.
    pub mode: Mode,
    /// A value that is shown with the holder.
    pub value: Bytes,
    /// True if the claim waits while the primitive is not free. Otherwise it is refused with [`Refused::Held`].
    ///
    /// [`Refused::Held`]: crate::Refused::Held
    pub wait: bool,
}

/// An operation on a primitive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RightOperation {
    /// Claims a primitive. Answered with [`Answer::Claimed`].
    ///
    /// [`Answer::Claimed`]: crate::Answer::Claimed
    Claim(Claim),
    /// Ends a claim, whether it holds the primitive or waits for it. Answered with [`Answer::Ok`]. Refused with
    /// [`Refused::NotHeld`] if the claim belongs to another session.
    ///
    /// [`Answer::Ok`]: crate::Answer::Ok
    /// [`Refused::NotHeld`]: crate::Refused::NotHeld
    Release {
        /// The primitive.
        right: RightId,
        /// The session that owns the claim.
        session: SessionId,
        /// The claim.
        claim: ClaimId,
    },
    /// Changes the value that is shown with a holder. Answered with [`Answer::Written`]. Refused unless the claim holds
    /// the primitive.
    ///
    /// [`Answer::Written`]: crate::Answer::Written
    SetValue {
        /// The primitive.
        right: RightId,
        /// The session that owns the claim.
        session: SessionId,
        /// The holder's claim.
        claim: ClaimId,
        /// The new value.
        value: Bytes,
    },
    /// Records the final outcome of a once, for all claims that wait; or removes the held item of a queue. Answered
    /// with [`Answer::Written`]. Refused unless the claim holds the primitive.
    ///
    /// [`Answer::Written`]: crate::Answer::Written
    Settle {
        /// The primitive.
        right: RightId,
        /// The session that owns the claim.
        session: SessionId,
        /// The holder's claim.
        claim: ClaimId,
        /// The outcome of the once. Empty for a queue.
        outcome: Bytes,
    },
    /// Adds an item to a queue. Answered with [`Answer::Written`], whose revision is the item's id.
    ///
    /// [`Answer::Written`]: crate::Answer::Written
    Push {
        /// The name of the queue.
        queue: Arc<str>,
        /// The item.
        value: Bytes,
        /// Items with a higher priority come first. Among equals, the older item comes first.
        priority: i32,
    },
    /// Removes the outcome of a once, or the items of a queue that have no holder. Answered with [`Answer::Written`].
    ///
    /// One request removes a limited number of items. The client repeats the request until it is refused with
    /// `NotFound` (F28 in `docs/internals/rules.md`).
    ///
    /// [`Answer::Written`]: crate::Answer::Written
    Forget(RightId),
}

/// The answer to a new claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claimed {
    /// The id of the claim.
    pub claim: ClaimId,
    /// The fencing token of the grant, if the primitive was granted immediately.
    pub fence: Option<Fence>,
}

/// The state of a claim.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ClaimState {
    /// The claim waits for the primitive.
    Waiting,
    /// The claim holds the primitive.
    Held(Grant),
    /// The primitive was settled with this outcome, by this claim or another one.
    Settled(Bytes),
    /// The claim was released, has ended with its session, or never existed.
    Gone,
}

/// The grant of a primitive to a claim.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The grant's fencing token.
    pub fence: Fence,
    /// The first fencing token of the grants that were made together with this one. The holder of that fencing token
    /// leads the round of a barrier.
    pub round: Fence,
    /// The item, if the primitive is a queue.
    pub item: Option<Item>,
}

/// An item of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Item {
    /// The item's id, which is the revision at which it was added.
    pub id: Revision,
    /// Items with a higher priority come first.
    pub priority: i32,
    /// The content of the item.
    pub value: Bytes,
}

/// A primitive, as users see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RightView {
    /// The revision of the last change. Zero if the primitive is not in use.
    pub revision: Revision,
    /// A page of the holders, in the order of their fencing tokens.
    pub holders: Vec<Holder>,
    /// True if there are more holders after this page.
    pub has_more: bool,
    /// Number of claims that wait.
    pub waiting: u64,
    /// Number of queue items without a holder.
    pub items: u64,
    /// The outcome, if the primitive is settled.
    pub settled: Option<Bytes>,
}

/// A primitive, as it is shown in a list of primitives.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RightLine {
    /// The primitive.
    pub right: RightId,
    /// The revision of the last change.
    pub revision: Revision,
    /// The session that has held the primitive for the longest time, with the fencing token of its grant.
    pub first: Option<(SessionId, Fence)>,
    /// Number of holders.
    pub holders: u64,
    /// Number of claims that wait.
    pub waiting: u64,
    /// Number of queue items without a holder.
    pub items: u64,
    /// True if the primitive is settled.
    pub is_settled: bool,
}

/// A holder of a primitive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holder {
    /// The holder's claim.
    pub claim: ClaimId,
    /// The holder's session.
    pub session: SessionId,
    /// The way in which it holds the primitive.
    pub mode: Mode,
    /// The grant's fencing token.
    pub fence: Fence,
    /// The first fencing token of the grants that were made together with this one.
    pub round: Fence,
    /// The value that the holder has published.
    pub value: Bytes,
}

/// A change of a primitive, reported to clients that wait for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RightChange {
    /// The primitive.
    pub right: RightId,
    /// The claims that were granted, in this order.
    pub granted: Vec<(ClaimId, Fence)>,
    /// The claims that ended, each with its session.
    pub ended: Vec<(ClaimId, SessionId)>,
}

impl RightId {
    /// Returns the id of the primitive with this kind and name.
    #[must_use]
    pub fn new(kind: RightKind, name: impl Into<Arc<str>>) -> Self {
        Self { kind, name: name.into() }
    }
}

impl std::str::FromStr for RightId {
    type Err = String;

    /// Parses the format of [`Display`](fmt::Display): the kind, a space and the name.
    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{}` is not a right: use a kind and a name, such as `lock stock`", text.escape_debug());
        let (kind, name) = text.split_once(' ').filter(|(_, name)| !name.is_empty()).ok_or_else(wrong)?;
        Ok(Self::new(kind.parse()?, name))
    }
}

impl std::str::FromStr for RightKind {
    type Err = String;

    /// Parses the format of [`Display`](fmt::Display).
    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|kind| kind.to_string() == text).ok_or_else(|| {
            let known: Vec<String> = Self::ALL.iter().map(ToString::to_string).collect();
            format!("`{}` is not a kind of right; use one of: {}", text.escape_debug(), known.join(", "))
        })
    }
}

impl RightKind {
    /// Every kind, in order.
    pub const ALL: [Self; 7] =
        [Self::Lock, Self::Election, Self::Semaphore, Self::Group, Self::Barrier, Self::Once, Self::Queue];
}

impl fmt::Display for RightId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

impl fmt::Display for RightKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "lock",
            Self::Election => "election",
            Self::Semaphore => "semaphore",
            Self::Group => "group",
            Self::Barrier => "barrier",
            Self::Once => "once",
            Self::Queue => "queue",
        })
    }
}

impl RightOperation {
    /// Returns the primitive that the operation is about.
    #[must_use]
    pub fn right(&self) -> RightId {
        match self {
            Self::Claim(Claim { right, .. })
            | Self::Release { right, .. }
            | Self::SetValue { right, .. }
            | Self::Settle { right, .. }
            | Self::Forget(right) => right.clone(),
            Self::Push { queue, .. } => RightId { kind: RightKind::Queue, name: queue.clone() },
        }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let content = match self {
            Self::Claim(Claim { value, .. }) | Self::SetValue { value, .. } | Self::Push { value, .. } => value.len(),
            Self::Settle { outcome, .. } => outcome.len(),
            Self::Release { .. } | Self::Forget(_) => 0,
        };
        70 + self.right().name.len() + content
    }
}
