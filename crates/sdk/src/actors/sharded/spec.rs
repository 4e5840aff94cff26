//! The name and the settings of a kind of sharded actor.

use std::borrow::Cow;
use std::time::Duration;

use tenure_protocol::sharding::HostSettings;
use tenure_state::{SetId, SetPurpose};

use crate::actors::plain::STOP_TIMEOUT;

/// The name and the settings of a kind of sharded actor. Hosts and senders share one constant.
///
/// ```
/// use std::time::Duration;
/// use tenure::actor::Sharded;
///
/// const ROOMS: Sharded = Sharded::new("room").version(2).idle_timeout(Duration::from_secs(600));
/// ```
///
/// A string converts into a kind with the default settings. The name is also the name of the kind's
/// set of shards, which `tenure shards` and the web UI show.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Sharded {
    pub(super) name: Cow<'static, str>,
    pub(super) settings: HostSettings,
    pub(super) fast_release: bool,
}

impl Sharded {
    /// Returns the kind with this name, and the default settings.
    pub const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), settings: DEFAULTS, fast_release: false }
    }

    /// Sets the version of the message type, by default 0. Raise it when a message or a reply changes its type. The
    /// actors then move to the nodes with the highest version, and senders with another version get an error.
    pub const fn version(mut self, version: u32) -> Self {
        self.settings.version = version;
        self
    }

    /// Sets the time without messages after which an actor is stopped, by default two minutes. Messages that an actor
    /// sends to its own `ActorRef` do not count. With [`Duration::MAX`], it runs until its shard moves.
    pub const fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.settings.idle_timeout = timeout;
        self
    }

    /// Sets the time that an actor has to finish its current message and run `post_stop`, by default 30 seconds. After
    /// it, the actor is killed, because the other actors of its shard cannot start on their next node before it has
    /// ended.
    pub const fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.settings.stop_timeout = timeout;
        self
    }

    /// Sets the number of shards: 1 to 4,096, by default 256. It should be several times the number of hosts. All hosts
    /// must give the same number, so it can change only while none runs.
    pub const fn shards(mut self, count: u32) -> Self {
        self.settings.shards = count;
        self
    }

    /// Sets the number of actors that one node runs at most, by default a million. Messages for further keys fail.
    pub const fn max_actors(mut self, count: usize) -> Self {
        self.settings.max_actors = count;
        self
    }

    /// Moves the actors of a host as soon as its address refuses connections, without waiting for its session to
    /// expire. A refusal can be wrong, for example from a firewall, so use this only together with fencing tokens.
    pub const fn fast_release(mut self) -> Self {
        self.fast_release = true;
        self
    }

    pub(super) fn set(&self) -> SetId {
        SetId::new(SetPurpose::Application, &*self.name)
    }
}

impl From<&str> for Sharded {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl From<String> for Sharded {
    fn from(name: String) -> Self {
        Self { name: name.into(), settings: DEFAULTS, fast_release: false }
    }
}

const DEFAULTS: HostSettings = HostSettings {
    shards: 256,
    version: 0,
    idle_timeout: Duration::from_mins(2),
    stop_timeout: STOP_TIMEOUT,
    max_actors: 1_000_000,
};
