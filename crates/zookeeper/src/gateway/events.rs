//! Events: the gateway sets the watches of its clients, and fires them when the replica reports changes of the tree.
//!
//! A ZooKeeper client sets a *watch* on a znode, usually together with a read, and gets an *event* when that znode
//! changes. The gateway answers reads from its own copy of the *tree*, the cluster's keys seen as znodes. The replica
//! sends it each newer copy as `TreeNews`, together with the changes that lead to that copy. *Ensemble* is ZooKeeper's
//! word for the cluster, and a *zxid* is a revision.
//!
//! The methods `on_news` and `on_ensemble` receive the changes, and send their events through `fire`. Watches are set
//! by `watch_after`, `add_watch` and `restore_watches`. To *hang up* is to close a client's connection. A *reserved*
//! key belongs to `/zookeeper`, which the gateway provides itself.
//!
//! An event is first buffered in its connection. Adding the connection to `touched` makes the next `flush` send it.

use std::fmt::Write as _;

use tenure_protocol::replica::TreeNews;
use tenure_state::{AccessList, PathEvent, Permissions, Tree, TreeChange, parent_of};

use super::batch::watched_path;
use super::connection::{ClusterCall, ClusterCallOutcome, ConnectionPhase, GatewayConnection};
use super::{ConnectionId, EnsembleView, Gateway, Service};
use crate::watches::WatchKinds;
use crate::wire::{Code, EventKind, Reply, Request, WatchNotification, Watches};
use crate::znodes::{CONFIG, is_reserved, key_of, path_of};

impl Gateway {
    /// Takes over a newer copy of the tree, and sends the events for its changes before any reply can show them.
    pub(super) fn on_news(&mut self, news: TreeNews) {
        // The copy is guaranteed to be current until this time. News without a tree only updates that guarantee.
        self.current_until = news.current_until;
        let Some(tree) = news.tree else { return };
        self.znodes.tree = tree;
        if news.has_gap {
            // Some changes were missed, so their events cannot be sent. The clients connect again, and `setWatches`
            // tells them what they have missed.
            self.hang_up_if(|connection| connection.session.is_some());
        }
        for change in news.changes {
            match change {
                TreeChange::Path { key, .. } if is_reserved(&key) => {}
                TreeChange::Path { key, event, access } => self.on_path_changed(&key, event, &access),
                TreeChange::ReadPoint { connection, tree } => self.on_read_point(connection, *tree),
                TreeChange::Disconnected(session) => {
                    // The session has ended, or was resumed over another connection. A client that has asked to end it
                    // must still get its reply.
                    let Some(&id) = self.sessions.get(&session) else { continue };
                    if !self.connections.get(&id).is_some_and(is_closing) {
                        self.hang_up(id, None);
                    }
                }
            }
        }
        // Continue the connections whose requests have waited for a newer copy.
        self.wake_waiting();
    }

    /// Records this node's role and its view of the cluster. If the level of service changes, it closes the connections
    /// that were opened for another level.
    pub(super) fn on_ensemble(&mut self, ensemble: EnsembleView) {
        let service = ensemble.service;
        if service != self.ensemble.service {
            // Returns the level for which a connection was opened. A session without `current`, its connection in the
            // replicated state, is read-only. A connection that is still in its handshake fits any level.
            let service_of = |connection: &GatewayConnection| match &connection.session {
                Some(session) if session.current.is_none() => Service::ReadOnly,
                _ if matches!(connection.phase, ConnectionPhase::Greeting) => service,
                _ => Service::Full,
            };
            self.hang_up_if(|connection| service_of(connection) != service);
        }
        if (service, ensemble.mode) != (self.ensemble.service, self.ensemble.mode) {
            self.serves_since = self.now;
        }
        let config = config_of(&ensemble);
        self.ensemble = ensemble;
        if config != self.znodes.config {
            self.znodes.config = config.into();
            self.fire(CONFIG, EventKind::DataChanged, &AccessList::OPEN);
        }
    }

