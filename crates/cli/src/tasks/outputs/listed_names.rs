//! The file names in a message. A job may return thousands of files, so a message has their number and the first few.

use std::path::Path;

use tenure_api::text::counted;

use crate::tasks::sending::shown;

/// The number of names, and the first few of them.
#[derive(Debug, Default)]
pub(super) struct ListedNames {
    count: u64,
    first: Vec<String>,
}

impl ListedNames {
    pub(super) fn add(&mut self, name: &Path) {
        self.count += 1;
        self.first.extend((self.first.len() < SHOWN_MAX).then(|| format!("`{}`", shown(name))));
    }

    /// Returns the number of names in words, and the first ones. Returns `None` if there are none.
    pub(super) fn summary(&self, noun: &str) -> Option<(String, String)> {
        let more = if self.count > self.first.len() as u64 { ", ..." } else { "" };
        (self.count > 0).then(|| (counted(self.count, noun), self.first.join(", ") + more))
    }
}

/// Maximum number of names in a message.
const SHOWN_MAX: usize = 5;
