//! Znodes: the paths of the tree as ZooKeeper's clients see them, and the replies to their reads.
//!
//! ZooKeeper stores its data in a tree of *znodes*, each with a value, an access list and a `Stat` with its metadata.
//! The znode `/app/x` is the key `app/x`. The znodes `/zookeeper`, `/zookeeper/config` and `/zookeeper/quota` are not
//! keys. They exist only here, cannot be changed, and hide keys with the same names.
//!
//! These three are the *system* znodes, and all keys from `zookeeper` down are *reserved*. The `Tree` is a copy of the
//! cluster's keys at one revision, in which the root has the empty key. The gateway calls `Znodes::read` for each read
//! of a client.

use std::cell::Cell;
use std::sync::LazyLock;

use bytes::Bytes;
use tenure_protocol::SessionId;
use tenure_state::{AccessList, AccessRule, Caller, Life, Permissions, Principal, Tree, is_path};

use crate::acl;
use crate::wire::{Code, MultiResult, Reply, Request, Stat};

/// The znodes at one revision.
#[derive(Clone, Debug, Default)]
pub(crate) struct Znodes {
    pub(crate) tree: Tree,
    /// The data of `/zookeeper/config`.
    pub(crate) config: Bytes,
    /// The number of znodes that reads have visited since the last `take_visits`. It measures the cost of a read.
    visits: Cell<usize>,
}

/// The caller of a read, and the number of bytes that the reply may still have.
pub(crate) struct ReadContext<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) session: SessionId,
    pub(crate) room: usize,
}

impl Znodes {
    /// Answers a request that only reads znodes. A reply that is too large is [`Code::MARSHALLING`]. That is detected
    /// while the reply is built, so an oversized reply is never held in memory.
    pub(crate) fn read(&self, request: &Request, reading: &mut ReadContext<'_>) -> Result<Reply, Code> {
        reading.spend(REPLY_BYTES)?;
        match request {
            Request::Sync { path } => Ok(Reply::Path(path.clone(), None)),
            // ZooKeeper asks for this permission since 3.8.4. Without it, the client could set a watch, but would never
            // get its event.
            Request::Exists { path, .. } => {
                self.find_permitted(path, reading.caller, Permissions::READ).map(|(_, stat)| Reply::Stat(stat))
            }
            Request::GetData { path, .. } => {
                let (key, stat) = self.find_permitted(path, reading.caller, Permissions::READ)?;
                let data = self.data(key);
                reading.spend(data.as_ref().map_or(0, Bytes::len)).map(|()| Reply::Data(data, stat))
            }
            Request::GetChildren { path, with_stat, .. } => {
                let (key, stat) = self.find_permitted(path, reading.caller, Permissions::READ)?;
                Ok(Reply::Names(reading.collect(self.children(key).map(str::to_owned))?, with_stat.then_some(stat)))
            }
            Request::GetAcl { path } => {
                let (key, stat) = self.find_permitted(path, reading.caller, Permissions::READ | Permissions::ADMIN)?;
                Ok(Reply::Acl(acl::from_list(self.access(key), reading.caller), stat))
            }
            Request::GetEphemerals { prefix } => {
                let paths = self.tree.owned_by(reading.session).map(path_of);
                Ok(Reply::Names(reading.collect(paths.filter(|path| path.starts_with(prefix.trim())))?, None))
            }
            Request::GetAllChildrenNumber { path } => self
                .find_permitted(path, reading.caller, Permissions::READ)
                .map(|(key, _)| Reply::Number(self.count_below(key))),
            Request::MultiRead(parts) => {
                // The error of one part becomes that part's result. Only a reply that is too large fails the whole
                // request.
                let read = |part: &Request| match self.read(part, reading) {
                    Err(Code::MARSHALLING) => Err(Code::MARSHALLING),
                    result => Ok(result.map(|reply| (part.op(), reply))),
                };
                parts.iter().map(read).collect::<Result<Vec<MultiResult>, _>>().map(Reply::Multi)
            }
            _ => Err(Code::UNIMPLEMENTED),
        }
    }

    /// Returns the znodes of another copy of the tree.
    pub(crate) fn with(&self, tree: Tree) -> Self {
        Self { tree, config: self.config.clone(), visits: Cell::default() }
    }

    /// Returns the error with which a read of this path fails, if it does.
    pub(crate) fn check(&self, path: &str, caller: &Caller) -> Result<(), Code> {
        self.find_permitted(path, caller, Permissions::READ).map(drop)
    }

    /// Returns the number of znodes that reads have visited since the last call.
    pub(crate) fn take_visits(&self) -> usize {
        self.visits.take()
    }

    /// Returns the `Stat` of a key, if its znode exists.
    pub(crate) fn stat(&self, key: &str) -> Option<Stat> {
        let system_stat =
            |children: i32, len: usize| Stat { num_children: children, data_length: len as i32, ..Stat::default() };
        match key {
            SYSTEM => Some(system_stat(2, 0)),
            CONFIG => Some(system_stat(0, self.config.len())),
            QUOTA => Some(system_stat(0, 0)),
            _ if is_reserved(key) => None,
            _ => {
                let stat = self.tree.stat(key)?;
                // If the tree does not record the changes of a znode's children, they are counted for each read.
                if stat.children > 0 && !self.tree.counts_children(key) {
                    self.visits.update(|visits| visits + stat.children as usize);
                }
                Some(self.stat_of(&stat, key.is_empty()))
            }
        }
    }

