//! The routes under `/v1/uploads`, by which a client sends the files of commands.
//!
//! The client first *announces* the hashes and sizes of its uploads, and learns which of them the cluster lacks. It
//! then sends each missing upload in parts.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Name, UnparsedBody, Upload};
use tenure_api::tasks::uploads::{self, UploadQuery};
use tenure_api::types::{MissingUploads, NewUploads, UploadProgress};
use tenure_protocol::text::hex;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::handler::exec;
use tenure_state::{Announcement, Operation, UploadKey};

use crate::files::{Copies, Files, records};
use crate::http::HttpState;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::tasks::task::parsed;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(uploads::ANNOUNCE, announce);
    routes.add(uploads::SEND, take_part);
}

/// Records the announced uploads in the replicated state, and returns the hashes of the ones that the client must send.
async fn announce(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewUploads>,
) -> HandlerResult<MissingUploads> {
    // `counted` refuses a body with too many list entries before it is parsed.
    let NewUploads { uploads: announced, owner, .. } = parsed(body::counted(body, &shapes::UPLOADS)?)?;
    let lengths = announced.iter().map(|upload| Ok((uploads::hash(&upload.sha256)?, upload.bytes)));
    let lengths = lengths.collect::<HandlerResult<BTreeMap<_, _>>>()?;
    let keys = Vec::from_iter(lengths.keys().copied().map(UploadKey::Hash));

    // Write the announcement, and read the resulting records back. The owner is the job or schedule whose prefix pays
    // for the uploads. Without one, the task type of commands takes its place.
    let announcement = Announcement::new(owner.unwrap_or_else(|| exec::KIND.to_owned()), lengths);
    let client = state.client(&headers);
    state.answer(client.write(Operation::Announce(Box::new(announcement)))).await?;
    let recorded = state.answer(records::uploads(&client, &keys)).await?;

    // Find out which uploads have a copy already. `copies` asks the voters, and the node that is paired with each file.
    // No particular node is known to have an upload, so this node is named.
    let recorded = Vec::from_iter(recorded.into_iter().flatten().map(|file| (state.node.identity().node, file)));
    let copies = files_of(&state)?.copies(&recorded).await;
    let missing = recorded.iter().zip(copies).filter(|(_, copies)| matches!(copies, Copies::Missing | Copies::Unknown));
    let mut answer = MissingUploads::default();
    answer.missing = missing.map(|((_, file), _)| hex(&file.sha256)).collect();
    Ok(answer)
}

/// Stores one part of an upload. Only a client that may run commands can announce an upload, and content that differs
/// from the announced hash is refused.
async fn take_part(
    state: HttpState,
    headers: HeaderMap,
    hash: Name,
    part: Upload<UploadQuery>,
) -> HandlerResult<UploadProgress> {
    let key = [UploadKey::Hash(uploads::hash(&hash)?)];
    let found = state.answer(records::uploads(&state.client(&headers), &key)).await?;
    let file = found.into_iter().flatten().next().ok_or_else(|| {
        Diagnostic::new(Code::NotFound, "this upload was not announced, or its announcement has expired")
            .hint("announce it with POST /v1/uploads")
    })?;
    // All parts of one transfer have the same number, and `offset` is the position of this part in the upload.
    let (transfer, offset) = (part.query.transfer.unwrap_or_default(), part.query.offset.unwrap_or_default());
    files_of(&state)?.take_upload(file, transfer, offset, part.bytes?).await.map_err(|error| refusal(&error))
}

fn files_of(state: &HttpState) -> HandlerResult<&Arc<Files>> {
    state.node.files().ok_or_else(|| Diagnostic::new(Code::Invalid, "this node stores no files"))
}

fn refusal(error: &io::Error) -> Diagnostic {
    match error.kind() {
        ErrorKind::WouldBlock => Diagnostic::new(Code::Busy, "the node is busy with other files, or is shutting down"),
        ErrorKind::InvalidData => Diagnostic::new(Code::Conflict, format!("cannot take the upload: {error}"))
            .hint("send it again from offset 0"),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Diagnostic::new(Code::DataFolder, "the disk of the node has no space for the files")
                .hint("free space on the node, or choose another one with --node")
        }
        _ => Diagnostic::new(Code::DataFolder, format!("the node cannot store the files: {error}")),
    }
}
