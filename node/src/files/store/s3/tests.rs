//! Tests of a bucket, against a mock on the loopback interface.
//!
//! No test reads the environment of the process, and the mock stands in for the metadata service, too.

use std::assert_matches;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tempfile::TempDir;
use tenure_protocol::NodeId;
use tokio::net::TcpListener;

use super::super::downloads::{OPEN_MAX, PART_MAX};
use super::super::tests::{OWN, file_of, pattern, read_from};
use super::super::{Store, StoreFault};
use super::*;

const KEYS: &str = "access_key_id = id\nsecret_access_key = key";
const MACHINE: &str = "credentials = machine";
const EMPTY_LIST: &str = "<ListBucketResult></ListBucketResult>";

/// A server that records its requests. It ends with the runtime of the test.
struct Mock {
    url: String,
    requests: Arc<Mutex<Vec<Parts>>>,
    directory: TempDir,
}

impl Mock {
    async fn start(answer: impl Fn(&Parts) -> Response + Send + Sync + 'static) -> Self {
        let (answer, requests) = (Arc::new(answer), Arc::new(Mutex::new(Vec::new())));
        let log = Arc::clone(&requests);
        let handle = move |request: Request| async move {
            let (head, body) = request.into_parts();
            to_bytes(body, 2 * PART as usize).await.unwrap();
            log.lock().push(head.clone());
            spawn_blocking(move || answer(&head)).await.unwrap()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(handle)).await });
        Self { url, requests, directory: tempfile::tempdir().unwrap() }
    }

    fn store(&self, credentials: &str, variables: RoleVariables) -> Store {
        let url = &self.url;
        let addresses = format!("endpoint = {url}\nmetadata_endpoint = {url}");
        let text = format!("{addresses}\nallow_http = true\ndisable_system_certificates = true\n{credentials}");
        Store::with_backend(Arc::new(Bucket::new("photos/night", &self.write("config", text), variables).unwrap()))
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::write(&path, content).unwrap();
        path
    }

    /// Returns a header of each request so far.
    fn headers(&self, name: &str) -> Vec<String> {
        self.requests.lock().iter().map(|request| header(request, name).to_owned()).collect()
    }
}

fn header<'a>(request: &'a Parts, name: &str) -> &'a str {
    request.headers.get(name).map_or("", |value| value.to_str().unwrap())
}

fn query(request: &Parts) -> &str {
    request.uri.query().unwrap_or_default()
}

fn ok(body: impl Into<String>) -> Response {
    ([("etag", "\"1\"")], body.into()).into_response()
}

/// Responds to a request for a range of an object.
fn range_of(content: &Bytes, request: &Parts) -> Response {
    let (first, last) = header(request, "range").trim_start_matches("bytes=").split_once('-').unwrap();
    let (first, last) = (first.parse::<usize>().unwrap(), last.parse::<usize>().unwrap());
    let headers = [
        ("content-range", format!("bytes {first}-{last}/{}", content.len())),
        ("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT".to_owned()),
        ("etag", "\"1\"".to_owned()),
    ];
    (StatusCode::PARTIAL_CONTENT, headers, content.slice(first..=last)).into_response()
}

#[tokio::test]
async fn one_request_serves_many_parts_for_a_limited_number_of_readers() {
    let content = Bytes::from(pattern(3 * PART_MAX + 5));
    let (file, served) = (file_of(&content), content.clone());
    let mock = Mock::start(move |request| range_of(&served, request)).await;
    let store = mock.store(KEYS, RoleVariables::new());
    assert!(read_from(&store, file, 0).await == content);
    assert_eq!(mock.headers("range"), [format!("bytes=0-{}", file.bytes - 1)]);

    let mut open = Vec::new();
    for _ in 0..=OPEN_MAX {
        open.push(store.downloads.open(&*store.backend, "folder/name".into(), file, 0).await.unwrap());
    }
    let ranges = mock.headers("range");
    assert_eq!(ranges[OPEN_MAX..], [format!("bytes=0-{}", file.bytes - 1), format!("bytes=0-{}", PART_MAX - 1)]);
}

