//! Random requests of ZooKeeper's clients, and the lock that they take.
//!
//! # Invariants
//!
//! * With clocks within their bound, at most one client holds the lock and believes in its session (K7).

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::client::{CallWork, Consistency};
use tenure_state::{Delete, Expect, Operation, Put, Query};
use tenure_zookeeper::acl::digest_of;
use tenure_zookeeper::wire::{Acl, Create, Request, op};

use super::client::USER;
use super::{PLAIN_CALL, PREFIX};
use crate::checks::check::Verdict;
use crate::options::SECOND;
use crate::world::World;

/// A container. Only recursive watches follow it and its children.
pub(super) const BOX: &str = "zk/box";
/// The container with the ephemeral children that wait for the lock.
pub(super) const LOCK: &str = "zk/lock";
/// A key that is mostly only for the user. It has no watches.
pub(super) const SECRET: &str = "zk/secret";
/// A key that plain writes change, too.
const SHARED: &str = "zk/shared";
/// The keys that have watches, each with the flags of its creation.
const WATCHED: [(&str, i32); 7] =
    [(SHARED, 0), ("zk/a", 0), ("zk/a/b", 0), ("zk/a/mine", 1), ("zk/idle", 5), ("zk/idle/x", 1), ("zk/mine", 1)];

impl World {
    /// Sends some requests without waiting for their replies, and sometimes leaves the connection after them.
    pub(super) fn have_zookeeper_idea(&mut self, client: usize) {
        if !self.record().newest.is_key(PREFIX) {
            return self.send_request(client, create(PREFIX, 0, None));
        }
        for _ in 0..self.dice.pick(&[0, 0, 1, 1, 2, 5]) {
            let request = match self.dice.between(0, 19) {
                0..6 => self.draw_write(),
                6..8 => Request::Multi((0..self.dice.between(2, 3)).map(|_| self.draw_write()).collect()),
                8..17 => self.draw_read(),
                17 => Request::AddWatch { path: format!("/{BOX}"), mode: 1 },
                18 => self.draw_access(),
                _ => Request::Sync { path: "/".into() },
            };
            self.send_request(client, request);
        }
        match self.dice.between(0, 99) {
            0..10 => self.use_lock(client),
            10..16 => self.call_plainly(),
            // The old connection stays open, so its writes race with the new one.
            16..21 => {
                let request = self.draw_write();
                self.send_request(client, request);
                self.dial_any(client);
            }
            21..23 => self.lose_link(client),
            23 => self.close_session(client),
            // The process of the client dies, and another one starts.
            24..26 => (self.zookeeper.all[client].session, self.zookeeper.all[client].link) = (None, None),
            26..29 => self.zookeeper.all[client].quiet_until = self.time + self.dice.between(2, 15) * SECOND,
            _ => {}
        }
    }

    /// Lists the children of the lock, and watches them.
    pub(super) fn look_at_lock(&mut self, client: usize) {
        self.send_request(client, Request::GetChildren { path: format!("/{LOCK}"), watch: true, with_stat: true });
    }

    /// Takes the lock if the client has its first child.
    pub(super) fn on_lock_listed(&mut self, client: usize, names: &[String]) -> Verdict {
        let clients = &mut self.zookeeper;
        let Some(first) = names.iter().min_by_key(|name| &name[name.len() - 10..]) else { return Ok(()) };
        let Some(session) = &mut clients.all[client].session else { return Ok(()) };
        if !first.starts_with(&format!("{}-", session.id)) || session.is_closing {
            return Ok(());
        }
        if session.released.contains(first) {
            // The first request was lost with its connection.
            self.send_request(client, Request::Delete { path: format!("/{LOCK}/{first}"), version: -1 });
            return Ok(());
        }
        clients.locked += u64::from(session.holds.replace(first.clone()).is_none());
        let holders = clients.all.iter().filter_map(|client| client.session.as_ref().filter(|it| it.holds.is_some()));
        let holders: Vec<_> = holders.map(|it| it.id).filter(|id| clients.believes(*id, self.time)).collect();
        if holders.len() > 1 && self.options.is_clock_bound_kept {
            return Err(format!("K7 {holders:?} hold the lock together"));
        }
        Ok(())
    }

