//! One request to one node: its credentials, its time limit, and the meaning of a failure.
//!
//! Suppose that a command has 30 s `left` for a request, and asks a node that is frozen or cut off from the master. It
//! should try another node long before that time is up. So it gives the node only a *share* of the time, usually 3 s,
//! and sends that in the header `X-Timeout-Ms`. The client itself waits a little longer, by a *margin* of at most 1 s,
//! so that the node's own error can arrive. A `NodeFailure` then tells the caller whether another try makes sense.
//!
//! The share depends on the request:
//!
//! * A request that is not safe to repeat cannot move to another node, so its node gets all the time but the margin.
//! * A repeatable request gives its node half of the remaining time, and at most `share_max`. If the request is
//!   *hedged*, other nodes are asked concurrently, so the other half need not be kept for them.
//! * If the client has the setting `awaits_commit`, a repeatable write gives its node all the time but the margin,
//!   because a commit may be slow. The client moves on earlier only if the node appears to have lost the master.
//!
//! `ask` chooses the secret, `ask_at_best_address` chooses the address, and `exchange` sends the request and judges the
//! response.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use axum::http::{self, Method, header};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::client::legacy::connect::capture_connection;

use super::progress::{ExchangeProgress, undelivered};
use super::{Cluster, ONLY_CLUSTER, Reply, Request, bare, proxies, trust};
use crate::cluster::monitoring;
use crate::diagnostic::{Code, Diagnostic};
use crate::keys::idempotency;
use crate::tasks::parent;
use crate::trace_context::Span;

/// The reason why one node gave no usable response.
pub(super) enum NodeFailure {
    /// Another try would change nothing, or would not be safe.
    Final(Diagnostic),
    /// Another try may succeed. The request was certainly not executed, or is safe to repeat.
    Later(Diagnostic),
    /// The node did not respond.
    Unreached(Unreached),
}

impl NodeFailure {
    /// Returns true if the node may have executed the request.
    pub(super) fn maybe_applied(&self) -> bool {
        match self {
            Self::Final(why) | Self::Later(why) => why.maybe_applied,
            Self::Unreached(why) => why.sent,
        }
    }
}

/// The reason for a missing response.
#[derive(Default)]
pub(super) struct Unreached {
    pub(super) why: String,
    /// True if the request may have arrived.
    pub(super) sent: bool,
    /// True if the time ran out before a response arrived.
    pub(super) is_late: bool,
    /// True if the connection was neither accepted nor refused in time, as happens with a distant node.
    pub(super) is_far: bool,
    /// True if the time ran out during the lookup of the node's host name.
    pub(super) is_unresolved: bool,
    /// The remedy, if only the user can help: with a certificate, the address of a proxy, or a timeout.
    pub(super) remedy: Option<&'static str>,
    /// The time during which the transfer made progress, or this process was stopped. The caller may extend the
    /// request's timeout by this time.
    pub(super) gained: Duration,
}

impl Unreached {
    pub(super) fn new(why: String, sent: bool) -> Self {
        Self { why, sent, ..Self::default() }
    }

