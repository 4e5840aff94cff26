//! The route `/v1/backup`: the whole state of the cluster after one log entry, as a file.
//!
//! A replica *freezes* its state: it keeps a copy that does not change while the cluster continues. This node reads
//! that copy chunk by chunk, only as fast as the client downloads the backup. If this node does not hold the log, it
//! uses the master's replica. In the backup, the files of the archive follow the state.
//!
//! `save` sends the description of the backup first. Each call of `BackupStream::next_bytes` then yields one encoded
//! *piece* of the response: first the chunks of the state (`chunk`), then the parts of the archive's files
//! (`archive_part`), and finally the end marker.
//!
//! # Invariants
//!
//! * The backup contains every write that was acknowledged before the request.
//! * If the file cannot be completed, the connection breaks. The part that was sent is not a valid backup either.
//! * A backup that lacks archived results is completed only for a client that has asked for that. Other clients would
//!   replace a complete backup with it.
//! * This node holds a few chunks at a time, and at most one file of the archive.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tenure_actors::store::backup::{Description, Encoder};
use tenure_api::cluster::status::{self, BackupQuery};
use tenure_protocol::archive::{ArchiveStats, BackupCheck, BackupCursor, FilePart};
use tenure_protocol::replica::FROZEN_STATE_TIMEOUT;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_security::audit;
use tenure_state::{FrozenId, FrozenState, Query};
use tokio::time::Instant;

use super::status::not_running;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::server::streams::StreamPermit;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(status::BACKUP, save);
}

async fn save(state: HttpState, headers: HeaderMap, (): (), query: BackupQuery) -> HandlerResult {
    let permit = state.streams.take()?;
    let client = state.client(&headers);
    let FrozenState { id, meta, version, contents } = state.answer(freeze(&client)).await?;

    // Describe the backup, and note it in the audit log.
    let bundles = state.answer(count_bundles(&client)).await?;
    let status = state.node.status().await.ok_or_else(not_running)?;
    let description = Description {
        cluster: state.node.identity().cluster.clone(),
        cluster_id: status.cluster,
        unix_ms: tenure_actors::unix_ms(),
        meta,
        contents,
    };
    audit::record(&audit::AuditEvent::BackupStarted { by: admission::client_name() });

    let begin_s = description.unix_ms / 1000;
    let (encoder, first) = Encoder::begin(version, description);
    let (next_chunk, files, pause, last_sent) = (Some(0), BackupCursor::new(bundles), Duration::ZERO, Instant::now());
    let sending = BackupStream {
        client,
        state,
        begin_s,
        frozen: id,
        next_chunk,
        files,
        check: Some(BackupCheck::default()),
        allows_incomplete: query.allow_incomplete,
        pause,
        last_sent,
        encoder,
        _permit: permit,
    };

    // The state of the stream becomes `None` after the end marker.
    let rest = stream::try_unfold(Some(sending), |sending: Option<BackupStream>| async move {
        match sending {
            Some(sending) => sending.next_bytes().await,
            None => Ok(None),
        }
    });
    let pieces = stream::iter([Ok(first)]).chain(rest);
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(pieces)).into_response())
}

/// Freezes the state of a replica.
async fn freeze(client: &Client) -> Result<FrozenState, Error> {
    Ok(client.read(Query::Freeze { number: rand::random() }).await?.try_into()?)
}

/// Returns the number of the next bundle of the archive. All bundles of the frozen state have lower numbers.
async fn count_bundles(client: &Client) -> Result<u64, Error> {
    Ok(ArchiveStats::try_from(client.read(Query::Archive).await?)?.next_bundle)
}

/// A backup that is being sent.
struct BackupStream {
    client: Client,
    state: HttpState,
    /// The time of the backup, in seconds since 1970.
    begin_s: u64,
    /// The frozen state.
    frozen: FrozenId,
    /// The number of the next chunk of the frozen state. `None` after the last one.
    next_chunk: Option<u32>,
    /// The position in the files of the archive, which follow the frozen state. Its `query` asks for the next part, and
    /// is `None` after the last one.
    files: BackupCursor,
    /// Counts the results that these files lack. `None` once the backup is known to be incomplete.
    check: Option<BackupCheck>,
    allows_incomplete: bool,
    /// The time to wait before the next chunk is requested.
    pause: Duration,
    last_sent: Instant,
    encoder: Encoder,
    /// The permit for a long response.
    _permit: StreamPermit,
}

