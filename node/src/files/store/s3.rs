//! An output store in a bucket of S3 or of a compatible server.
//!
//! `Bucket` implements `StoreBackend` with the crate `object_store`. An *upload* here is the transfer of any file to
//! the bucket. A file of more than `PART` bytes is sent as a multipart upload. All errors of the client pass through
//! `failure`, which reduces them to an `io::Error` of the matching kind.
//!
//! # Invariants
//!
//! * The credentials and the address come from the settings file. Environment variables can only name a cloud role,
//!   from which the client gets temporary credentials (see `settings`).
//! * An error contains only the status and the code of a response, because the body may repeat the credentials.
//! * All uploads of a process share [`BUFFERS_MAX`] bytes of memory.

#[cfg(test)]
mod tests;

use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path as Location;
use object_store::{
    ClientOptions, GetOptions, MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutPayload, RetryConfig,
    RetryError,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;

use super::backend::{Chunks, KeyPages, PAGE, StoreBackend, StoreFuture};
use super::settings::{self, RoleVariables, Setting};
use super::source::CheckedSource;
use super::{RATE_MIN, TIMEOUT};

pub(super) struct Bucket {
    name: String,
    prefix: Location,
    /// The path of the settings file.
    config: PathBuf,
    variables: RoleVariables,
    /// The client, which `reload` replaces to use new credentials.
    client: Mutex<AmazonS3>,
}

impl Bucket {
    /// Returns the store at `BUCKET/PREFIX`. Reads the file with the settings, and sends nothing.
    pub(super) fn new(path: &str, config: &Path, variables: RoleVariables) -> Result<Self, String> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_".contains(letter)) {
            return Err(format!("`{name}` is not the name of a bucket"));
        }
        let prefix = Location::parse(prefix).map_err(|error| error.to_string())?;
        let client = client_for(name, config, &variables)?;
        Ok(Self { name: name.to_owned(), prefix, config: config.to_owned(), variables, client: Mutex::new(client) })
    }

    fn client(&self) -> AmazonS3 {
        self.client.lock().clone()
    }

    fn locate(&self, key: &str) -> Location {
        let mut location = self.prefix.clone();
        location.extend(key.split('/'));
        location
    }
}

impl StoreBackend for Bucket {
    fn put(&self, key: String, source: CheckedSource) -> StoreFuture<()> {
        Box::pin(upload(self.client(), self.locate(&key), source))
    }

    fn length(&self, key: String) -> StoreFuture<u64> {
        let (client, location) = (self.client(), self.locate(&key));
        Box::pin(async move {
            match client.head(&location).await {
                Ok(object) => Ok(object.size),
                Err(error) => Err(error_of_read(&client, &location, error).await),
            }
        })
    }

    fn read(&self, key: String, range: Range<u64>) -> Chunks {
        let (client, location) = (self.client(), self.locate(&key));
        let response = async move {
            let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
            match client.get_opts(&location, options).await {
                Ok(response) => Ok(response.into_stream().map_err(failure)),
                Err(error) => Err(error_of_read(&client, &location, error).await),
            }
        };
        response.try_flatten_stream().boxed()
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<()> {
        let locations: Vec<Location> = keys.iter().map(|key| self.locate(key)).collect();
        let deleted = self.client().delete_stream(stream::iter(locations).map(Ok).boxed());
        let results = deleted.map(|result| match result.map_err(failure) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        });
        Box::pin(results.try_collect::<()>())
    }

    fn list(self: Arc<Self>, directory: String) -> KeyPages {
        let names = self.client().list(Some(&self.locate(&directory))).map_ok(|object| name_of(&object.location));
        names.try_chunks(PAGE).map_err(|error| failure(error.1)).boxed()
    }

    fn directories(&self) -> StoreFuture<Vec<String>> {
        let (client, prefix) = (self.client(), self.prefix.clone());
        Box::pin(async move {
            let listed = client.list_with_delimiter(Some(&prefix)).await.map_err(failure)?;
            Ok(listed.common_prefixes.iter().map(name_of).collect::<Vec<_>>())
        })
    }

    fn reload(&self) -> Result<(), String> {
        let client = client_for(&self.name, &self.config, &self.variables)?;
        *self.client.lock() = client;
        Ok(())
    }
}

/// Returns a client with the settings in the file `config`.
fn client_for(bucket: &str, config: &Path, variables: &RoleVariables) -> Result<AmazonS3, String> {
    let with_path = |why: String| format!("{}: {why}", config.display());
    let text = File::open(config).and_then(|file| io::read_to_string(file.take(CONFIG_MAX)));
    let text = text.map_err(|error| with_path(error.to_string()))?;
    let settings = settings::parse(&text, variables).map_err(with_path)?;
    if let Some(why) = settings::ignored_role(&settings) {
        return Err(with_path(why));
    }
    let mut builder = AmazonS3Builder::new().with_client_options(ClientOptions::new().with_timeout(REQUEST_TIMEOUT));
    for Setting { line, name, value } in settings {
        let key = format!("aws_{name}").parse::<AmazonS3ConfigKey>();
        builder =
            builder.with_config(key.map_err(|_| with_path(format!("the name in line {line} is not known")))?, value);
    }
    let retry = RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
    let client = builder.with_bucket_name(bucket).with_retry(retry).build();
    client.map_err(|error| with_path(failure(error).to_string()))
}

