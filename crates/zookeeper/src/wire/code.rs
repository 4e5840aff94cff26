//! The error codes of ZooKeeper's protocol that the gateway sends.

use std::fmt;

/// The error code of a reply. Clients fail on codes that they do not know, so the gateway sends no others than these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i32);

macro_rules! codes {
    ($($name:ident = $number:literal, $meaning:literal;)+) => {
        impl Code {
            $(#[doc = concat!("The code for \"", $meaning, "\".")] pub const $name: Self = Self($number);)+
        }

        impl fmt::Display for Code {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($number => write!(f, "{} (code {})", $meaning, $number),)+
                    other => write!(f, "error code {other}"),
                }
            }
        }
    };
}

codes! {
    OK = 0, "no error";
    SYSTEM = -1, "the server cannot do it";
    ROLLED_BACK = -2, "another part of the transaction failed";
    MARSHALLING = -5, "the request is malformed, or the reply is too large";
    UNIMPLEMENTED = -6, "the operation is unknown";
    BAD_ARGUMENTS = -8, "the path or the flags are invalid";
    NO_NODE = -101, "the znode does not exist";
    NO_AUTH = -102, "the access list does not allow it";
    BAD_VERSION = -103, "the znode has another version";
    NO_CHILDREN_FOR_EPHEMERALS = -108, "the parent is ephemeral";
    NODE_EXISTS = -110, "the znode exists already";
    NOT_EMPTY = -111, "the znode has children";
    SESSION_EXPIRED = -112, "the session has expired";
    INVALID_ACL = -114, "the access list is invalid";
    AUTH_FAILED = -115, "the authentication failed";
    NOT_READ_ONLY = -119, "the server is read-only";
    NO_WATCHER = -121, "there is no such watch";
    RECONFIG_DISABLED = -123, "reconfiguration is disabled";
    NEEDS_SASL = -124, "the server requires a login by SASL";
}

impl std::error::Error for Code {}
