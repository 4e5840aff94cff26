//! Bytes in JSON: text if they are UTF-8, and base64 otherwise. A second field gives the encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

words! {
    /// The encoding of a field that contains bytes. For example, `value_encoding` gives the encoding of `value`.
    Encoding {
        /// The field contains UTF-8 text.
        Utf8 = "utf-8",
        /// The field contains base64 with padding.
        Base64 = "base64",
    }
}

/// The value of a field with bytes, and its encoding.
pub type Encoded = (Option<String>, Option<Encoding>);

/// Encodes bytes for a document: as text if they are UTF-8, and as base64 otherwise.
#[must_use]
pub fn encoded(bytes: &[u8]) -> Encoded {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), Some(Encoding::Utf8)),
        Err(_) => coded(bytes),
    }
}

/// Encodes bytes as base64. This is never much longer than the bytes, unlike text with many quotes or line ends.
#[must_use]
pub fn coded(bytes: &[u8]) -> Encoded {
    (Some(base64(bytes)), Some(Encoding::Base64))
}

/// Returns the bytes of a field that [`encoded`] or [`coded`] wrote. Returns `None` if the field is missing or damaged.
#[must_use]
pub fn decoded(text: Option<&str>, encoding: Option<&Encoding>) -> Option<Vec<u8>> {
    match encoding {
        Some(Encoding::Base64) => from_base64(text?).ok(),
        _ => Some(text?.as_bytes().to_vec()),
    }
}

/// Encodes bytes as base64.
#[must_use]
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64.
///
/// # Errors
///
/// The message for the user.
pub fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|error| format!("not base64: {error}"))
}

/// Decodes bytes from a request. They are text, unless the encoding is `base64`.
///
/// # Errors
///
/// The message for the user.
pub fn given(text: String, encoding: Option<&Encoding>) -> Result<Bytes, String> {
    match encoding {
        None | Some(Encoding::Utf8) => Ok(text.into()),
        Some(Encoding::Base64) => from_base64(&text).map(Bytes::from),
        Some(Encoding::Other(other)) => {
            Err(format!("unknown encoding `{}`: use utf-8 or base64", other.escape_debug()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_bytes_become_base64() {
        assert_eq!(encoded("ü".as_bytes()), (Some("ü".into()), Some(Encoding::Utf8)));
        let (text, encoding) = encoded(&[0xff, 0]);
        assert_eq!(encoding, Some(Encoding::Base64));
        assert_eq!(decoded(text.as_deref(), encoding.as_ref()), Some(vec![0xff, 0]));
    }
}
