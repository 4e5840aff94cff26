//! The HTTP client of the command line and of the tests. It reaches a cluster through any node that answers.
//!
//! # Invariants
//!
//! * A request that may have been carried out is sent again only if it is safe to repeat: a read, or a write with a
//!   once key.
//! * If every node refuses the connection, the request fails at once (but see [`Cluster::patient`]). The error names
//!   every address that was tried, with the reason.
//! * A request that is safe to repeat leaves a frozen node after seconds, and continues at another one.
//! * An answer has a maximum size.

mod connector;
mod credentials;
mod download;
mod local;
pub mod pages;
mod silence;
mod trust;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::http::{self, HeaderMap, HeaderValue, Method, StatusCode, header};
use bytes::Bytes;
use connector::Connector;
pub use credentials::Credentials;
pub use download::Download;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use local::LocalNodes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use silence::Silence;

use super::types::{Document, Task};
use crate::diagnostic::{Code, Diagnostic};
use crate::problem::ONLY_HTTPS;
use crate::trace_context;

/// A client for the nodes of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Cluster {
    nodes: Arc<[String]>,
    /// The index of the node that is asked first: usually the one that answered last.
    preferred: Arc<AtomicUsize>,
    http: Client<Connector, Full<Bytes>>,
    credentials: Credentials,
    local: Option<Arc<LocalNodes>>,
    timeout: Duration,
    is_patient: bool,
    is_stale: bool,
    silence: Option<Silence>,
    traceparent: Option<HeaderValue>,
}

/// A request, not yet bound to a node.
#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    is_repeatable: bool,
    /// Time that a good answer may take because the node waits for something.
    wait: Duration,
}

/// An answer with a status below 400.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The address of the node that answered.
    pub node: String,
}

impl Cluster {
    /// Creates a client for addresses that a user has written at `place`, for example a flag. An address without a port
    /// is refused, because HTTP would use port 80.
    ///
    /// # Errors
    ///
    /// If an address is invalid.
    pub fn checked(nodes: Vec<String>, place: &str) -> Result<Self, Diagnostic> {
        for node in &nodes {
            connector::check(bare(node)).map_err(|why| {
                let what = format!("the address `{}` of {place} cannot be used: {why}", node.escape_debug());
                Diagnostic::new(Code::Usage, what).hint(format!("write HOST:PORT, for example {DEFAULT_NODE}"))
            })?;
        }
        Ok(Self::new(nodes))
    }

