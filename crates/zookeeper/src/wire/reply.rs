//! The replies and the watch events that a server sends in ZooKeeper's protocol.
//!
//! The names are ZooKeeper's: a *znode* is a key of its tree, an *xid* numbers the requests of one connection, a *zxid*
//! numbers the changes, and a `multi` is a transaction. The gateway encodes these messages, and our ZooKeeper client
//! decodes them.

use bytes::{Bytes, BytesMut};

use super::jute::{JuteReader, JuteWriter, Malformed};
use super::{AUTH_XID, Acl, Code, EVENT_XID, op};

/// The beginning of every frame of a server after the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The client's number for the request, or [`EVENT_XID`].
    pub xid: i32,
    /// The revision of the newest change that the client has been told of.
    pub zxid: i64,
    /// The error code. Only [`Code::OK`] is followed by a body.
    pub code: Code,
}

/// The body of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// No fields.
    Empty,
    /// The path of a new znode, and its `Stat` if the operation asks for it. Also the reply to `sync`.
    Path(String, Option<Stat>),
    /// The `Stat` of a znode.
    Stat(Stat),
    /// The data of a znode.
    Data(Option<Bytes>, Stat),
    /// Names of children or paths, and the `Stat` of the parent if the operation asks for it.
    Names(Vec<String>, Option<Stat>),
    /// The access list of a znode.
    Acl(Vec<Acl>, Stat),
    /// A count, or the zero that answers `addWatch`.
    Number(i32),
    /// The identities of a connection, each as its scheme and its user.
    Identities(Vec<(String, String)>),
    /// The next message of the server in a login by SASL.
    Token(Option<Bytes>),
    /// The results of the parts of a `multi`.
    Multi(Vec<MultiResult>),
}

/// The result of one part of a `multi`: its operation and its reply, or its error. The parts before a failed one have
/// [`Code::OK`] as their error.
pub type MultiResult = Result<(i32, Reply), Code>;

/// The history and the size of a znode. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The change that created it.
    pub czxid: i64,
    /// The change that last set its data.
    pub mzxid: i64,
    /// The time of its creation.
    pub ctime: i64,
    /// The time at which its data was last set.
    pub mtime: i64,
    /// The number of times that its data was set.
    pub version: i32,
    /// The number of children that were created, plus the number that were removed.
    pub cversion: i32,
    /// The number of times that its access list was set.
    pub aversion: i32,
    /// The session that owns it, or zero.
    pub ephemeral_owner: i64,
    /// The size of its data, in bytes.
    pub data_length: i32,
    /// The number of its children.
    pub num_children: i32,
    /// The change that last created or removed a child.
    pub pzxid: i64,
}

/// The message that a watch has fired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchNotification {
    /// The kind of change.
    pub kind: EventKind,
    /// The path of the znode that has changed.
    pub path: String,
}

/// The kind of change that an event reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// The znode was created.
    Created = 1,
    /// The znode was removed.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// A child was created or removed.
    ChildrenChanged = 4,
}

impl Header {
    /// Reads the beginning of a frame. Returns the rest, too.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let mut from = JuteReader(frame);
        Ok((Self { xid: from.int()?, zxid: from.long()?, code: Code(from.int()?) }, from.0))
    }
}

impl Reply {
    /// Appends the frame with a reply or an error.
    pub fn encode(result: Result<&Self, Code>, xid: i32, zxid: i64, out: &mut BytesMut) {
        JuteWriter::frame(out, |out| {
            out.int(xid).long(zxid).int(result.err().unwrap_or(Code::OK).0);
            match result {
                Ok(reply) => reply.write(out),
                // During a SASL login, the Java client reads a token before it looks at the code, so the error needs a
                // body. The reply to an `auth` request, which has `AUTH_XID`, needs none.
                Err(Code::AUTH_FAILED) if xid != AUTH_XID => Self::Token(None).write(out),
                Err(_) => {}
            }
        });
    }

