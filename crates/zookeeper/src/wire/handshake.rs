//! The handshake of ZooKeeper's protocol: the first frame in each direction, which opens or resumes a session.

use bytes::BytesMut;

use super::jute::{JuteReader, JuteWriter, Malformed};

/// The password of a session.
pub type Password = [u8; 16];

/// The request to open or resume a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The newest zxid (ZooKeeper's name for a revision) that the client has seen.
    pub last_zxid: i64,
    /// The session timeout that the client wants, in milliseconds.
    pub timeout_ms: i32,
    /// The session to resume, or zero for a new one.
    pub session: i64,
    /// The password of that session. One of another length is read as zeros.
    pub password: Password,
    /// True if the client accepts a server that may have old data. Old clients leave the field out.
    pub read_only: Option<bool>,
}

/// The response to a [`ConnectRequest`]. A timeout of zero says that the session has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Welcome {
    /// The session timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The session.
    pub session: i64,
    /// The password with which the session is resumed.
    pub password: Password,
    /// True if the server refuses writes. The field is left out if the client has left it out.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        JuteWriter::frame(out, |out| {
            out.int(0).long(self.last_zxid).int(self.timeout_ms);
            write_session(out, self.session, &self.password, self.read_only);
        });
    }

    /// Reads a frame.
    ///
    /// # Errors
    ///
    /// [`Malformed`], also for another version of the protocol than zero.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut fields = versioned(frame)?;
        let (last_zxid, timeout_ms, session) = (fields.long()?, fields.int()?, fields.long()?);
        Ok(Self { last_zxid, timeout_ms, session, password: password(&mut fields)?, read_only: fields.flag().ok() })
    }
}

impl Welcome {
    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        JuteWriter::frame(out, |out| {
            write_session(out.int(0).int(self.timeout_ms), self.session, &self.password, self.read_only)
        });
    }

    /// Reads a frame.
    ///
    /// # Errors
    ///
    /// [`Malformed`], also for another version of the protocol than zero.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut fields = versioned(frame)?;
        let (timeout_ms, session) = (fields.int()?, fields.long()?);
        Ok(Self { timeout_ms, session, password: password(&mut fields)?, read_only: fields.flag().ok() })
    }
}

/// Reads the protocol version, which must be zero, and returns a reader for the remaining fields.
fn versioned(frame: &[u8]) -> Result<JuteReader<'_>, Malformed> {
    let mut fields = JuteReader(frame);
    if fields.int()? == 0 { Ok(fields) } else { Err(Malformed) }
}

fn password(fields: &mut JuteReader<'_>) -> Result<Password, Malformed> {
    Ok(fields.buffer()?.and_then(|bytes| Password::try_from(&*bytes).ok()).unwrap_or_default())
}

fn write_session(out: &mut JuteWriter<'_>, session: i64, password: &Password, read_only: Option<bool>) {
    out.long(session).buffer(Some(password));
    if let Some(read_only) = read_only {
        out.flag(read_only);
    }
}