    /// Creates a client for exactly these addresses: `host:port`, `https://host:port`, or `unix:PATH` for a socket.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = String>) -> Self {
        Self {
            nodes: nodes.into_iter().map(|node| bare(&node).to_owned()).collect(),
            preferred: Arc::default(),
            http: client(&Credentials::default()),
            credentials: Credentials::default(),
            local: None,
            timeout: Duration::from_secs(10),
            is_patient: false,
            is_stale: false,
            silence: None,
            traceparent: None,
        }
    }

    /// Creates a client for the node of this machine: the one at [`DEFAULT_NODE`], or else one with that port at another
    /// address. Root and the user of the node need no credentials, because they reach its Unix socket.
    #[must_use]
    pub fn of_this_machine() -> Self {
        Self { local: Some(Arc::new(LocalNodes::new(true))), ..Self::new([DEFAULT_NODE.to_owned()]) }
    }

    /// Lets a loopback address also stand for a node that speaks HTTPS. Root and the user of the node reach it at its
    /// Unix socket, unless they have a token or the node requires one. Other clients need its authority.
    #[must_use]
    pub fn or_local(self) -> Self {
        Self { local: Some(Arc::new(LocalNodes::new(false))), ..self }
    }

    /// Lets submissions join the trace that the environment of this process names, if it names one.
    #[must_use]
    pub fn in_trace(mut self) -> Self {
        self.traceparent = std::env::var(trace_context::VARIABLE).ok().and_then(|span| span.try_into().ok());
        self
    }

    /// Sends these credentials. If they have an authority, nodes on other machines are asked with HTTPS.
    #[must_use]
    pub fn with(mut self, credentials: Credentials) -> Self {
        self.http = client(&credentials);
        self.credentials = credentials;
        self
    }

    /// Sets the time after which a request gives up.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Lets requests read the data of a single node, even without a quorum. Requests that change anything are then
    /// refused.
    #[must_use]
    pub fn stale(mut self, is_stale: bool) -> Self {
        self.is_stale = is_stale;
        self
    }

    /// Returns the time after which a request gives up.
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.timeout
    }

    /// Returns a client with a timeout that is longer by `wait`, for a request whose good answer may take that long:
    /// see [`Request::waits`].
    #[must_use]
    pub fn waiting(&self, wait: Duration) -> Self {
        self.clone().timeout(self.timeout.saturating_add(wait))
    }

    /// Keeps trying until the timeout, even if every address refuses. For clusters that are expected to come back.
    #[must_use]
    pub fn patient(mut self) -> Self {
        self.is_patient = true;
        self
    }

    /// Calls `note` with a message when no node has answered for 3 s, once until a node answers again.
    #[must_use]
    pub fn noting(mut self, note: impl Fn(String) + Send + Sync + 'static) -> Self {
        self.silence = Some(Silence::new(note));
        self
    }

    /// Also asks these addresses, if its own ones do not answer.
    #[must_use]
    pub fn also(mut self, others: impl IntoIterator<Item = String>) -> Self {
        let mut nodes = self.nodes.to_vec();
        for other in others {
            if !nodes.iter().any(|node| node == bare(&other)) {
                nodes.push(bare(&other).to_owned());
            }
        }
        self.nodes = nodes.into();
        self
    }

    /// Returns the addresses.
    #[must_use]
    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// Reads JSON.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn get<T: DeserializeOwned>(&self, path: impl Into<String>) -> Result<T, Diagnostic> {
        self.send(Request::get(path)).await?.json()
    }

    /// Reads JSON from a path whose answer may take as long as `wait`, because the node waits for something. The
    /// timeout of this client does not include that time.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn wait<T: DeserializeOwned>(&self, path: impl Into<String>, wait: Duration) -> Result<T, Diagnostic> {
        self.waiting(wait).send(Request::get(path).waits(wait)).await?.json()
    }

    /// Posts JSON that carries once keys, so that the request can be sent again.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: impl Into<String>,
        body: &impl Serialize,
    ) -> Result<T, Diagnostic> {
        self.send(Request::post(path).json(body).repeatable()).await?.json()
    }

    /// Waits until a task has ended, for as long as it takes, and returns it.
    ///
    /// # Errors
    ///
    /// See [`Cluster::send`].
    pub async fn ended(&self, task: &str) -> Result<Document<Task>, Diagnostic> {
        loop {
            let path = format!("/v1/tasks/{task}?wait={}s", TURN.as_secs());
            let view: Document<Task> = self.wait(path, TURN).await?;
            if view.is_final {
                return Ok(view);
            }
        }
    }

    /// Sends a request to one node after the other until one answers.
    ///
    /// # Errors
    ///
    /// The last error that a node answered, or that no node was reached. `maybe_applied` is true if the request may
    /// have been carried out.
    pub async fn send(&self, request: Request) -> Result<Reply, Diagnostic> {
        let begin = Instant::now();
        let mut answered: Option<Diagnostic> = None;
        let mut failing_since = None;
        for round in 0u32.. {
            let mut unreached = Vec::with_capacity(self.nodes.len());
            let first = self.preferred.load(Ordering::Relaxed);
            for step in 0..self.nodes.len() {
                let place = (first + step) % self.nodes.len();
                let left = self.timeout.saturating_sub(begin.elapsed());
                if left.is_zero() {
                    break;
                }
                match self.ask(&self.nodes[place], &request, left).await {
                    Ok(reply) => {
                        self.preferred.store(place, Ordering::Relaxed);
                        self.silence.iter().for_each(Silence::end);
                        return Ok(reply);
                    }
                    Err(Failure::Final(diagnostic)) => return Err(diagnostic),
                    // Another node may be on the side of a network partition that has a quorum.
                    Err(Failure::Later(diagnostic)) => answered = Some(diagnostic),
                    Err(Failure::Unreached(why)) => {
                        // The next request begins with another node, because it may have less time than this one.
                        self.preferred.store((place + 1) % self.nodes.len(), Ordering::Relaxed);
                        let is_final = why.sent && !request.is_repeatable;
                        unreached.push((&*self.nodes[place], why));
                        if is_final {
                            return Err(self.unanswered(&unreached));
                        }
                    }
                }
                let silent = failing_since.get_or_insert_with(Instant::now).elapsed();
                if let Some(silence) = &self.silence {
                    let why = answered.as_ref().map(|why| why.message.clone());
                    let why = why.unwrap_or_else(|| self.unreachable(&unreached).message);
                    silence.lasts(silent, &why, self.timeout.saturating_sub(begin.elapsed()));
                }
            }
            let is_hopeless = unreached.iter().filter(|(_, why)| !why.sent).count() == self.nodes.len();
            let pause = backoff(round);
            let is_over = (is_hopeless && !self.is_patient) || begin.elapsed() + pause >= self.timeout;
            if !is_over {
                tokio::time::sleep(pause).await;
            }
            // A last round without enough time would give a less useful error than this round.
            if is_over || begin.elapsed() + ROUND_MIN >= self.timeout {
                return Err(answered.unwrap_or_else(|| self.unreachable(&unreached)));
            }
        }
        unreachable!("the loop ends by returning")
    }

    /// Asks exactly one node, once.
    ///
    /// # Errors
    ///
    /// The error that the node answered, or that the node was not reached.
    pub async fn send_to(&self, node: &str, request: Request) -> Result<Reply, Diagnostic> {
        self.ask(node, &request, self.timeout).await.map_err(|failure| match failure {
            Failure::Final(diagnostic) | Failure::Later(diagnostic) => diagnostic,
            Failure::Unreached(why) => {
                let is_open = why.sent && !request.is_repeatable;
                if is_open { self.unanswered(&[(node, why)]) } else { self.unreachable(&[(node, why)]) }
            }
        })
    }

    /// Asks one node. A client with several secrets proves one after the other, because the node may have only one of
    /// them while the secret is replaced.
    async fn ask(&self, node: &str, request: &Request, left: Duration) -> Result<Reply, Failure> {
        let Some(keyring) = self.credentials.keyring() else { return self.reach(node, request, left).await };
        let (begin, mut tried) = (Instant::now(), 0);
        loop {
            let keys = keyring.keys();
            let answer = self.reach(node, request, left.saturating_sub(begin.elapsed())).await;
            tried += 1;
            let is_refused = matches!(&answer, Err(Failure::Final(why)) if why.code == Code::Unauthorized);
            if !is_refused || tried >= keys.ids().len() {
                return answer;
            }
            keyring.try_next_secret(&keys);
        }
    }

    /// Asks one node at its address, or on the way that its signpost names.
    async fn reach(&self, node: &str, request: &Request, left: Duration) -> Result<Reply, Failure> {
        let way = self.local_way(node).await;
        match self.exchange(node, way.as_deref().unwrap_or(node), request, left).await {
            Err(Failure::Unreached(why)) => {
                self.local.iter().for_each(|local| local.forget(node));
                Err(Failure::Unreached(why))
            }
            // A node that starts accepts connections before it has a signpost.
            Err(Failure::Final(why)) if way.is_none() && is_protected(&why) && self.local_way(node).await.is_some() => {
                Err(Failure::Later(why))
            }
            answer => answer,
        }
    }

    /// Returns the address at which this client reaches a protected node on its own machine.
    async fn local_way(&self, node: &str) -> Option<String> {
        self.local.as_ref()?.way_to(bare(node), &self.credentials).await
    }

    /// Sends a request to a node at the address `at`, and reads the answer.
    async fn exchange(&self, node: &str, at: &str, request: &Request, left: Duration) -> Result<Reply, Failure> {
        // The node gives up on the cluster before this client gives up on the node, because the node's error says
        // more than a missing answer. A repeatable request does not stay with one node for long, as that node may be
        // frozen.
        let margin = MARGIN_MAX.min(left / 4);
        let share = if request.is_repeatable { (left / 2).min(SHARE_MAX) } else { left - margin };
        let patience = if request.is_repeatable { request.wait.saturating_add(share + margin).min(left) } else { left };
        let message = self.message(request, at, share).map_err(Failure::Final)?;
        let is_anonymous = !message.headers().contains_key(header::AUTHORIZATION);
        let broken = |error: &(dyn std::error::Error + 'static), sent| {
            Failure::Unreached(Unreached { why: root_cause(error), sent, is_late: false, remedy: trust::remedy(error) })
        };
        let exchange = async {
            let response = self.http.request(message).await.map_err(|error| broken(&error, !error.is_connect()))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, BODY_MAX).collect().await.map_err(|error| broken(error.as_ref(), true))?;
            Ok((head, body.to_bytes()))
        };
        let (head, body) = tokio::time::timeout(patience, exchange).await.map_err(|_| {
            let why = format!("no answer within {patience:.1?}");
            Failure::Unreached(Unreached { why, sent: true, is_late: true, remedy: None })
        })??;
        if head.status.as_u16() < 400 {
            return Ok(Reply { status: head.status, headers: head.headers, body, node: node.to_owned() });
        }
        let mut diagnostic = Diagnostic::from_problem(head.status.as_u16(), &body);
        if diagnostic.code == Code::Unauthorized && is_anonymous && self.credentials.has_token() {
            diagnostic = diagnostic.cause(format!("the token was not sent, because HTTP to {node} is not encrypted"));
        }
        let is_safe = request.is_repeatable || !diagnostic.maybe_applied;
        if diagnostic.code.is_retryable() && is_safe {
            return Err(Failure::Later(diagnostic));
        }
        Err(Failure::Final(diagnostic))
    }

    /// Returns the message for a node, with the credentials of this client.
    fn message(
        &self,
        request: &Request,
        node: &str,
        share: Duration,
    ) -> Result<http::Request<Full<Bytes>>, Diagnostic> {
        let origin = self.credentials.origin(bare(node));
        let mut message = self.checked_for_reads(request)?.to_http(&origin, share)?;
        if let Some(value) = self.credentials.header(message.uri()) {
            message.headers_mut().insert(header::AUTHORIZATION, value);
        }
        if let Some(span) = &self.traceparent {
            message.headers_mut().insert(trace_context::HEADER, span.clone());
        }
        Ok(message)
    }

    /// Returns the request. With `--stale`, it asks for the data of a single node, and only reads are allowed.
    fn checked_for_reads<'a>(&self, request: &'a Request) -> Result<Cow<'a, Request>, Diagnostic> {
        if !self.is_stale {
            return Ok(Cow::Borrowed(request));
        }
        if request.method != Method::GET {
            return Err(Diagnostic::new(Code::Usage, "--stale is only for verbs that read").hint("leave out --stale"));
        }
        let link = if request.path.contains('?') { '&' } else { '?' };
        Ok(Cow::Owned(Request { path: format!("{}{link}stale", request.path), ..request.clone() }))
    }

    /// Returns the error for a request that the last node received but did not answer.
    fn unanswered(&self, unreached: &[(&str, Unreached)]) -> Diagnostic {
        let is_late = unreached.last().is_some_and(|(_, why)| why.is_late);
        let what = if is_late { "no answer in time" } else { "the connection broke before the answer came" };
        let diagnostic = Diagnostic::new(Code::Deadline, what).hint("check if it was done before you repeat it");
        with_causes(diagnostic, unreached).maybe_applied(true)
    }

    fn unreachable(&self, unreached: &[(&str, Unreached)]) -> Diagnostic {
        let is_late = unreached.iter().any(|(_, why)| why.is_late);
        let diagnostic = match (is_late, &*self.nodes) {
            (true, _) => Diagnostic::new(Code::Deadline, "no answer in time")
                .hint("the node may be frozen or disconnected; choose another one with --node"),
            (false, nodes) => {
                let message = match nodes {
                    [one] => format!("no node was reached at {one}"),
                    nodes => format!("none of {} nodes was reached", nodes.len()),
                };
                Diagnostic::new(Code::Unreachable, message).hint(
                    "is it running? start a cluster with `tenure dev`, or name a node with --node HOST:PORT (its HTTP address)",
                )
            }
        };
        let remedy = unreached.iter().find_map(|(_, why)| why.remedy);
        with_causes(remedy.into_iter().fold(diagnostic, Diagnostic::hint), unreached)
    }
}

