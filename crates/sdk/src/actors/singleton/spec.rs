//! The name and version of a singleton.

use std::borrow::Cow;

/// The name of a singleton and the version of its message type. Hosts and callers share one constant.
///
/// ```
/// const GREETER: tenure::actor::Singleton = tenure::actor::Singleton::new("greeter").version(2);
/// ```
///
/// A string converts into a singleton with version 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[must_use]
pub struct Singleton {
    pub(super) name: Cow<'static, str>,
    pub(super) version: u32,
}

impl Singleton {
    /// Returns the singleton with this name, and version 0.
    pub const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), version: 0 }
    }

    /// Sets the version. Raise it when a message or a reply changes its type. The singleton then moves to a node with
    /// the highest version, and refuses the messages of all other versions instead of misreading them.
    pub const fn version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }
}

impl From<&str> for Singleton {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl From<String> for Singleton {
    fn from(name: String) -> Self {
        Self { name: name.into(), version: 0 }
    }
}
