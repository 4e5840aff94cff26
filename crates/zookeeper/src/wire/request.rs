//! The requests that a client sends in ZooKeeper's protocol, and their encoding.
//!
//! The gateway decodes these requests, and Tenure's own ZooKeeper client encodes them. *Jute* is ZooKeeper's
//! serialisation format, and a *znode* is a node of its tree.
//!
//! A *frame* is one request: the client's number for it (the `xid`), the number of the operation, and its fields. A
//! `Stat` is the metadata of a znode, such as its version. `read` and `write` mirror each other, and the order of their
//! calls is the order of the fields on the wire.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use tenure_state::bounds::{MAX_ACCESS_RULES, MAX_TREE_STEPS};

use super::jute::{JuteReader, JuteWriter, Malformed};

/// The numbers of the operations.
#[allow(missing_docs, reason = "the names are those of ZooKeeper")]
pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
    pub const CLOSE_SESSION: i32 = -11;
}

/// A request. A `version` of -1 matches every version. With `watch`, the read also sets a watch that fires once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are those of ZooKeeper, and are explained above")]
pub enum Request {
    /// Creates a znode.
    Create(Create),
    /// Removes a znode.
    Delete { path: String, version: i32 },
    /// Sets the data of a znode.
    SetData { path: String, data: Option<Bytes>, version: i32 },
    /// Sets the access list of a znode.
    SetAcl { path: String, acl: Vec<Acl>, version: i32 },
    /// Requires that a znode has a version.
    Check { path: String, version: i32 },
    /// Executes several writes, all or none.
    Multi(Vec<Request>),
    /// Reads the `Stat` of a znode.
    Exists { path: String, watch: bool },
    /// Reads the data of a znode.
    GetData { path: String, watch: bool },
    /// Lists the children of a znode.
    GetChildren { path: String, watch: bool, with_stat: bool },
    /// Reads the access list of a znode.
    GetAcl { path: String },
    /// Lists the session's ephemeral znodes whose paths begin with a prefix.
    GetEphemerals { prefix: String },
    /// Counts all znodes below one.
    GetAllChildrenNumber { path: String },
    /// Executes several reads at one revision.
    MultiRead(Vec<Request>),
    /// Waits until the server has every write that was acknowledged before.
    Sync { path: String },
    /// Sets the watches of an earlier connection again.
    SetWatches(Watches),
    /// Sets a watch that stays. The mode is 0 for one znode and 1 for a subtree.
    AddWatch { path: String, mode: i32 },
    /// Removes watches, or only asks if they exist. The kind is 1 for children, 2 for data and 3 for any.
    RemoveWatches { path: String, kind: i32, only_checks: bool },
    /// Adds an identity to the connection.
    Auth { scheme: String, secret: Bytes },
    /// Takes the next step of a login by SASL.
    Sasl { token: Bytes },
    /// Lists the identities of the connection.
    WhoAmI,
    /// Shows that the client is alive.
    Ping,
    /// Ends the session.
    CloseSession,
    /// Any other operation, by its number. Its fields are not read.
    Other(i32),
}

/// The request to create a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    /// One of the four operations that create. Only the reply to [`op::CREATE`] has no `Stat`.
    pub op: i32,
    /// The path, or its beginning if the znode is sequential.
    pub path: String,
    /// The data.
    pub data: Option<Bytes>,
    /// The access list.
    pub acl: Vec<Acl>,
    /// The kind: 0 persistent, 1 ephemeral, 2 and 3 the same but sequential, 4 container, 5 with a time to live, 6 the
    /// same but sequential.
    pub flags: i32,
    /// The time to live in milliseconds. Only [`op::CREATE_TTL`] has one.
    pub ttl_ms: Option<i64>,
}

/// One rule of an access list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The bits of the permissions.
    pub permissions: i32,
    /// The kind of identity, for example `world` or `digest`.
    pub scheme: String,
    /// The identity.
    pub id: String,
}

/// The watches of a client, by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watches {
    /// The newest zxid (revision) that the client has seen. Later changes fire immediately.
    pub zxid: i64,
    /// Watches of the data of znodes that existed.
    pub data: Vec<String>,
    /// Watches of znodes that did not exist.
    pub absent: Vec<String>,
    /// Watches of children.
    pub children: Vec<String>,
    /// Watches of one znode that stay.
    pub persistent: Vec<String>,
    /// Watches of a subtree that stay.
    pub recursive: Vec<String>,
}

impl Request {
    /// Returns the client's number for a request and the number of its operation, without reading the rest.
    ///
    /// # Errors
    ///
    /// [`Malformed`] if the frame is too short for them.
    pub fn header(frame: &[u8]) -> Result<(i32, i32), Malformed> {
        let mut fields = JuteReader(frame);
        Ok((fields.int()?, fields.int()?))
    }

