//! A store in a bucket of S3, or of a server with its interface.
//!
//! # Invariants
//!
//! * The keys and the address come from the file of the settings, never from variables of the environment.
//! * An error has only the status and the code of an answer. Its body may repeat the credentials of the request.
//! * All uploads of a process share [`BUFFERS_MAX`] bytes of memory.

use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path as Location;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutPayload, RetryConfig, RetryError};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;

use super::backend::{Backend, PAGE, Pending};
use super::settings::{self, Setting};
use super::source::Source;

pub(super) struct Bucket {
    name: String,
    prefix: Location,
    config: PathBuf,
    client: Mutex<AmazonS3>,
}

impl Bucket {
    /// Returns the store at `BUCKET/PREFIX`. Reads the file with the settings, and sends nothing.
    pub(super) fn new(path: &str, config: &Path) -> Result<Self, String> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_".contains(letter)) {
            return Err(format!("`{name}` is not the name of a bucket"));
        }
        let prefix = Location::parse(prefix).map_err(|error| error.to_string())?;
        Ok(Self {
            name: name.to_owned(),
            prefix,
            config: config.to_owned(),
            client: Mutex::new(client_for(name, config)?),
        })
    }

    fn client(&self) -> AmazonS3 {
        self.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn locate(&self, key: &str) -> Location {
        let mut location = self.prefix.clone();
        location.extend(key.split('/'));
        location
    }
}

impl Backend for Bucket {
    fn put(&self, key: String, source: Source) -> Pending<()> {
        Box::pin(upload(self.client(), self.locate(&key), source))
    }

    fn length(&self, key: String) -> Pending<u64> {
        let (client, location) = (self.client(), self.locate(&key));
        Box::pin(async move { client.head(&location).await.map(|object| object.size).map_err(failure) })
    }

    fn read(&self, key: String, range: Range<u64>) -> Pending<Bytes> {
        let (client, location) = (self.client(), self.locate(&key));
        Box::pin(async move { client.get_range(&location, range).await.map_err(failure) })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let locations: Vec<Location> = keys.iter().map(|key| self.locate(key)).collect();
        let deleted = self.client().delete_stream(stream::iter(locations).map(Ok).boxed());
        let results = deleted.map(|result| match result.map_err(failure) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        });
        Box::pin(results.try_collect::<()>())
    }

    fn list(&self, folder: String) -> BoxStream<'_, io::Result<Vec<String>>> {
        let names = self.client().list(Some(&self.locate(&folder))).map_ok(|object| name_of(&object.location));
        names.try_chunks(PAGE).map_err(|error| failure(error.1)).boxed()
    }

    fn folders(&self) -> Pending<Vec<String>> {
        let (client, prefix) = (self.client(), self.prefix.clone());
        Box::pin(async move {
            let listed = client.list_with_delimiter(Some(&prefix)).await.map_err(failure)?;
            Ok(listed.common_prefixes.iter().map(name_of).collect::<Vec<_>>())
        })
    }

    fn reload(&self) -> Result<(), String> {
        let client = client_for(&self.name, &self.config)?;
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
        Ok(())
    }
}

fn client_for(bucket: &str, config: &Path) -> Result<AmazonS3, String> {
    let wrong = |why: String| format!("{}: {why}", config.display());
    let text = File::open(config).and_then(|file| io::read_to_string(file.take(CONFIG_MAX)));
    let text = text.map_err(|error| wrong(error.to_string()))?;
    let mut builder = AmazonS3Builder::new();
    for Setting { line, name, value } in settings::parse(&text).map_err(wrong)? {
        let key = format!("aws_{name}").parse::<AmazonS3ConfigKey>();
        builder = builder.with_config(key.map_err(|_| wrong(format!("the name in line {line} is not known")))?, value);
    }
    let retry = RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
    builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| wrong(failure(error).to_string()))
}

async fn upload(client: AmazonS3, location: Location, source: Source) -> io::Result<()> {
    if source.left() <= PART {
        let (whole, _room, _) = next_part(source, PART).await?;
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

async fn send_parts(upload: &mut Box<dyn MultipartUpload>, mut source: Source) -> io::Result<()> {
    let length = PART.max(source.left().div_ceil(PARTS_MAX));
    while source.left() > 0 {
        let (part, _room, rest) = next_part(source, length).await?;
        upload.put_part(part).await.map_err(failure)?;
        source = rest;
    }
    upload.complete().await.map(drop).map_err(failure)
}

/// Waits for memory, and returns at most `max` bytes, the permit for them, and the rest.
async fn next_part(mut source: Source, max: u64) -> io::Result<(PutPayload, SemaphorePermit<'static>, Source)> {
    static BUFFERS: Semaphore = Semaphore::const_new(BUFFERS_MAX as usize);
    let length = source.left().min(max);
    let room = BUFFERS.acquire_many(length.min(BUFFERS_MAX) as u32).await.map_err(io::Error::other)?;
    // The allocator keeps freed memory for each thread, so the threads that read must not allocate the parts.
    let mut part = Vec::<u8>::with_capacity(length as usize);
    spawn_blocking(move || source.read_part(&mut part, max).map(|()| (PutPayload::from(part), room, source))).await?
}

fn name_of(location: &Location) -> String {
    location.filename().unwrap_or_default().to_owned()
}

/// Reduces an error to the answer of the server, or else to its first cause.
fn failure(error: object_store::Error) -> io::Error {
    let mut cause: &(dyn Error + 'static) = &error;
    while let Some(deeper) = cause.source() {
        if let Some(request) = deeper.downcast_ref::<RetryError>()
            && let Some(status) = request.status()
        {
            return refusal(status.as_u16(), request.body().unwrap_or_default());
        }
        cause = deeper;
    }
    io::Error::other(cause.to_string())
}

fn refusal(status: u16, body: &str) -> io::Error {
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next()).unwrap_or_default();
    let kind = match (status, code) {
        // Servers report an exceeded quota with several statuses, 403 among them.
        _ if status == 507 || code.contains("Quota") => ErrorKind::StorageFull,
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => ErrorKind::PermissionDenied,
        (404, _) if code != "NoSuchBucket" => ErrorKind::NotFound,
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

/// Number of retries of a request. It is low, because an outcome waits, and a voter can take the file instead.
const RETRIES: usize = 2;

/// Time after which a request is not retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of bytes that are read of the settings.
const CONFIG_MAX: u64 = 64 << 10;
