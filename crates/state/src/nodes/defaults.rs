//! The default retry settings and time limits that workers declare for their kinds of task.
//!
//! They do not fit into the encoding of an offer. So a worker opens its session without slots, declares its defaults,
//! and then offers its slots.
//!
//! # Invariants
//!
//! * Defaults end with the session of their worker.
//! * Like offers, they have their own bound. So a worker can join a cluster that has reached its quota.

use std::collections::BTreeMap;

use super::Nodes;
use crate::bounds::{MAX_KIND, MAX_KINDS, check_size};
use crate::digest::Tag;
use crate::numbered::Numbered as _;
use crate::table::Row;
use crate::types::{NodeId, SessionId};
use crate::{PolicyChoices, Refusal, RefusalCode, Refused};

/// The defaults of one worker, by task kind.
pub type KindDefaults = BTreeMap<String, PolicyChoices>;

impl Nodes {
    /// Sets a worker's defaults for the given kinds, if it offers them. Its other kinds keep their defaults, because
    /// the client may have no permission for them.
    pub(crate) fn declare(&mut self, worker: NodeId, new: &KindDefaults) -> Result<(), Refused> {
        let (id, _) = self.of_node(worker).ok_or(Refused::NotFound)?;
        let offered = &self.sessions.get(id).ok_or(Refused::NotFound)?.holder.offer.kinds;
        let mut defaults = self.defaults_of(id).cloned().unwrap_or_default();
        defaults.extend(new.clone());
        defaults.retain(|kind, _| offered.contains(kind));
        self.set_defaults(id, defaults)
    }

    /// Returns the defaults of the worker with this session.
    pub(crate) fn defaults_of(&self, id: SessionId) -> Option<&KindDefaults> {
        self.defaults.get(&id)
    }

    /// Adds defaults from a snapshot image. Returns false if they are invalid or a duplicate.
    pub(crate) fn restore_defaults(&mut self, id: SessionId, defaults: KindDefaults) -> bool {
        self.sessions.get(id).is_some() && !self.defaults.contains_key(&id) && self.set_defaults(id, defaults).is_ok()
    }

    fn set_defaults(&mut self, id: SessionId, defaults: KindDefaults) -> Result<(), Refused> {
        check_size(defaults.len(), MAX_KINDS)?;
        defaults.iter().try_for_each(|(kind, choices)| check_size(kind.len(), MAX_KIND).and(choices.check()))?;
        let freed = self.defaults_of(id).map_or(0, |known| known.weight(&id));
        if self.defaults.bytes() - freed + defaults.weight(&id) > ALL_DEFAULTS_MAX {
            return Err(Refusal::new(RefusalCode::MANY_DEFAULTS).into());
        }
        self.defaults.insert(&id, defaults);
        Ok(())
    }
}

impl Row for KindDefaults {
    type Key = SessionId;

    const TAG: Tag = Tag::Defaults;

    fn weight(&self, _: &SessionId) -> u64 {
        defaults_size(self) as u64
    }
}

/// Returns the size that defaults count for, in bytes. Their encoding is smaller.
pub(crate) fn defaults_size(defaults: &KindDefaults) -> usize {
    defaults.iter().map(|(kind, choices)| KIND_BYTES + kind.len() + choices.fields_size()).sum()
}

/// The memory of the defaults of one kind in addition to their content, in bytes.
const KIND_BYTES: usize = 128;

/// The greatest size of the defaults of all workers, in bytes.
const ALL_DEFAULTS_MAX: u64 = 32 * 1024 * 1024;