    /// Reads a frame.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut fields = JuteReader(frame);
        let (_xid, op) = (fields.int()?, fields.int()?);
        Self::read(op, &mut fields)
    }

    /// Appends the frame. `xid` is the client's number for the request.
    pub fn encode(&self, xid: i32, out: &mut BytesMut) {
        JuteWriter::frame(out, |out| self.write(out.int(xid).int(self.op())));
    }

    /// Returns the number of the operation.
    #[must_use]
    pub fn op(&self) -> i32 {
        match self {
            Self::Create(create) => create.op,
            Self::Delete { .. } => op::DELETE,
            Self::SetData { .. } => op::SET_DATA,
            Self::SetAcl { .. } => op::SET_ACL,
            Self::Check { .. } => op::CHECK,
            Self::Multi(_) => op::MULTI,
            Self::Exists { .. } => op::EXISTS,
            Self::GetData { .. } => op::GET_DATA,
            Self::GetChildren { with_stat: false, .. } => op::GET_CHILDREN,
            Self::GetChildren { with_stat: true, .. } => op::GET_CHILDREN2,
            Self::GetAcl { .. } => op::GET_ACL,
            Self::GetEphemerals { .. } => op::GET_EPHEMERALS,
            Self::GetAllChildrenNumber { .. } => op::GET_ALL_CHILDREN_NUMBER,
            Self::MultiRead(_) => op::MULTI_READ,
            Self::Sync { .. } => op::SYNC,
            Self::SetWatches(watches) if watches.persistent.is_empty() && watches.recursive.is_empty() => {
                op::SET_WATCHES
            }
            Self::SetWatches(_) => op::SET_WATCHES2,
            Self::AddWatch { .. } => op::ADD_WATCH,
            Self::RemoveWatches { only_checks: true, .. } => op::CHECK_WATCHES,
            Self::RemoveWatches { only_checks: false, .. } => op::REMOVE_WATCHES,
            Self::Auth { .. } => op::AUTH,
            Self::Sasl { .. } => op::SASL,
            Self::WhoAmI => op::WHO_AM_I,
            Self::Ping => op::PING,
            Self::CloseSession => op::CLOSE_SESSION,
            Self::Other(op) => *op,
        }
    }

    /// Returns true if this operation goes through the log as a transaction.
    #[must_use]
    pub fn is_write(op: i32) -> bool {
        IN_MULTI.contains(&op) || op == op::MULTI || op == op::SET_ACL
    }

    fn read(op: i32, from: &mut JuteReader<'_>) -> Result<Self, Malformed> {
        Ok(match op {
            op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => Self::Create(Create {
                op,
                path: from.text()?,
                data: from.buffer()?,
                acl: Acl::read_list(from)?,
                flags: from.int()?,
                ttl_ms: (op == op::CREATE_TTL).then(|| from.long()).transpose()?,
            }),
            op::DELETE => Self::Delete { path: from.text()?, version: from.int()? },
            op::SET_DATA => Self::SetData { path: from.text()?, data: from.buffer()?, version: from.int()? },
            op::SET_ACL => Self::SetAcl { path: from.text()?, acl: Acl::read_list(from)?, version: from.int()? },
            op::CHECK => Self::Check { path: from.text()?, version: from.int()? },
            op::MULTI => Self::Multi(Self::read_parts(from, &IN_MULTI, MAX_TREE_STEPS)?),
            op::EXISTS => Self::Exists { path: from.text()?, watch: from.flag()? },
            op::GET_DATA => Self::GetData { path: from.text()?, watch: from.flag()? },
            op::GET_CHILDREN | op::GET_CHILDREN2 => {
                Self::GetChildren { path: from.text()?, watch: from.flag()?, with_stat: op == op::GET_CHILDREN2 }
            }
            op::GET_ACL => Self::GetAcl { path: from.text()? },
            op::GET_EPHEMERALS => Self::GetEphemerals { prefix: from.text()? },
            op::GET_ALL_CHILDREN_NUMBER => Self::GetAllChildrenNumber { path: from.text()? },
            op::MULTI_READ => Self::MultiRead(Self::read_parts(from, &[op::GET_DATA, op::GET_CHILDREN], usize::MAX)?),
            op::SYNC => Self::Sync { path: from.text()? },
            op::SET_WATCHES | op::SET_WATCHES2 => Self::SetWatches(Watches::read(op, from)?),
            op::ADD_WATCH => Self::AddWatch { path: from.text()?, mode: from.int()? },
            op::CHECK_WATCHES | op::REMOVE_WATCHES => {
                Self::RemoveWatches { path: from.text()?, kind: from.int()?, only_checks: op == op::CHECK_WATCHES }
            }
            op::AUTH => {
                let _unused_type = from.int()?;
                Self::Auth { scheme: from.text()?, secret: from.buffer()?.unwrap_or_default() }
            }
            op::SASL => Self::Sasl { token: from.buffer()?.unwrap_or_default() },
            op::WHO_AM_I => Self::WhoAmI,
            op::PING => Self::Ping,
            op::CLOSE_SESSION => Self::CloseSession,
            other => Self::Other(other),
        })
    }

    /// Reads up to `most` parts of a `multi`. None of the allowed operations has parts itself, so the depth is bounded.
    fn read_parts(from: &mut JuteReader<'_>, allowed: &[i32], most: usize) -> Result<Vec<Self>, Malformed> {
        let mut parts = Vec::new();
        loop {
            // Each part has a header: its operation, a flag that marks the end of the list, and an unused error code.
            match (from.int()?, from.flag()?, from.int()?) {
                (_, true, _) => return Ok(parts),
                (op, false, _) if allowed.contains(&op) && parts.len() < most => parts.push(Self::read(op, from)?),
                _ => return Err(Malformed),
            }
        }
    }

    fn write(&self, out: &mut JuteWriter<'_>) {
        match self {
            Self::Create(Create { path, data, acl, flags, ttl_ms, .. }) => {
                out.text(path).buffer(data.as_deref()).list(acl, Acl::write).int(*flags);
                // The time to live is written only if there is one.
                ttl_ms.iter().fold(out, |out, ttl_ms| out.long(*ttl_ms))
            }
            Self::Delete { path, version: number }
            | Self::Check { path, version: number }
            | Self::AddWatch { path, mode: number }
            | Self::RemoveWatches { path, kind: number, .. } => out.text(path).int(*number),
            Self::SetData { path, data, version } => out.text(path).buffer(data.as_deref()).int(*version),
            Self::SetAcl { path, acl, version } => out.text(path).list(acl, Acl::write).int(*version),
            Self::Multi(parts) | Self::MultiRead(parts) => {
                // Each part has the header that `read_parts` describes, and a last header marks the end.
                parts.iter().for_each(|part| part.write(out.int(part.op()).flag(false).int(-1)));
                out.int(-1).flag(true).int(-1)
            }
            Self::Exists { path, watch } | Self::GetData { path, watch } | Self::GetChildren { path, watch, .. } => {
                out.text(path).flag(*watch)
            }
            Self::GetAcl { path }
            | Self::GetEphemerals { prefix: path }
            | Self::GetAllChildrenNumber { path }
            | Self::Sync { path } => out.text(path),
            Self::SetWatches(watches) => {
                out.long(watches.zxid).texts(&watches.data).texts(&watches.absent).texts(&watches.children);
                if self.op() == op::SET_WATCHES {
                    out
                } else {
                    out.texts(&watches.persistent).texts(&watches.recursive)
                }
            }
            Self::Auth { scheme, secret } => out.int(0).text(scheme).buffer(Some(secret)),
            Self::Sasl { token } => out.buffer(Some(token)),
            Self::WhoAmI | Self::Ping | Self::CloseSession | Self::Other(_) => out,
        };
    }
}