#[tokio::test]
async fn a_part_that_fails_late_is_sent_again_without_the_others() {
    let has_failed = AtomicBool::new(false);
    let mock = Mock::start(move |request| {
        if query(request).contains("partNumber=2") && !has_failed.swap(true, Ordering::Relaxed) {
            // The client measures the age of a request with the real clock.
            std::thread::sleep(Duration::from_secs(6));
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        ok("<Result><UploadId>1</UploadId><ETag>1</ETag></Result>")
    })
    .await;
    let content = vec![0; PART as usize + 1];
    let stored =
        mock.store(KEYS, RoleVariables::new()).put(OWN, file_of(&content), mock.write("output", &content)).await;
    let sent = |part: &str| mock.requests.lock().iter().filter(|request| query(request).contains(part)).count();
    assert_eq!((stored, sent("partNumber=1"), sent("partNumber=2")), (Ok(()), 1, 2));
}

#[tokio::test]
async fn a_deletion_that_is_refused_inside_a_200_counts_by_its_code() {
    let faults =
        [("AccessDenied", Some(StoreFault::Denied)), ("InternalError", Some(StoreFault::Away)), ("NoSuchKey", None)];
    for (code, fault) in faults {
        let key = format!("night/{OWN}/probe-{}", NodeId(1));
        let error = format!("<Error><Key>{key}</Key><Code>{code}</Code><Message>hush</Message></Error>");
        let mock = Mock::start(move |_| ok(format!("<DeleteResult>{error}</DeleteResult>"))).await;
        let store = mock.store(KEYS, RoleVariables::new());
        store.probe(OWN, NodeId(1)).await;
        assert_eq!(store.fault(), fault, "{code}");
    }
}

#[tokio::test]
async fn a_403_means_a_missing_object_only_if_a_listing_lacks_it() {
    let object = "<Key>night/name</Key><Size>4</Size><LastModified>2024-01-01T00:00:00Z</LastModified>";
    let full_list = format!("<ListBucketResult><Contents>{object}</Contents></ListBucketResult>");
    let denied = Err(StoreFault::Denied);
    for (list, expected) in [(Some(EMPTY_LIST.to_owned()), Ok(false)), (Some(full_list), denied), (None, denied)] {
        let mock = Mock::start(move |request| match &list {
            Some(list) if query(request).contains("prefix=night") => ok(list),
            _ => StatusCode::FORBIDDEN.into_response(),
        })
        .await;
        let (store, file) = (mock.store(KEYS, RoleVariables::new()), file_of(b"text"));
        assert_eq!(store.has_own_copy(OWN, file).await, expected);
        assert_eq!(store.read(OWN, file, 0).await.map(|part| part.is_some()), expected);
        assert_eq!(store.fault(), expected.err());
    }
}

#[tokio::test]
async fn a_container_gets_its_keys_from_the_address_in_its_environment() {
    let keys = r#"{"AccessKeyId":"POD","SecretAccessKey":"key","Token":"t","Expiration":"2200-01-01T00:00:00Z"}"#;
    let mock = Mock::start(move |request| ok(if request.method == Method::GET { keys } else { "" })).await;
    let variables = settings::variables(|name| match name {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{}/keys", mock.url)),
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(mock.write("token", "proof").display().to_string()),
        _ => None,
    });
    let stored = mock.store(MACHINE, variables).put(OWN, file_of(b"text"), mock.write("output", "text")).await;
    assert_eq!(stored, Ok(()));
    let proofs = mock.headers("authorization");
    assert_matches!(&proofs[..], [token, signature] if token == "proof" && signature.contains("=POD/"));
}

#[tokio::test]
async fn a_machine_without_a_role_does_not_take_its_objects_for_missing() {
    let mock = Mock::start(|_| StatusCode::NOT_FOUND.into_response()).await;
    assert_eq!(
        mock.store(MACHINE, RoleVariables::new()).has_own_copy(OWN, file_of(b"text")).await,
        Err(StoreFault::Away)
    );
}
