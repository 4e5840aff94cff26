//! Switches with which a chaos test makes the client of a node lose responses and miss changes, and by which the node
//! tells the test what its application has met.
//!
//! Both faults follow from a real partition, but only by chance: a response is lost if it is in flight at the moment of
//! the cut, and a watch misses changes if thousands of them overflow the history meanwhile. The switches make them
//! certain.
//!
//! A switch is a file with a number, in the directory of the node's [partitions](crate::partition). So only the
//! environment at the start of the process can enable them.

use std::fs;
use std::path::PathBuf;

/// The switches of one node.
#[derive(Clone, Debug)]
pub struct Switches(PathBuf);

/// An order of the test, or a report of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// An order: writes are executed, but their responses are held back.
    HoldResponses,
    /// An order: a watch that has not received the changes up to this revision gets a gap in their place.
    ForgetChanges,
    /// A report: a write has begun while responses were held back.
    WriteWaited,
    /// A report: the caller of an executed write has given up waiting for the response.
    ResponseLost,
    /// A report: a watch has got a gap.
    WatchGap,
}

impl Switch {
    /// All switches.
    pub const ALL: [Self; 5] =
        [Self::HoldResponses, Self::ForgetChanges, Self::WriteWaited, Self::ResponseLost, Self::WatchGap];
}

impl Switches {
    /// Returns the switches in a directory, which need not exist yet.
    #[must_use]
    pub fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// Returns the switches of this process, if a test has started it.
    #[must_use]
    pub fn of_this_process() -> Option<Self> {
        crate::partition::DIRECTORY.clone().map(Self)
    }

    /// Returns the number of a switch that is on.
    #[must_use]
    pub fn get(&self, switch: Switch) -> Option<u64> {
        fs::read_to_string(self.path(switch)).ok()?.parse().ok()
    }

    /// Turns a switch on. If that fails, the test reports that the situation has not occurred.
    pub fn set(&self, switch: Switch, number: u64) {
        let _ = fs::create_dir_all(&self.0).and_then(|()| fs::write(self.path(switch), number.to_string()));
    }

    /// Turns a switch off. Returns true if it was on.
    pub fn clear(&self, switch: Switch) -> bool {
        fs::remove_file(self.path(switch)).is_ok()
    }

    fn path(&self, switch: Switch) -> PathBuf {
        self.0.join(format!("{switch:?}"))
    }
}