    /// Reads the body of the reply to an operation.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(op: i32, body: &[u8]) -> Result<Self, Malformed> {
        let from = &mut JuteReader(body);
        if op != op::MULTI && op != op::MULTI_READ {
            return Self::read(op, from);
        }
        let mut parts = Vec::new();
        loop {
            // Each part has a header: its operation (-1 for an error), a flag that marks the end of the list, and an
            // error code.
            parts.push(match (from.int()?, from.flag()?, from.int()?) {
                (_, true, _) => return Ok(Self::Multi(parts)),
                (-1, ..) => Err(Code(from.int()?)),
                (op, ..) => Ok((op, Self::read(op, from)?)),
            });
        }
    }

    fn read(op: i32, from: &mut JuteReader<'_>) -> Result<Self, Malformed> {
        Ok(match op {
            op::CREATE | op::SYNC => Self::Path(from.text()?, None),
            op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => Self::Path(from.text()?, Some(Stat::read(from)?)),
            op::EXISTS | op::SET_DATA | op::SET_ACL => Self::Stat(Stat::read(from)?),
            op::GET_DATA => Self::Data(from.buffer()?, Stat::read(from)?),
            op::GET_CHILDREN | op::GET_EPHEMERALS => Self::Names(from.list(JuteReader::text)?, None),
            op::GET_CHILDREN2 => Self::Names(from.list(JuteReader::text)?, Some(Stat::read(from)?)),
            op::GET_ACL => Self::Acl(from.list(Acl::read)?, Stat::read(from)?),
            op::GET_ALL_CHILDREN_NUMBER | op::ADD_WATCH => Self::Number(from.int()?),
            op::SASL => Self::Token(from.buffer()?),
            op::WHO_AM_I => Self::Identities(from.list(|from| Ok((from.text()?, from.text()?)))?),
            _ => Self::Empty,
        })
    }

    fn write(&self, out: &mut JuteWriter<'_>) {
        match self {
            Self::Empty => out,
            Self::Path(path, stat) => stat.iter().fold(out.text(path), Stat::write),
            Self::Stat(stat) => Stat::write(out, stat),
            Self::Data(data, stat) => Stat::write(out.buffer(data.as_deref()), stat),
            Self::Names(names, stat) => stat.iter().fold(out.texts(names), Stat::write),
            Self::Acl(acl, stat) => Stat::write(out.list(acl, Acl::write), stat),
            Self::Number(number) => out.int(*number),
            Self::Token(token) => out.buffer(token.as_deref()),
            Self::Identities(all) => out.list(all, |out, (scheme, user)| out.text(scheme).text(user)),
            Self::Multi(parts) => {
                for part in parts {
                    match part {
                        Ok((op, reply)) => reply.write(out.int(*op).flag(false).int(0)),
                        Err(code) => _ = out.int(-1).flag(false).int(code.0).int(code.0),
                    }
                }
                // This header marks the end of the list.
                out.int(-1).flag(true).int(-1)
            }
        };
    }
}

impl Stat {
    /// Returns the number of children that were ever created, which the next sequential child gets.
    #[must_use]
    pub fn children_created(&self) -> u32 {
        // `cversion` is created + removed, and `num_children` is created - removed.
        self.cversion.wrapping_add(self.num_children).cast_unsigned() / 2
    }

    fn read(from: &mut JuteReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            czxid: from.long()?,
            mzxid: from.long()?,
            ctime: from.long()?,
            mtime: from.long()?,
            version: from.int()?,
            cversion: from.int()?,
            aversion: from.int()?,
            ephemeral_owner: from.long()?,
            data_length: from.int()?,
            num_children: from.int()?,
            pzxid: from.long()?,
        })
    }

    fn write<'w, 'a>(out: &'w mut JuteWriter<'a>, stat: &Self) -> &'w mut JuteWriter<'a> {
        out.long(stat.czxid).long(stat.mzxid).long(stat.ctime).long(stat.mtime);
        out.int(stat.version).int(stat.cversion).int(stat.aversion).long(stat.ephemeral_owner);
        out.int(stat.data_length).int(stat.num_children).long(stat.pzxid)
    }
}

impl WatchNotification {
    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        JuteWriter::frame(out, |out| {
            // An event has the header of a reply, with no zxid (-1) and no error (0).
            _ = out.int(EVENT_XID).long(-1).int(0).int(self.kind as i32).int(CONNECTED).text(&self.path)
        });
    }

    /// Reads the body of an event.
    ///
    /// # Errors
    ///
    /// [`Malformed`].
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        use EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
        let mut from = JuteReader(body);
        let (number, _state, path) = (from.int()?, from.int()?, from.text()?);
        let kind = [Created, Deleted, DataChanged, ChildrenChanged].into_iter().find(|kind| *kind as i32 == number);
        Ok(Self { kind: kind.ok_or(Malformed)?, path })
    }
}

/// The session state that every event carries: ZooKeeper's number for "connected".
const CONNECTED: i32 = 3;