async fn upload(client: AmazonS3, location: Location, source: CheckedSource) -> io::Result<()> {
    if source.remaining() <= PART {
        let (whole, _permit, _) = next_part(source, PART).await?;
        return client.put(&location, whole).await.map(drop).map_err(failure);
    }
    let mut upload = client.put_multipart(&location).await.map_err(failure)?;
    let sent = send_parts(&mut upload, source).await;
    if sent.is_err() {
        // If this fails, too, only a lifecycle rule of the bucket removes the parts.
        let _ = upload.abort().await;
    }
    sent
}

async fn send_parts(upload: &mut Box<dyn MultipartUpload>, mut source: CheckedSource) -> io::Result<()> {
    let length = PART.max(source.remaining().div_ceil(PARTS_MAX));
    while source.remaining() > 0 {
        let (part, _permit, rest) = next_part(source, length).await?;
        upload.put_part(part).await.map_err(failure)?;
        source = rest;
    }
    upload.complete().await.map(drop).map_err(failure)
}

/// Reads the next part of at most `max` bytes, after waiting for its share of `BUFFERS_MAX`. Returns the part, the
/// permit that reserves its memory until it is dropped, and the source with the remaining bytes.
async fn next_part(
    mut source: CheckedSource,
    max: u64,
) -> io::Result<(PutPayload, SemaphorePermit<'static>, CheckedSource)> {
    static BUFFERS: Semaphore = Semaphore::const_new(BUFFERS_MAX as usize);
    let length = source.remaining().min(max);
    let permit = BUFFERS.acquire_many(length.min(BUFFERS_MAX) as u32).await.map_err(io::Error::other)?;
    // The buffer is allocated here and not in the blocking thread, because the allocator keeps freed memory for each
    // thread. Every thread that has once read a part would otherwise retain that much memory.
    let mut part = Vec::<u8>::with_capacity(length as usize);
    spawn_blocking(move || source.read_part(&mut part, max).map(|()| (PutPayload::from(part), permit, source))).await?
}

fn name_of(location: &Location) -> String {
    location.filename().unwrap_or_default().to_owned()
}

/// Converts the error of a read. A server may respond with 403 for a missing object if the credentials may list only a
/// prefix of the bucket (ceph/ceph#68577), so a listing decides whether the object exists.
async fn error_of_read(client: &AmazonS3, location: &Location, error: object_store::Error) -> io::Error {
    if matches!(error, object_store::Error::PermissionDenied { .. }) {
        let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        let page = client.list_paginated(Some(location.as_ref()), options).await;
        if page.is_ok_and(|page| page.result.objects.is_empty() && page.page_token.is_none()) {
            return ErrorKind::NotFound.into();
        }
    }
    failure(error)
}

/// Converts an error to the status and code of the server's response, or else to its root cause.
fn failure(error: object_store::Error) -> io::Error {
    let mut cause: &(dyn Error + 'static) = &error;
    while let Some(deeper) = cause.source() {
        if let Some(request) = deeper.downcast_ref::<RetryError>()
            && let Some(status) = request.status()
        {
            // The 404 of a metadata service without a role does not mean that an object is missing.
            if status == 404 && !matches!(error, object_store::Error::NotFound { .. }) {
                return io::Error::other("the service for credentials has answered 404; the machine may have no role");
            }
            let body = request.body().unwrap_or_default();
            let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
            return refusal(status.as_u16(), code.unwrap_or_default());
        }
        cause = deeper;
    }
    let text = cause.to_string();
    match code_of_refused_deletion(&text) {
        // `DeleteObjects` responds with 200 even if it refuses a key.
        Some(code) => refusal(200, code),
        None => io::Error::other(text),
    }
}

/// Returns the code with which `DeleteObjects` has refused one key. The client reveals it only in this text.
fn code_of_refused_deletion(text: &str) -> Option<&str> {
    text.strip_prefix("DeleteObjects request failed for key ")?.rsplit_once("(code: ")?.1.strip_suffix(')')
}

/// Converts the HTTP status and the S3 error code of a response to an error of the matching kind.
fn refusal(status: u16, code: &str) -> io::Error {
    let kind = match (status, code) {
        // Servers report an exceeded quota with several statuses, 403 among them.
        _ if status == 507 || code.contains("Quota") => ErrorKind::StorageFull,
        (401 | 403, _) | (_, "AccessDenied" | "ExpiredToken" | "InvalidToken") => ErrorKind::PermissionDenied,
        (_, "NoSuchBucket") => ErrorKind::Other,
        (404, _) | (_, "NoSuchKey") => ErrorKind::NotFound,
        (416, _) => ErrorKind::UnexpectedEof,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, format!("the server has answered {status} {code}").trim_end())
}

/// The length of one request of an upload, in bytes.
const PART: u64 = 8 << 20;

/// Maximum number of parts that S3 allows. An object above 78 GiB gets longer parts.
const PARTS_MAX: u64 = 10_000;

/// The memory for parts, in bytes. A part that is even longer is sent alone.
const BUFFERS_MAX: u64 = 3 * PART;

/// Number of retries of a request. It is low, because the outcome of an attempt waits for the upload, and a voter can
/// take the file instead.
const RETRIES: usize = 2;

/// Time limit of one request with its body. It suffices for a part at the lowest rate.
const REQUEST_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(PART / RATE_MIN));

/// Time after which a request is not retried, counted from its first start. It allows a part that has timed out to be
/// sent once more, so that the whole object need not be sent again.
const RETRY_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_mul(2);

/// Maximum number of bytes that are read of the settings.
const CONFIG_MAX: u64 = 64 << 10;
