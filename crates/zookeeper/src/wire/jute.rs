//! Jute, ZooKeeper's encoding: frames, and the numbers, strings and lists in them. All numbers are big endian.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The maximum size of a frame that ZooKeeper's servers and Java clients accept by default, in bytes.
pub const FRAME_MAX: usize = 0xf_ffff;

/// A frame ends too early, or has an invalid field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// A frame claims a length that is negative or above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameError {
    /// The claimed length, in bytes.
    pub len: i32,
    /// The greatest allowed length, in bytes.
    pub limit: usize,
}

/// Removes the first frame from received bytes, and returns it without its length. Returns `None` if it is incomplete.
///
/// The frame is a copy, so a small one does not keep a large buffer alive.
///
/// # Errors
///
/// [`FrameError`] as soon as the length has arrived. The bytes after it cannot be understood.
pub fn take_frame(received: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(len) = received.first_chunk().copied().map(i32::from_be_bytes) else { return Ok(None) };
    let len = usize::try_from(len).ok().filter(|len| *len <= limit).ok_or(FrameError { len, limit })?;
    if received.len() < 4 + len {
        return Ok(None);
    }
    let frame = Bytes::copy_from_slice(&received[4..4 + len]);
    received.advance(4 + len);
    Ok(Some(frame))
}

/// Reads the fields of a frame in order.
pub(super) struct JuteReader<'a>(pub(super) &'a [u8]);

impl<'a> JuteReader<'a> {
    pub(super) fn int(&mut self) -> Result<i32, Malformed> {
        self.0.try_get_i32().map_err(|_| Malformed)
    }

    pub(super) fn long(&mut self) -> Result<i64, Malformed> {
        self.0.try_get_i64().map_err(|_| Malformed)
    }

    pub(super) fn flag(&mut self) -> Result<bool, Malformed> {
        self.0.try_get_u8().map(|byte| byte != 0).map_err(|_| Malformed)
    }

    pub(super) fn buffer(&mut self) -> Result<Option<Bytes>, Malformed> {
        Ok(self.slice()?.map(Bytes::copy_from_slice))
    }

    /// Reads a string. Several clients send an empty one as null. Invalid UTF-8 becomes U+FFFD, which no path may
    /// contain.
    pub(super) fn text(&mut self) -> Result<String, Malformed> {
        Ok(String::from_utf8_lossy(self.slice()?.unwrap_or_default()).into_owned())
    }

    /// Reads a list. It allocates only for the items that it has read, because the claimed count may be false. Null is
    /// an empty list.
    pub(super) fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Malformed>) -> Result<Vec<T>, Malformed> {
        let mut items = Vec::new();
        for _ in 0..self.int()? {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn slice(&mut self) -> Result<Option<&'a [u8]>, Malformed> {
        match self.int()? {
            -1 => Ok(None),
            len => self.0.split_off(..usize::try_from(len).map_err(|_| Malformed)?).map(Some).ok_or(Malformed),
        }
    }
}

/// Writes the fields of a frame in order.
pub(super) struct JuteWriter<'a>(&'a mut BytesMut);

impl JuteWriter<'_> {
    /// Appends a frame with the fields that `fields` writes.
    pub(super) fn frame(out: &mut BytesMut, fields: impl FnOnce(&mut JuteWriter<'_>)) {
        let begin = out.len();
        out.put_i32(0);
        fields(&mut JuteWriter(out));
        let len = count(out.len() - begin - 4);
        out[begin..begin + 4].copy_from_slice(&len.to_be_bytes());
    }

    pub(super) fn int(&mut self, number: i32) -> &mut Self {
        self.0.put_i32(number);
        self
    }

    pub(super) fn long(&mut self, number: i64) -> &mut Self {
        self.0.put_i64(number);
        self
    }

    pub(super) fn flag(&mut self, flag: bool) -> &mut Self {
        self.0.put_u8(flag.into());
        self
    }

    pub(super) fn buffer(&mut self, bytes: Option<&[u8]>) -> &mut Self {
        self.int(bytes.map_or(-1, |bytes| count(bytes.len())));
        self.0.put_slice(bytes.unwrap_or_default());
        self
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        self.buffer(Some(text.as_bytes()))
    }

    pub(super) fn texts(&mut self, texts: &[String]) -> &mut Self {
        self.list(texts, |out, text| out.text(text))
    }

    pub(super) fn list<T>(
        &mut self,
        items: &[T],
        write: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        items.iter().fold(self.int(count(items.len())), write)
    }
}

fn count(len: usize) -> i32 {
    i32::try_from(len).expect("the limits of a reply are far below 2 GiB")
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a message does not follow ZooKeeper's protocol")
    }
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a packet claims {} bytes, and the limit is {}", self.len, self.limit)
    }
}

impl std::error::Error for Malformed {}

impl std::error::Error for FrameError {}