    /// Releases the lock, or else gets in line for it unless the client is.
    fn use_lock(&mut self, client: usize) {
        let Some(session) = &self.zookeeper.all[client].session else { return };
        if session.holds.is_some() {
            return self.release_lock(client);
        }
        let own = format!("{}-", session.id);
        if !self.record().newest.children(LOCK).iter().any(|name| name.starts_with(&own)) {
            self.send_request(client, create(LOCK, 4, None));
            self.send_request(client, create(&format!("{LOCK}/{own}"), 3, None));
        }
        self.look_at_lock(client);
    }

    fn release_lock(&mut self, client: usize) {
        let Some(session) = &mut self.zookeeper.all[client].session else { return };
        if let Some(name) = session.holds.take() {
            let path = format!("/{LOCK}/{name}");
            session.released.insert(name);
            self.send_request(client, Request::Delete { path, version: -1 });
        }
    }

    fn close_session(&mut self, client: usize) {
        let Some(session) = &mut self.zookeeper.all[client].session else { return };
        (session.holds, session.is_closing) = (None, true);
        self.send_request(client, Request::CloseSession);
    }

    fn draw_write(&mut self) -> Request {
        let others = [(BOX, 4), ("zk/box/x", 0), ("zk/box/y", 5), (SECRET, 0)];
        let (key, flags) = if self.dice.happens(600) { self.dice.pick(&WATCHED) } else { self.dice.pick(&others) };
        let (path, data, version) = (format!("/{key}"), Some(self.draw_data()), self.dice.pick(&[-1, -1, -1, 0, 1]));
        match self.dice.between(0, 9) {
            0..4 => create(key, flags, data),
            4 => create("zk/box/n-", 6, data),
            5..7 => Request::SetData { path, data, version },
            _ => Request::Delete { path, version },
        }
    }

    fn draw_read(&mut self) -> Request {
        let is_watched = self.dice.happens(700);
        let key = if is_watched { self.dice.pick(&WATCHED).0 } else { self.dice.pick(&[PREFIX, BOX, SECRET]) };
        let (path, watch) = (format!("/{key}"), is_watched && self.dice.happens(600));
        match self.dice.between(0, 2) {
            0 => Request::Exists { path, watch },
            1 => Request::GetData { path, watch },
            _ => Request::GetChildren { path, watch, with_stat: true },
        }
    }

    fn draw_access(&mut self) -> Request {
        let private = vec![Acl { permissions: 31, scheme: "digest".into(), id: digest_of(USER.as_bytes()) }];
        let acl = if self.dice.happens(750) { private } else { Acl::open() };
        Request::SetAcl { path: format!("/{SECRET}"), acl, version: -1 }
    }

    fn draw_data(&mut self) -> Bytes {
        self.dice.any().to_string().into()
    }

    /// Reads or writes a key of the tree through the client of a host.
    fn call_plainly(&mut self) {
        let key = self.dice.pick(&[SECRET, SHARED]);
        let work = match self.dice.between(0, 3) {
            0 => CallWork::Read(Query::Get(SECRET.into()), Consistency::Linearizable),
            1 => CallWork::Write(Operation::Delete(Delete { key: key.into(), expect: Expect::Any })),
            _ => CallWork::Write(Operation::Put(Put::new(key, self.draw_data()))),
        };
        let at = self.dice.between(0, self.hosts.len() as u64 - 1) as usize;
        self.zookeeper.last_number += 1;
        self.call(at, PLAIN_CALL | self.zookeeper.last_number, work, Duration::from_secs(2));
    }
}

/// Returns the request to create an open znode. One with a time to live has a second and a half.
pub(super) fn create(key: &str, flags: i32, data: Option<Bytes>) -> Request {
    let (op, ttl_ms) = match flags {
        4 => (op::CREATE_CONTAINER, None),
        5 | 6 => (op::CREATE_TTL, Some(1_500)),
        _ => (op::CREATE2, None),
    };
    Request::Create(Create { op, path: format!("/{key}"), data, acl: Acl::open(), flags, ttl_ms })
}