    /// Sets the watch that a read has asked for. Only `exists` sets it for a znode that is missing.
    pub(super) fn watch_after(&mut self, id: ConnectionId, read: &Request, result: Result<&Reply, Code>) {
        let (path, kinds) = match (read, result) {
            (Request::Exists { path, watch: true }, Ok(_) | Err(Code::NO_NODE))
            | (Request::GetData { path, watch: true }, Ok(_)) => (path, WatchKinds::DATA),
            (Request::GetChildren { path, watch: true, .. }, Ok(_)) => (path, WatchKinds::CHILDREN),
            (Request::MultiRead(reads), Ok(Reply::Multi(parts))) => {
                for (read, part) in reads.iter().zip(parts) {
                    self.watch_after(id, read, part.as_ref().map(|(_, reply)| reply).map_err(|code| *code));
                }
                return;
            }
            _ => return,
        };
        if let Some(key) = key_of(path) {
            self.watches.add(id, key, kinds);
        }
    }

    /// Handles `addWatch`, which sets a watch that stays after it has fired. `mode` is ZooKeeper's number for its type.
    pub(super) fn add_watch(&mut self, id: ConnectionId, path: &str, mode: i32) -> Result<Reply, Code> {
        let kinds = match mode {
            0 => WatchKinds::PERSISTENT,
            1 => WatchKinds::RECURSIVE,
            _ => return Err(Code::BAD_ARGUMENTS),
        };
        self.watches.add(id, key_of(path).ok_or(Code::BAD_ARGUMENTS)?, kinds);
        Ok(Reply::Number(0))
    }

    /// Removes the watches of one kind from a path. With `only_checks`, it only checks that such a watch exists.
    pub(super) fn remove_watches(
        &mut self,
        id: ConnectionId,
        path: &str,
        kind: i32,
        only_checks: bool,
    ) -> Result<Reply, Code> {
        let kinds = WatchKinds::numbered(kind).ok_or(Code::BAD_ARGUMENTS)?;
        let key = key_of(path).filter(|key| self.watches.has(id, key, kinds)).ok_or(Code::NO_WATCHER)?;
        if !only_checks {
            self.watches.remove(id, key, kinds);
        }
        Ok(Reply::Empty)
    }

    /// Sets the watches of a client's earlier connection again. `zxid` is the last revision that the client has seen. A
    /// watch whose znode has changed since then fires immediately. Persistent watches get no events for the time in
    /// between, as in ZooKeeper.
    pub(super) fn restore_watches(
        &mut self,
        (id, connection): (ConnectionId, &mut GatewayConnection),
        watches: &Watches,
    ) -> Result<Reply, Code> {
        let Watches { zxid, data, absent, children, persistent, recursive } = watches;
        let Self { znodes, watches: table, .. } = self;
        // `missed` returns the event that the client has missed for a key, if any. That event is sent in place of
        // setting the watch.
        let mut restore = |paths: &[String], kinds: WatchKinds, missed: &dyn Fn(&str) -> Option<EventKind>| {
            for key in paths.iter().filter_map(|path| key_of(path)) {
                match missed(key) {
                    Some(kind) => _ = connection.notify(&WatchNotification { kind, path: path_of(key) }),
                    None => table.add(id, key, kinds),
                }
            }
        };
        // `mzxid` is the revision of the last change of a znode's data, and `pzxid` the same for its list of children.
        restore(data, WatchKinds::DATA, &|key| match znodes.stat(key) {
            None => Some(EventKind::Deleted),
            Some(stat) => (stat.mzxid > *zxid).then_some(EventKind::DataChanged),
        });
        restore(absent, WatchKinds::DATA, &|key| znodes.stat(key).map(|_| EventKind::Created));
        // Some znodes, such as those that exist only as the prefix of other keys, do not record when they lost a child.
        let may_have_lost_child = |key: &str| !is_reserved(key) && !znodes.tree.counts_children(key);
        restore(children, WatchKinds::CHILDREN, &|key| match znodes.stat(key) {
            None => Some(EventKind::Deleted),
            Some(stat) => (stat.pzxid > *zxid || may_have_lost_child(key)).then_some(EventKind::ChildrenChanged),
        });
        restore(persistent, WatchKinds::PERSISTENT, &|_| None);
        restore(recursive, WatchKinds::RECURSIVE, &|_| None);
        Ok(Reply::Empty)
    }