/// Returns true if a node has refused a request because it wants HTTPS or a token.
fn is_protected(refusal: &Diagnostic) -> bool {
    refusal.code == Code::Unauthorized || refusal.message == ONLY_HTTPS
}

fn with_causes(diagnostic: Diagnostic, unreached: &[(&str, Unreached)]) -> Diagnostic {
    unreached.iter().fold(diagnostic, |diagnostic, (node, why)| diagnostic.cause(format!("{node}  {}", why.why)))
}

impl Request {
    /// Reads a path.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Self {
        Self { is_repeatable: true, ..Self::new(Method::GET, path) }
    }

    /// Writes to a path. The request is sent again only if it was certainly not carried out, or if it is
    /// [`Request::repeatable`].
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            is_repeatable: false,
            wait: Duration::ZERO,
        }
    }

    /// Posts to a path.
    #[must_use]
    pub fn post(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path)
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(mut self, value: &impl Serialize) -> Self {
        self.body = serde_json::to_vec(value).expect("requests are plain data").into();
        self.header("content-type", "application/json")
    }

    /// Sets a body of plain bytes.
    #[must_use]
    pub fn bytes(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.header("content-type", "application/octet-stream")
    }

    /// Adds a header. A value that no header can hold is refused when the request is sent.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Marks the request as safe to repeat, because it carries a once key or has the same effect each time.
    #[must_use]
    pub fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// Sets the time that a good answer may take because the request asks the node to wait for something.
    #[must_use]
    pub fn waits(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    fn to_http(&self, origin: &str, share: Duration) -> Result<http::Request<Full<Bytes>>, Diagnostic> {
        let mut message = http::Request::builder()
            .method(self.method.clone())
            .uri(format!("{origin}{}", self.path))
            .header("x-timeout-ms", share.as_millis().to_string())
            .body(Full::new(self.body.clone()))
            .map_err(|error| Diagnostic::new(Code::Usage, format!("`{origin}` is not an address: {error}")))?;
        for (name, value) in &self.headers {
            let value = HeaderValue::from_str(value).map_err(|_| {
                Diagnostic::new(Code::Usage, format!("`{}` cannot be sent in an HTTP header", value.escape_debug()))
            })?;
            message.headers_mut().insert(*name, value);
        }
        Ok(message)
    }
}

