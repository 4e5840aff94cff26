//! Uploads, the archives of files that commands receive: `/v1/uploads`.
//!
//! A client first announces its tar archives by their hashes, then sends the archives that the cluster lacks, and
//! finally submits a command that lists the hashes in its field `send`. These archives are unrelated to the archive of
//! finished tasks.

use serde::{Deserialize, Serialize};
use tenure_protocol::access::EXEC;
use tenure_protocol::text::from_hex;
use tenure_state::UploadHash;

use crate::diagnostic::{Code, Diagnostic};
use crate::endpoint::{Name, UnparsedBody, Upload};
use crate::types::Schema;

endpoints! {
    group "tasks";

    /// Announce tar archives of files for commands, and find out which of them the cluster lacks.
    ANNOUNCE: Endpoint<(), UnparsedBody<NewUploads>, MissingUploads> = POST "/v1/uploads", "announceUploads", repeatable;

    /// Send a part of an announced archive.
    SEND: Endpoint<Name, Upload<UploadQuery>, UploadProgress> = PUT "/v1/uploads/{sha256}", "sendUpload", repeatable {
        .bytes("The part, at most 8 MiB. Send all parts to the same node, in order.")
    };
}

query! {
    /// The query of [`SEND`].
    UploadQuery {
        /// The position of the part, in bytes.
        offset: Option<u64>,
        /// A random number that is the same for all parts. It keeps apart clients that send the same archive.
        transfer: Option<u64>,
    }
}

/// Archives that commands are about to name in their field `send`. The cluster keeps them for two minutes, and then for
/// as long as a task or a schedule names them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewUploads {
    /// The archives, at most 1000.
    pub uploads: Vec<NewUpload>,
    /// The job or schedule that uses the archives. They count towards the quota of its prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A tar archive that contains only regular files and directories.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewUpload {
    /// Its hash, as `sha256sum` prints it.
    pub sha256: String,
    /// Its length, at most 1 GiB.
    pub bytes: u64,
}

/// The result of an announcement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct MissingUploads {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// The hashes of the archives that the client must send.
    pub missing: Vec<String>,
}

/// The state of an archive after a part has arrived.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct UploadProgress {
    /// The name and version of the response format, always `tenure/v1`.
    pub schema: Schema,
    /// True if the node has the whole archive.
    pub is_complete: bool,
    /// True while the node copies the archive to a second place. Send an empty part to wait for that.
    pub is_copying: bool,
    /// True if the archive could not be copied, although the cluster has other voters.
    pub lacks_copy: bool,
}

impl NewUpload {
    /// Joins the hash and the length.
    #[must_use]
    pub fn new(sha256: String, bytes: u64) -> Self {
        Self { sha256, bytes }
    }
}

/// Parses the hash of an upload.
///
/// # Errors
///
/// If the text is not a SHA-256 hash.
pub fn hash(text: &str) -> Result<UploadHash, Diagnostic> {
    from_hex(text).and_then(|bytes| bytes.try_into().ok()).ok_or_else(|| {
        Diagnostic::new(Code::Invalid, "an upload is named by its SHA-256 hash, in 64 hexadecimal digits")
    })
}

/// Returns the uploads that the input of a task names. Only a command names any.
///
/// # Errors
///
/// If a name is not a hash.
pub fn named_in(kind: &str, payload: &[u8]) -> Result<Vec<UploadHash>, Diagnostic> {
    #[derive(Deserialize)]
    struct Command {
        #[serde(default)]
        send: Vec<String>,
    }

    // The worker reports any other fault of the input.
    let command = (kind == EXEC).then(|| serde_json::from_slice::<Command>(payload).ok()).flatten();
    command.iter().flat_map(|command| &command.send).map(|text| hash(text)).collect()
}

/// Returns the error for a retry that sends replacement files to a job whose commands were submitted without files.
#[must_use]
pub fn nothing_to_replace(job: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("the job {job} sends no files, so a retry has none to replace"))
        .hint("correct the file where the nodes read it, and retry without sending it")
}