    /// Handles a *read point*: a position between two writes of a connection at which the client has sent reads (see
    /// `batch`). Gives the connection the tree for these reads, and sets their watches before any later change.
    fn on_read_point(&mut self, current: tenure_state::Connection, tree: Tree) {
        let Some(&id) = self.sessions.get(&current.session) else { return };
        let Some(connection) = self.connections.get_mut(&id) else { return };
        // Ignore a read point of an earlier connection of the same session.
        if connection.session.as_ref().is_none_or(|session| session.current != Some(current)) {
            return;
        }

        // These are the znodes as they were at the read point.
        let znodes = self.znodes.with(tree);
        // `reach` records the tree for the reads at this point, and returns the ones that set a watch.
        let watching_reads = connection.batch.reach(znodes.clone());
        // Only the success or the error of a read decides if its watch is set, so an empty reply is enough.
        let access = |read: &Request| znodes.check(watched_path(read).unwrap_or_default(), &connection.caller);
        let results: Vec<_> = watching_reads.iter().map(access).collect();
        for (read, result) in watching_reads.iter().zip(results) {
            self.watch_after(id, read, result.map(|()| &Reply::Empty));
        }
        self.touched.insert(id);
    }

    /// Sends the event for a changed znode. A creation or a deletion also changes the children of its parent.
    fn on_path_changed(&mut self, key: &str, event: PathEvent, access: &AccessList) {
        let kind = match event {
            PathEvent::Created => EventKind::Created,
            PathEvent::Changed => return self.fire(key, EventKind::DataChanged, access),
            PathEvent::Deleted => EventKind::Deleted,
        };
        self.fire(key, kind, access);
        let parent = parent_of(key);
        self.fire(parent, EventKind::ChildrenChanged, &self.znodes.access(parent).clone());
    }

    /// Sends an event to the connections that watch a key. A client gets none for a znode that it may not read, as in
    /// ZooKeeper since CVE-2024-23944.
    fn fire(&mut self, key: &str, kind: EventKind, access: &AccessList) {
        let fired = self.watches.fire(key, kind);
        if fired.is_empty() {
            return;
        }
        let event = WatchNotification { kind, path: path_of(key) };
        for id in fired {
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            self.touched.insert(id);
            // `notify` buffers the event, and returns the size of the buffered events.
            if access.allows(&connection.caller, Permissions::READ) && connection.notify(&event) > EVENTS_MAX {
                self.flush();
            }
        }
    }
}

/// Returns true if the client has asked to end its session, and waits for the reply.
fn is_closing(connection: &GatewayConnection) -> bool {
    matches!(
        connection.phase,
        ConnectionPhase::Calling(ClusterCall::Close(_)) | ConnectionPhase::Settling(_, ClusterCallOutcome::Closed(_))
    )
}

/// Returns the data of `/zookeeper/config`. It has no addresses for clients, like the static configuration of
/// ZooKeeper. Curator would replace its own list by them, and they may be wrong behind a proxy. There is no second port
/// for elections, and Curator refuses a line that names one port twice.
fn config_of(ensemble: &EnsembleView) -> String {
    let mut config = String::new();
    for (number, address) in (1..).zip(&ensemble.voters) {
        let _ = writeln!(config, "server.{number}={address}:0:participant");
    }
    config + "version=0"
}

/// The size of a connection's buffered events above which the gateway flushes immediately, in bytes. The flush updates
/// the memory total and enforces its limit, which must also hold within a step that brings many changes for many
/// connections.
const EVENTS_MAX: usize = 16 * 1024;
