//! The conversions of stored data when the cluster version rises.

use super::Rules;
use crate::State;
use crate::digest::{Tag, fingerprint};
use crate::version::Version;

impl State {
    /// Returns the rules under which the next entry is applied.
    #[inline]
    #[must_use]
    pub fn rules(&self) -> Rules {
        Rules::of(self.version)
    }

    /// Sets the version, and passes its rules to all parts. It converts nothing, so a snapshot can use it.
    pub(crate) fn adopt(&mut self, version: Version) {
        self.version = version;
        let rules = self.rules();
        self.tasks.adopt(rules);
        self.actors.rules = rules;
        self.rights.shards.adopt(rules, self.time);
    }

    /// Rises to a version that is at most the next one, and converts the stored data if it is new.
    pub(crate) fn rise_to(&mut self, version: Version) {
        let is_new = version > self.version;
        self.adopt(self.version.max(version));
        match version {
            Version::V9 if is_new => self.tasks.link_marked_replays(),
            Version::V10 if is_new => self.tasks.weigh_all_attachments(),
            Version::V11 if is_new => self.tasks.keep_undone_values(),
            _ => {}
        }
        // These versions change which workers count as available for the tasks under limits.
        if matches!(version, Version::V8 | Version::V10) {
            self.review_offers();
        }
    }

    /// Returns the hash of the version. It is zero in the first version, whose release stored none.
    pub(crate) fn version_digest(&self) -> u64 {
        if self.version == Version::FIRST { 0 } else { fingerprint(Tag::Version, &self.version) }
    }
}