    fn broken(error: &(dyn std::error::Error + 'static), sent: bool) -> Self {
        let mut causes = std::iter::successors(Some(error), |error| error.source());
        let is_timeout = |error: &std::io::Error| error.kind() == std::io::ErrorKind::TimedOut;
        let is_far = !sent && causes.any(|cause| cause.downcast_ref().is_some_and(is_timeout));
        Self { is_far, remedy: trust::remedy(error), ..Self::new(root_cause(error), sent) }
    }

    /// Returns true if another try would most likely end in the same way: only the user can fix the cause, or the
    /// connection failed before the timeout and before anything was sent.
    pub(super) fn is_lasting(&self) -> bool {
        self.remedy.is_some() || (!self.sent && !self.is_late)
    }
}

impl Cluster {
    /// Sends a request to one node. A client with several secrets tries each in turn, because the node may have only
    /// one of them during a secret rotation.
    ///
    /// The future is boxed, because each crate that awaits an `async fn` compiles it again, with the whole HTTP client.
    pub(super) fn ask<'a>(
        &'a self,
        node: &'a str,
        request: &'a Request,
        left: Duration,
    ) -> BoxFuture<'a, Result<Reply, NodeFailure>> {
        Box::pin(async move {
            let Some(keyring) = self.credentials.keyring() else {
                return self.ask_at_best_address(node, request, left).await;
            };
            let (begin, mut tried) = (Instant::now(), 0);
            loop {
                let keys = keyring.keys();
                let answer = self.ask_at_best_address(node, request, left.saturating_sub(begin.elapsed())).await;
                tried += 1;
                let is_refused = matches!(&answer, Err(NodeFailure::Final(why)) if why.code == Code::Unauthorized);
                if !is_refused || tried >= keys.ids().len() {
                    return answer;
                }
                keyring.try_next_secret(&keys);
            }
        })
    }

    /// Sends a request to one node, at its own address or at the address that its signpost gives. A signpost is a local
    /// socket through which a node that requires HTTPS or a token tells the commands on its machine how to reach it
    /// (see `crate::signpost`).
    async fn ask_at_best_address(&self, node: &str, request: &Request, left: Duration) -> Result<Reply, NodeFailure> {
        let local_address = self.local_way(node).await;
        match self.exchange(node, local_address.as_deref().unwrap_or(node), request, left).await {
            Err(NodeFailure::Unreached(why)) => {
                // The node may have restarted with another address, so the next try reads its signpost again.
                self.local.iter().for_each(|local| local.forget(node));
                Err(NodeFailure::Unreached(why))
            }
            // A starting node accepts connections before it has a signpost. If it has refused the request for lack of
            // HTTPS or a token, and its signpost has appeared since, the next try uses the address from the signpost.
            Err(NodeFailure::Final(why))
                if local_address.is_none() && why.is_protected() && self.local_way(node).await.is_some() =>
            {
                Err(NodeFailure::Later(why))
            }
            answer => answer,
        }
    }

    /// Returns the address at which this client reaches a node on its own machine that requires HTTPS or a token.
    pub(super) async fn local_way(&self, node: &str) -> Option<String> {
        self.local.as_ref()?.way_to(bare(node), &self.credentials).await
    }

    /// Sends a request to a node at the address `at`, and reads the response.
    async fn exchange(&self, node: &str, at: &str, request: &Request, left: Duration) -> Result<Reply, NodeFailure> {
        // Divide the time, by the rules in the module's header. With 30 s left, a repeatable request usually has a
        // margin of 1 s, a share of 3 s, and a timeout of 4 s.
        let margin = MARGIN_MAX.min(left / 4).min(self.share_max / 2);
        // The most that a repeatable request spends on this node. The rest is kept for other nodes.
        let time_for_this_node = if self.is_hedged { left - margin / 4 } else { left / 2 };
        let usual_share = if request.is_repeatable { time_for_this_node.min(self.share_max) } else { left - margin };
        // `timeout` is the time for which this client waits without progress. It includes `request.wait`, for which a
        // long poll asks the node to hold back its response.
        let timeout =
            if request.is_repeatable { request.wait.saturating_add(usual_share + margin).min(left) } else { left };
        // In HTTP's terms, a "safe" method is one that only reads.
        let awaits_commit = self.awaits_commit && request.is_repeatable && !request.method.is_safe();
        let share = if awaits_commit { left - margin } else { usual_share };

        // Prepare the message, and the ways to give up on it.
        let mut message = self.message(request, at, share).map_err(NodeFailure::Final)?;
        let is_without_token = !message.headers().contains_key(header::AUTHORIZATION);
        let named_cluster = message.headers().get(ONLY_CLUSTER).cloned();
        let (uptime_at_request, connection) = (tenure_platform::uptime(), capture_connection(&mut message));
        let mut progress = ExchangeProgress::new(request.body.len());
        let late_error = |limit: Duration| {
            // Once a connection exists, the request may have arrived.
            let sent = connection.connection_metadata().is_some();
            let is_unresolved = !sent && self.names.is_pending(at);
            let what = if is_unresolved { "no answer from the name server" } else { "no answer" };
            Unreached { is_late: true, is_unresolved, ..Unreached::new(format!("{what} within {limit:.1?}"), sent) }
        };
        let (begin, mut outage) = (Instant::now(), None);
        // Normally, the client gives up after `timeout` without progress, and this future is ready immediately. A write
        // that awaits its commit must wait longer, so it gives up only when this future also shows that the node is
        // unhealthy. Either the node fails a read, whose error becomes `outage`, or the write's own connection delivers
        // nothing. The reads cannot show the latter, because they use another connection.
        let unhealthy = async {
            if awaits_commit {
                let loss = tokio::time::timeout(left, self.wait_for_loss_of_master(node, timeout));
                outage = tokio::select! {
                    loss = loss => loss.ok().flatten(),
                    () = undelivered(&connection, timeout / 2) => None,
                };
            }
        };

        // Three things can end the exchange: the response; a stalled transfer; and, if the client is strict about its
        // timeout, the end of the request's time. Otherwise a slow transfer may continue while it makes progress.
        let answer = tokio::select! {
            biased;
            answer = self.transfer(message) => answer,
            _ = join(progress.stalled(timeout, &connection, || Box::pin(self.is_alive(at))), unhealthy) => {
                Err(late_error(if awaits_commit { begin.elapsed() } else { timeout }))
            }
            () = tokio::time::sleep(left), if self.is_strict => Err(if progress.gained().is_zero() {
                late_error(left)
            } else {
                let why = format!("the transfer was not complete after {left:.1?}");
                let remedy = Some("on a slow connection, raise --timeout or leave it out");
                Unreached { why, remedy, ..late_error(left) }
            }),
        };

        // An exchange outlasts its limit by much only if this process was stopped, as by Ctrl-Z. No node is to blame
        // for that, so the caller gets the time back in `gained`, together with the time of a slow transfer.
        let limit = if awaits_commit { left } else { timeout };
        let overrun = begin.elapsed().saturating_sub(limit.saturating_add(progress.gained()));
        let gained = progress.gained() + if overrun > TIMER_DELAY_MAX { overrun } else { Duration::ZERO };
        let (head, body) = answer.map_err(|why| match outage {
            // The node has said why it cannot serve requests, which is more useful than a missing response.
            Some(outage) if why.is_late && progress.gained().is_zero() => {
                NodeFailure::Later(outage.maybe_applied(why.sent))
            }
            _ => NodeFailure::Unreached(Unreached { gained, ..why }),
        })?;

        // A response has arrived: from a proxy, a success, or an error of the node.
        if !proxies::is_from_node(request, &head, &body) {
            return Err(proxies::failure(node, &head, &body));
        }
        if head.status.as_u16() < 400 {
            if let (Some(choice), Some(cluster)) = (&self.choice, head.headers.get(ONLY_CLUSTER))
                && !choice.served(node, cluster)
            {
                return Err(NodeFailure::Unreached(Unreached::new(OTHER_CLUSTER.to_owned(), true)));
            }
            return Ok(Reply::new(head.status, head.headers, body, node.to_owned(), uptime_at_request));
        }
        let mut diagnostic = Diagnostic::from_problem(head.status.as_u16(), &body);
        if let (Code::WrongCluster, Some(choice), Some(named)) = (diagnostic.code, &self.choice, &named_cluster) {
            return Err(if choice.refused(node, named) {
                NodeFailure::Unreached(Unreached::new(OTHER_CLUSTER.to_owned(), false))
            } else {
                NodeFailure::Later(Diagnostic::new(Code::Unreachable, diagnostic.message))
            });
        }
        if diagnostic.code == Code::Unauthorized && is_without_token && self.credentials.has_token() {
            diagnostic = diagnostic.cause(format!("the token was not sent, because HTTP to {node} is not encrypted"));
        }
        let is_safe_to_retry = request.is_repeatable || !diagnostic.maybe_applied;
        if diagnostic.code.is_retryable() && is_safe_to_retry {
            return Err(NodeFailure::Later(diagnostic));
        }
        Err(NodeFailure::Final(diagnostic))
    }

    /// Sends a message and reads the whole response, without a time limit.
    async fn transfer(&self, message: http::Request<Full<Bytes>>) -> Result<(http::response::Parts, Bytes), Unreached> {
        let response = self.http.request(message).await;
        let (head, body) = response.map_err(|error| Unreached::broken(&error, !error.is_connect()))?.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await;
        Ok((head, body.map_err(|error| Unreached::broken(error.as_ref(), true))?.to_bytes()))
    }

    /// Sends reads to a node, with pauses between them, until one fails. A read needs the master but no disk, so it
    /// distinguishes a slow commit from a lost master. Each pause and its read take at most `period` together. Returns
    /// the node's explanation, if it gives one.
    async fn wait_for_loss_of_master(&self, node: &str, period: Duration) -> Option<Diagnostic> {
        let read = Request::get(idempotency::GET.path(()));
        loop {
            tokio::time::sleep(period / 4).await;
            match self.ask(node, &read, period / 4 * 3).await {
                Ok(_) => {}
                Err(NodeFailure::Later(why)) => return Some(why),
                Err(_) => return None,
            }
        }
    }

    /// Returns true if the node at this address responds to a short request.
    async fn is_alive(&self, at: &str) -> bool {
        let Ok(probe) = self.message(&Request::get(monitoring::LIVE.path(())), at, SHARE_MAX) else { return false };
        self.transfer(probe).await.is_ok_and(|(head, _)| head.status.is_success())
    }

    /// Returns the message for a node, with the credentials of this client.
    pub(super) fn message(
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
        // The attempt inside which this process runs. Tasks that it submits become children of its task.
        if let Some(value) = &self.parent {
            message.headers_mut().insert(parent::HEADER, value.clone());
        }
        // The id of the only cluster that may serve the request.
        if let Some(value) = &self.id {
            message.headers_mut().insert(crate::keys::kv::CLUSTER_ID, value.clone());
        }
        if let Some(choice) = &self.choice {
            message.headers_mut().insert(ONLY_CLUSTER, choice.header());
        }
        // The distributed trace that the request joins.
        for (name, value) in self.span.iter().flat_map(Span::headers) {
            message.headers_mut().insert(name, value);
        }
        Ok(message)
    }

    /// Returns the request to send. With `--stale`, a read gets the parameter `stale`, and a write is an error.
    fn checked_for_reads<'a>(&self, request: &'a Request) -> Result<Cow<'a, Request>, Diagnostic> {
        if !self.is_stale {
            return Ok(Cow::Borrowed(request));
        }
        if request.method != Method::GET {
            return Err(
                Diagnostic::new(Code::Usage, "--stale is only for commands that read").hint("leave out --stale")
            );
        }
        Ok(Cow::Owned(request.clone().parameter("stale", "")))
    }
}

/// Returns the innermost error of a chain: "connection refused" says more than "client error".
pub(super) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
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

/// The reason why a client skips a node.
const OTHER_CLUSTER: &str = "it belongs to another cluster than the one that this client uses";

/// The usual maximum time that one node may search for the master before another node is asked.
pub(super) const SHARE_MAX: Duration = Duration::from_secs(3);

/// Maximum time that a node may take beyond the time that it was given.
pub(super) const MARGIN_MAX: Duration = Duration::from_secs(1);

/// The longest delay of a timer that is attributed to a busy machine, and not to a stop of this process.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(1);

/// Maximum size of a response in bytes. A batch of task views can be long.
pub(super) const BODY_MAX: usize = 64 * 1024 * 1024;