    /// Converts the metadata that the tree records for a key into ZooKeeper's `Stat`.
    pub(crate) fn stat_of(&self, stat: &tenure_state::Stat, is_root: bool) -> Stat {
        // The root also has the child `zookeeper`, unless the tree counts a key of that name already.
        let has_extra_child = is_root && self.tree.stat(SYSTEM).is_none();
        Stat {
            czxid: stat.created.0.cast_signed(),
            mzxid: stat.modified.0.cast_signed(),
            ctime: stat.created_at.0.cast_signed(),
            mtime: stat.modified_at.0.cast_signed(),
            version: stat.version.cast_signed(),
            // Creations plus removals of children. The removals are the creations minus the present children.
            cversion: stat.children_created.wrapping_mul(2).wrapping_sub(stat.children.into()) as i32,
            aversion: stat.access_version.cast_signed(),
            ephemeral_owner: if let Life::Session(owner) = stat.life { owner.0.cast_signed() } else { 0 },
            data_length: stat.len.cast_signed(),
            num_children: stat.children.cast_signed().saturating_add(has_extra_child.into()),
            pzxid: stat.children_modified.0.cast_signed(),
        }
    }

    /// Returns the access list of a key.
    pub(crate) fn access(&self, key: &str) -> &AccessList {
        static READ_ONLY: LazyLock<AccessList> = LazyLock::new(|| {
            AccessList(vec![AccessRule { principal: Principal::Anyone, permissions: Permissions::READ }])
        });
        if is_reserved(key) { &READ_ONLY } else { self.tree.access(key) }
    }

    fn find<'a>(&self, path: &'a str) -> Result<(&'a str, Stat), Code> {
        key_of(path).and_then(|key| Some((key, self.stat(key)?))).ok_or(Code::NO_NODE)
    }

    /// Finds a znode at which the caller has at least one of these permissions.
    fn find_permitted<'a>(&self, path: &'a str, caller: &Caller, any_of: Permissions) -> Result<(&'a str, Stat), Code> {
        let (key, stat) = self.find(path)?;
        if self.access(key).allows(caller, any_of) { Ok((key, stat)) } else { Err(Code::NO_AUTH) }
    }

    fn data(&self, key: &str) -> Option<Bytes> {
        match key {
            CONFIG => Some(self.config.clone()),
            SYSTEM | QUOTA => Some(Bytes::new()),
            _ => self.tree.value(key),
        }
    }

    fn children<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let system_children: &[&str] = match key {
            "" => &[SYSTEM],
            SYSTEM => &["config", "quota"],
            _ => &[],
        };
        let stored = (!is_reserved(key)).then(|| self.tree.children(key)).into_iter().flatten();
        system_children
            .iter()
            .copied()
            .chain(stored.filter(|name| !system_children.contains(name)))
            .inspect(|_| self.visits.update(|visits| visits + 1))
    }

    /// Counts the znodes below a key. It holds one iterator for each level, however many children there are.
    fn count_below(&self, key: &str) -> i32 {
        let (mut count, mut levels) = (0i32, vec![(key.to_owned(), self.children(key))]);
        while let Some((parent, children)) = levels.last_mut() {
            let Some(name) = children.next() else {
                levels.pop();
                continue;
            };
            let child = if parent.is_empty() { name.to_owned() } else { format!("{parent}/{name}") };
            let below = self.children(&child);
            levels.push((child, below));
            count = count.saturating_add(1);
        }
        count
    }
}

impl ReadContext<'_> {
    /// Counts bytes of the reply, and fails if the reply becomes too large.
    fn spend(&mut self, bytes: usize) -> Result<(), Code> {
        self.room.checked_sub(bytes).map(|left| self.room = left).ok_or(Code::MARSHALLING)
    }

    /// Collects strings for the reply, and counts each with its length prefix of four bytes.
    fn collect(&mut self, texts: impl Iterator<Item = String>) -> Result<Vec<String>, Code> {
        texts.map(|text| self.spend(4 + text.len()).map(|()| text)).collect()
    }
}

/// Returns the key of a valid path. ZooKeeper also reads the empty path as the root.
pub(crate) fn key_of(path: &str) -> Option<&str> {
    path.strip_prefix('/').or(path.is_empty().then_some("")).filter(|key| is_path(key))
}

/// Returns the path of a key.
pub(crate) fn path_of(key: &str) -> String {
    format!("/{key}")
}

/// Returns true for `zookeeper` and the keys below it.
pub(crate) fn is_reserved(key: &str) -> bool {
    key.strip_prefix(SYSTEM).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns true for the three znodes that always exist beside the root.
pub(crate) fn is_system(key: &str) -> bool {
    [SYSTEM, CONFIG, QUOTA].contains(&key)
}

const SYSTEM: &str = "zookeeper";
const QUOTA: &str = "zookeeper/quota";

/// The key of the znode that lists the servers.
pub(crate) const CONFIG: &str = "zookeeper/config";

/// The size of a reply's header, a `Stat` and one length, in bytes.
const REPLY_BYTES: usize = 16 + 68 + 4;