impl Reply {
    /// Parses the body as JSON.
    ///
    /// # Errors
    ///
    /// If the body is not the JSON of a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Diagnostic> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Diagnostic::new(Code::Internal, format!("{} sent invalid JSON: {error}", self.node)))
    }

    /// Returns a header as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// The reason why one node gave no usable answer.
enum Failure {
    /// Another try would change nothing, or would not be safe.
    Final(Diagnostic),
    /// Another try may succeed. The request was certainly not carried out, or is safe to repeat.
    Later(Diagnostic),
    /// No answer.
    Unreached(Unreached),
}

/// The reason for a missing answer.
struct Unreached {
    why: String,
    /// True if the request may have arrived.
    sent: bool,
    /// True if the time ran out.
    is_late: bool,
    /// The remedy, if the node runs and this client did not accept its certificate.
    remedy: Option<&'static str>,
}

/// Escapes a part of a path or query: every character that has a meaning there.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

/// Creates the client for the connections with these credentials.
fn client(credentials: &Credentials) -> Client<Connector, Full<Bytes>> {
    let connector = Connector::new(credentials.trust().cloned());
    Client::builder(TokioExecutor::new()).pool_idle_timeout(Duration::from_secs(30)).build(connector)
}

/// Returns an address without `http://` and a final slash.
fn bare(node: &str) -> &str {
    node.trim_start_matches("http://").trim_end_matches('/')
}