impl BackupStream {
    /// Performs one step of the response's stream. Returns the next bytes, together with `self` for the following step,
    /// or with `None` if these bytes are the end marker.
    async fn next_bytes(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        let (stopping, has_client_stalled) =
            (self.state.stopping.clone(), self.last_sent.elapsed() >= FROZEN_STATE_TIMEOUT);
        let piece = tokio::select! {
            () = stopping.cancelled() => Err(String::from("this node is stopping")),
            piece = self.piece() => piece,
        };
        // The replica drops a frozen state that is not read for too long. If that explains the error, say so.
        let piece = piece
            .map_err(|why| if has_client_stalled && self.next_chunk.is_some() { CLIENT_STALLED.into() } else { why });
        self.last_sent = Instant::now();
        match piece {
            Ok(Some(piece)) => Ok(Some((piece, Some(self)))),
            Ok(None) => {
                if self.check.is_some() {
                    self.state.last_backup_s.fetch_max(self.begin_s, Ordering::Relaxed);
                }
                Ok(Some((self.encoder.end(), None)))
            }
            Err(why) => {
                tracing::warn!("a backup was broken off: {why}");
                Err(io::Error::other(why))
            }
        }
    }

    /// Returns the next piece, or `None` if only the end is left.
    async fn piece(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            let piece = match (self.next_chunk, self.files.query()) {
                (Some(place), _) => self.chunk(place).await.map_err(|error| error.to_string())?,
                (None, Some(query)) => self.archive_part(query).await?,
                (None, None) => return Ok(None),
            };
            // `None` means only that this request had nothing to send, so try the next one.
            if piece.is_some() {
                return Ok(piece);
            }
        }
    }

    /// Reads and encodes the chunk of the frozen state with this number. Returns `None` after the last chunk.
    async fn chunk(&mut self, place: u32) -> Result<Option<Bytes>, Error> {
        tokio::time::sleep(self.pause).await;
        let begun = Instant::now();
        let chunk: Option<Bytes> =
            self.client.read_stale(Query::FrozenChunk { of: self.frozen, place }).await?.try_into()?;
        self.pause = begun.elapsed().min(PAUSE_MAX);
        self.next_chunk = chunk.is_some().then_some(place + 1);
        Ok(chunk.map(|chunk| self.encoder.chunk(chunk)))
    }

    /// Reads and encodes the next part of an archive file. Returns `None` after the last file, or if the file was
    /// replaced meanwhile, so that it must be read again from its start.
    async fn archive_part(&mut self, query: Query) -> Result<Option<Bytes>, String> {
        let answer = read_part(&self.client, query).await.map_err(|error| error.to_string())?;
        // The cursor moves on, and returns the part if it belongs in the backup.
        let Some(part) = self.files.advance(answer) else { return Ok(None) };
        if let Some(check) = &mut self.check {
            check.add(&part)?;
            self.check.take_if(|check| check.lost() > 0);
        }
        if self.check.is_none() && !self.allows_incomplete {
            return Err(INCOMPLETE.into());
        }
        Ok(Some(self.encoder.archive(part)))
    }
}

async fn read_part(client: &Client, query: Query) -> Result<Option<FilePart>, Error> {
    Ok(client.read(query).await?.try_into()?)
}

/// The longest pause between two chunks. The replica encodes them on the thread that also sends heartbeats. So this
/// node pauses after each chunk for as long as the chunk took, and leaves the replica at least half of its time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

const CLIENT_STALLED: &str = "its client has read nothing for a minute, so the cluster has dropped the frozen state";

const INCOMPLETE: &str = "it would lack archived results; `tenure backup save` saves the \
                          rest, and so does the parameter `allow_incomplete`";