impl Acl {
    /// Returns the list that allows everything to anyone.
    #[must_use]
    pub fn open() -> Vec<Self> {
        // All five bits: read, write, create, delete and admin.
        vec![Self { permissions: 31, scheme: "world".into(), id: "anyone".into() }]
    }

    pub(super) fn read(from: &mut JuteReader<'_>) -> Result<Self, Malformed> {
        Ok(Self { permissions: from.int()?, scheme: from.text()?, id: from.text()? })
    }

    /// Reads an access list. If it is too long, this keeps at most one distinct rule more than the limit. That bounds
    /// the memory, and the replicated state still refuses the list.
    fn read_list(from: &mut JuteReader<'_>) -> Result<Vec<Self>, Malformed> {
        let count = usize::try_from(from.int()?).unwrap_or_default();
        if count <= MAX_ACCESS_RULES {
            return (0..count).map(|_| Self::read(from)).collect();
        }
        // A repeated rule counts once.
        let mut rules = BTreeSet::new();
        for _ in 0..count {
            let rule = Self::read(from)?;
            if rules.len() <= MAX_ACCESS_RULES {
                rules.insert(rule);
            }
        }
        Ok(rules.into_iter().collect())
    }

    pub(super) fn write<'w, 'a>(out: &'w mut JuteWriter<'a>, rule: &Self) -> &'w mut JuteWriter<'a> {
        out.int(rule.permissions).text(&rule.scheme).text(&rule.id)
    }
}

impl Watches {
    fn read(op: i32, from: &mut JuteReader<'_>) -> Result<Self, Malformed> {
        let zxid = from.long()?;
        let mut paths = || from.list(JuteReader::text);
        let (data, absent, children) = (paths()?, paths()?, paths()?);
        let (persistent, recursive) = if op == op::SET_WATCHES2 { (paths()?, paths()?) } else { Default::default() };
        Ok(Self { zxid, data, absent, children, persistent, recursive })
    }
}

/// The operations that can be a part of a `multi`.
const IN_MULTI: [i32; 7] =
    [op::CREATE, op::CREATE2, op::CREATE_CONTAINER, op::CREATE_TTL, op::DELETE, op::SET_DATA, op::CHECK];