/// Returns the innermost error of a chain: "connection refused" says more than "client error".
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    let text = match inner.downcast_ref::<std::io::Error>().map(std::io::Error::kind) {
        Some(std::io::ErrorKind::ConnectionRefused) => "connection refused".to_owned(),
        _ => inner.to_string(),
    };
    text.chars().take(200).collect()
}

/// Returns the pause after a round: at most 20 ms at first, later at most 500 ms. It is random, so that many clients
/// do not return at the same time.
fn backoff(round: u32) -> Duration {
    let full = (20u64 << round.min(5)).min(500);
    Duration::from_millis(full / 2 + rand::random_range(0..=full / 2))
}

/// The address at which `tenure node` serves HTTP by default.
pub const DEFAULT_NODE: &str = "127.0.0.1:7480";

/// Time that one request for the end of a task waits at a node.
const TURN: Duration = Duration::from_secs(2);

/// Maximum time that one node may search for the master before another node is asked.
const SHARE_MAX: Duration = Duration::from_secs(3);

/// Maximum time that a node may take beyond the time that it was given.
const MARGIN_MAX: Duration = Duration::from_secs(1);

/// Minimum time that must be left to ask all nodes once more.
const ROUND_MIN: Duration = Duration::from_millis(100);

/// Maximum size of an answer in bytes. A batch of task views can be long.
const BODY_MAX: usize = 64 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn refused_connections_name_every_address_and_exit_with_3() {
        // Bound, so that no other process can listen on these ports, but not listening.
        let sockets = [(); 2].map(|()| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        });
        let [one, two] = sockets.each_ref().map(|socket| socket.local_addr().unwrap().to_string());
        let error = Cluster::new([one.clone(), two.clone()]).get::<Value>("/v1/status").await.unwrap_err();
        assert_eq!(error.code.exit(), 3);
        assert_eq!(error.causes, [format!("{one}  connection refused"), format!("{two}  connection refused")]);
        assert!(!error.maybe_applied);
        let patient = Cluster::new([one, two]).timeout(Duration::from_secs(1)).patient();
        assert_eq!(
            patient.get::<Value>("/v1/status").await.unwrap_err().causes,
            error.causes,
            "the last round is a whole one"
        );
    }

    #[tokio::test]
    async fn a_write_that_may_have_arrived_is_not_sent_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = listener.local_addr().unwrap().to_string();
        let accepted = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = [0; 64];
            tokio::io::AsyncReadExt::read(&mut stream, &mut head).await.unwrap();
            drop(stream);
            listener
        });
        let error = Cluster::new([node]).send(Request::post("/v1/tasks")).await.unwrap_err();
        assert!(error.maybe_applied && error.code == Code::Deadline, "{error:?}");
        drop(accepted.await.unwrap());
    }

    #[tokio::test]
    async fn a_node_that_says_nothing_costs_a_part_of_the_time_and_is_not_asked_first_again() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let well = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [&silent, &well].map(|node| node.local_addr().unwrap().to_string());
        let router = axum::Router::new().route("/v1/status", axum::routing::get(async || "{}"));
        let served = tokio::spawn(async move { axum::serve(well, router).await });
        let cluster = Cluster::new(nodes).timeout(Duration::from_secs(20));
        cluster.get::<Value>("/v1/status").await.unwrap();
        let asked = silent.accept().await;
        cluster.get::<Value>("/v1/status").await.unwrap();
        let again = tokio::time::timeout(Duration::ZERO, silent.accept()).await;
        assert!(asked.is_ok() && again.is_err(), "it was asked first again");
        served.abort();
    }

    #[test]
    fn further_addresses_follow_the_first_ones_and_none_is_asked_twice() {
        let cluster = Cluster::new(["a:1".to_owned()]).also(["http://b:1/".to_owned(), "a:1".to_owned()]);
        assert_eq!(cluster.also(["b:1".to_owned()]).nodes(), ["a:1", "b:1"]);
    }

    #[test]
    fn paths_escape_what_has_a_meaning() {
        assert_eq!(escape("a/b c?ü"), "a%2Fb%20c%3F%C3%BC");
    }
}
