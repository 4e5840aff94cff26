//! Failover: a request is sent to each node in turn, until a node responds or the time has run out.
//!
//! One pass over all nodes is a *round*. The *preferred* node is asked first, and is usually the node that responded
//! last. `left` is the time that remains of the request's timeout. A *long poll* is a read that the node holds open
//! until something changes, for at most the request's `wait`.
//!
//! A *try* is one request to one node, and all tries end in `ask`. The other `ask_…` methods add a precaution:
//!
//! * `ask_if_up` first checks that the node is alive, if the request must not be sent twice.
//! * `ask_with_key` sends a write with the idempotency key that this client has chosen for it.
//! * `ask_briefly` limits the first try of a long poll, so that time is left for the other nodes.
//! * `ask_patiently` gives a write all the remaining time, after an earlier try was not committed in time.
//!
//! A try fails with a `NodeFailure`: `Final` if a retry is useless or unsafe, `Later` if a retry may succeed, and
//! `Unreached` if the node did not respond. In the last case, `sent` says that the request may have arrived, `is_late`
//! that the time ran out, and `remedy` holds advice if only the user can help, for example with a certificate.
//!
//! A refusal of the token is the exception among the `Final` failures. A node that was started with an empty disk and
//! without `--join` forms a cluster of its own, which knows no tokens. So the request moves to the other nodes, and
//! the refusal is final when a majority of the addresses has refused, or when a node refuses again in the next round.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tenure_protocol::backoff::Backoff;

use super::exchange::{NodeFailure, Unreached};
use super::idempotency::WriteIdentity;
use super::silence::Silence;
use super::{Cluster, LONG_POLL, Reply, Request};
use crate::cluster::{monitoring, status};
use crate::diagnostic::{Code, Diagnostic};

impl Cluster {
    /// Sends a request to each node in turn until a node responds.
    ///
    /// # Errors
    ///
    /// The last error that a node returned, or that no node was reached. `maybe_applied` is true if the request may
    /// have been executed.
    pub async fn send<A>(&self, request: Request<A>) -> Result<Reply<A>, Diagnostic> {
        // `answering` only changes the response type, so that the code in between needs no type parameter.
        self.send_raw(request.answering(), &mut false).await.map(Reply::answering)
    }

    /// Sends a write that has an idempotency key. If a later try is rejected, the error still reports that an earlier
    /// try may have succeeded.
    pub(super) async fn send_once<A>(&self, request: Request<A>) -> Result<Reply<A>, Diagnostic> {
        // `send_raw` sets this if any try may have been executed.
        let mut maybe_applied = false;
        let sent = self.send_raw(request.repeatable().answering(), &mut maybe_applied).await;
        sent.map(Reply::answering).map_err(|error| error.maybe_applied(maybe_applied))
    }

    /// Does the work of [`Cluster::send`]. It has no type parameter, so it is compiled once. Sets `maybe_applied` if a
    /// failed try may have been executed.
    async fn send_raw(&self, request: Request, maybe_applied: &mut bool) -> Result<Reply, Diagnostic> {
        self.names.prepare(&self.nodes);
        if !request.gets_key {
            return self.send_in_turn(request, None, maybe_applied).await;
        }
        let mut identity = WriteIdentity::random();
        let sent = Box::pin(self.send_in_turn(request, Some(&mut identity), maybe_applied)).await;
        sent.map_err(|error| identity.explain(error))
    }

    /// Tries the nodes in rounds, beginning with the preferred one, and pauses after each round. It ends with the first
    /// success, with an error that a retry cannot fix, with an error after which a retry is not safe, or when the time
    /// has run out. `identity` is the random idempotency key of a write, if the client has chosen one.
    async fn send_in_turn(
        &self,
        request: Request,
        mut identity: Option<&mut WriteIdentity>,
        maybe_applied: &mut bool,
    ) -> Result<Reply, Diagnostic> {
        let mut begin = Instant::now();
        let mut last_node_error: Option<Diagnostic> = None;
        let mut failing_since = None;
        // The indexes of the nodes that have refused the token, and the last refusal.
        let (mut refusing_nodes, mut token_refusal) = (BTreeSet::new(), None);
        // A write that is safe to repeat, and does not ask the node to wait for anything.
        let is_repeatable_write = request.is_repeatable && !request.method.is_safe() && request.wait.is_zero();
        // True once a node has said that a try was not committed in time.
        let mut has_slow_commit = false;
        for round in 0u32.. {
            let mut unreached = Vec::with_capacity(self.nodes.len());
            let first_index = self.preferred.load(Ordering::Relaxed);
            for offset in 0..self.nodes.len() {
                let index = (first_index + offset) % self.nodes.len();
                let left = self.timeout.saturating_sub(begin.elapsed());
                if left.is_zero() {
                    break;
                }

                // Make one try.
                let (node, mut is_repeatable) = (&self.nodes[index], request.is_repeatable);
                let answer = match identity.as_deref_mut() {
                    Some(identity) => self.ask_with_key(index, (&request, identity), left, &mut is_repeatable).await,
                    None if round == 0 && offset == 0 && self.nodes.len() > 1 && is_long_poll(&request) => {
                        self.ask_briefly(node, &request, left).await
                    }
                    None if is_repeatable_write && has_slow_commit => self.ask_patiently(node, &request, left).await,
                    None => self.ask_if_up(index, &request, left).await,
                };
                *maybe_applied |= answer.as_ref().is_err_and(NodeFailure::maybe_applied);

                // Return its result, or note the failure for the end of the round.
                match answer {
                    Ok(reply) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        self.is_preferred_up.store(true, Ordering::Relaxed);
                        self.silence.iter().for_each(Silence::end);
                        return Ok(reply);
                    }
                    Err(NodeFailure::Final(mut why)) if refuses_token(&why) => {
                        let has_refused_before = !refusing_nodes.insert(index);
                        if has_refused_before || refusing_nodes.len() > self.nodes.len() / 2 {
                            why.maybe_applied = *maybe_applied && !request.method.is_safe();
                            return Err(why);
                        }
                        token_refusal = Some(why);
                        continue;
                    }
                    Err(NodeFailure::Final(diagnostic)) => return Err(diagnostic),
                    // Another node may be on the side of a network partition that has a quorum.
                    Err(NodeFailure::Later(diagnostic)) => {
                        has_slow_commit |= diagnostic.code == Code::NoQuorum;
                        last_node_error = Some(diagnostic);
                    }
                    Err(NodeFailure::Unreached(why)) => {
                        // `gained` is the time in which the transfer made progress, or in which this process was
                        // stopped. It does not count against the timeout, unless the client has a strict deadline. This
                        // applies only in the first round, so that a connection that keeps breaking ends the request.
                        if round == 0 && !self.is_strict {
                            begin += why.gained;
                        }
                        // The next request begins with another node, because that request may be too short to wait for
                        // this node first. But a node is not at fault, and stays preferred, if the timeout ended before
                        // the wait that the request had asked for.
                        let is_at_fault = !(why.is_late && left <= request.wait);
                        self.preferred.store((index + usize::from(is_at_fault)) % self.nodes.len(), Ordering::Relaxed);
                        self.is_preferred_up.store(false, Ordering::Relaxed);

                        // The request may have been executed, and must not be executed twice. So no other node is
                        // tried.
                        let is_retry_unsafe = why.sent && !is_repeatable;
                        // The last try may have had little time, and an earlier response then says more.
                        let outage = last_node_error
                            .as_ref()
                            .filter(|it| is_retry_unsafe && why.is_late && it.code == Code::NoQuorum);
                        let outage = outage.map(|it| with_total_wait(it.clone(), begin.elapsed()).maybe_applied(true));
                        unreached.push((&*self.nodes[index], why));
                        if is_retry_unsafe {
                            return Err(outage.unwrap_or_else(|| self.unanswered(&unreached)));
                        }
                    }
                }

                let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
                // `Silence` tells the user when no node has responded for a while.
                if let Some(silence) = &self.silence {
                    let why = last_node_error.as_ref().map(|why| why.message.clone());
                    let why = why.unwrap_or_else(|| self.unreachable(&unreached).message);
                    silence.lasts(failing_for, &why, self.timeout.saturating_sub(begin.elapsed()));
                }
            }

            // The first time that a connection attempt times out (`is_far`), the client allows later attempts more
            // time. So another round is worthwhile even if all nodes have failed.
            let gets_longer_connect_timeout =
                unreached.iter().any(|(_, why)| why.is_far) && !self.is_far.swap(true, Ordering::Relaxed);
            // `gives_up_at` is true for a failure that this client considers not worth a retry.
            let is_hopeless = !gets_longer_connect_timeout
                && unreached.iter().filter(|(_, why)| (self.gives_up_at)(why)).count() == self.nodes.len();
            let pause = backoff(round);
            let is_last_round = is_hopeless || begin.elapsed() + pause >= self.timeout;
            if !is_last_round {
                tokio::time::sleep(pause).await;
            }

            // A last round without enough time would give a less useful error than this round.
            if is_last_round || begin.elapsed() + ROUND_MIN >= self.timeout {
                // A refusal says more than a missing response. But a request that waits may have had too little time
                // left for a node that accepts the token.
                if let Some(mut why) = token_refusal.filter(|_| request.wait.is_zero()) {
                    why.maybe_applied = *maybe_applied && !request.method.is_safe();
                    return Err(why);
                }
                let Some(mut why) = last_node_error else { return Err(self.unreachable(&unreached)) };
                // The last error may be from the read with which `ask_patiently` checks a node. That error does not say
                // that an earlier try of the write may have been executed.
                why.maybe_applied |= is_repeatable_write && has_slow_commit && *maybe_applied;
                return Err(with_total_wait(why, begin.elapsed()));
            }
        }
        unreachable!("the loop ends by returning")
    }

    /// Sends a request to one node of the list. A request that is not safe to repeat goes only to a node that is known
    /// to be alive, because a frozen node and the proxy of a dead node both accept connections, and the outcome would
    /// be unknown.
    pub(super) async fn ask_if_up(
        &self,
        index: usize,
        request: &Request,
        left: Duration,
    ) -> Result<Reply, NodeFailure> {
        let (node, begin) = (&self.nodes[index], Instant::now());
        let is_up = self.is_preferred_up.load(Ordering::Relaxed) && self.preferred.load(Ordering::Relaxed) == index;
        if !request.is_repeatable && !is_up && self.nodes.len() > 1 {
            let mut probed = self.ask(node, &Request::get(monitoring::LIVE.path(())), left).await;
            // A proxy may pass on only the paths of the API.
            if matches!(&probed, Err(NodeFailure::Unreached(why)) if why.remedy.is_some()) {
                probed = self.ask(node, &Request::get(status::STATUS.path(())), left).await;
            }
            if let Err(NodeFailure::Unreached(why)) = probed {
                return Err(NodeFailure::Unreached(Unreached { sent: false, ..why }));
            }
        }
        self.ask(node, request, left.saturating_sub(begin.elapsed())).await
    }

    /// Sends the first try of a long poll, which is given up soon after its wait. Later tries get the usual time, so
    /// that a slow cluster still responds.
    async fn ask_briefly(&self, node: &str, request: &Request, left: Duration) -> Result<Reply, NodeFailure> {
        // `share_max` is the time for which one node may search for the master.
        let brief = Self { share_max: LONG_POLL_SHARE, ..self.clone() };
        brief.ask(node, request, left).await
    }

    /// Asks exactly one node, once.
    ///
    /// # Errors
    ///
    /// The error that the node returned, or that the node was not reached.
    pub async fn send_to<A>(&self, node: &str, request: Request<A>) -> Result<Reply<A>, Diagnostic> {
        let request = request.answering();
        self.ask(node, &request, self.timeout).await.map(Reply::answering).map_err(|failure| match failure {
            NodeFailure::Final(diagnostic) | NodeFailure::Later(diagnostic) => diagnostic,
            NodeFailure::Unreached(why) => {
                let is_outcome_unknown = why.sent && !request.is_repeatable;
                if is_outcome_unknown { self.unanswered(&[(node, why)]) } else { self.unreachable(&[(node, why)]) }
            }
        })
    }

    /// Returns the error for a request that the last node received but did not respond to.
    fn unanswered(&self, unreached: &[(&str, Unreached)]) -> Diagnostic {
        let what = match unreached.last() {
            Some((_, why)) if why.is_late => "no answer in time",
            Some((_, why)) if why.remedy.is_some() => "the answer did not come from a node",
            _ => "the connection broke before the answer came",
        };
        let diagnostic = Diagnostic::new(Code::Deadline, what).hint("check if it was done before you repeat it");
        with_causes(diagnostic, unreached).maybe_applied(true)
    }

    /// Returns the error for a request to which no node has responded, with one cause for each node.
    pub(super) fn unreachable(&self, unreached: &[(&str, Unreached)]) -> Diagnostic {
        let is_late = unreached.iter().any(|(_, why)| why.is_late);
        let diagnostic = match (is_late, &*self.nodes) {
            _ if unreached.iter().any(|(_, why)| why.is_unresolved) => {
                Diagnostic::new(Code::Deadline, "a host name was not resolved in time")
                    .hint("check the name servers in /etc/resolv.conf, raise --timeout, or give --node an IP address")
            }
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

/// Returns true if a node has refused the token before it began to execute the request.
pub(super) fn refuses_token(error: &Diagnostic) -> bool {
    error.code == Code::Unauthorized && !error.maybe_applied
}

fn is_long_poll(request: &Request) -> bool {
    request.method.is_safe() && !request.wait.is_zero() && request.wait <= LONG_POLL
}

/// Adds the time of all tries to an error in which a node may have named the time of its own try.
fn with_total_wait(error: Diagnostic, total: Duration) -> Diagnostic {
    if error.code == Code::NoQuorum { error.cause(format!("the client gave up after {total:.1?}")) } else { error }
}

fn with_causes(diagnostic: Diagnostic, unreached: &[(&str, Unreached)]) -> Diagnostic {
    unreached.iter().fold(diagnostic, |diagnostic, (node, why)| diagnostic.cause(format!("{node}  {}", why.why)))
}

/// Returns the delay after a round. It is random, so that many clients do not return at the same time.
fn backoff(round: u32) -> Duration {
    BACKOFF.nth(round).mul_f64(rand::random_range(0.5_f64..=1.0))
}

/// The longest delays between rounds. Up to half of each delay is left out at random.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// Time that the first node of a long poll may search for the master. It gets half as much again to respond.
const LONG_POLL_SHARE: Duration = Duration::from_secs(1);

/// Minimum time that must be left to ask all nodes once more.
const ROUND_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::client::tests::{DOCUMENT, serve};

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
    async fn a_stop_of_this_process_does_not_use_up_the_timeout() {
        let timeout = Duration::from_secs(6);
        // The test has one thread, so blocking it stops the client too.
        let stopping = serve(axum::Router::new().fallback(move || async move {
            std::thread::sleep(timeout);
            std::future::pending::<&'static str>().await
        }))
        .await;
        let well = serve(axum::Router::new().fallback(async || DOCUMENT)).await;
        Cluster::new([stopping, well]).timeout(timeout).get::<Value>("/v1/status").await.unwrap();
    }

    #[tokio::test]
    async fn https_without_an_authority_says_how_to_name_one() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = format!("https://{}", listener.local_addr().unwrap());
        let cluster = Cluster::new([node]).timeout(Duration::from_hours(1)).awaiting_start();
        let answer = tokio::time::timeout(Duration::from_mins(1), cluster.get::<Value>("/v1/status")).await;
        let error = answer.expect("waiting cannot help").unwrap_err();
        assert!(error.hint.unwrap().contains("--context"));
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
    async fn reads_and_writes_pass_by_the_proxy_of_a_dead_node() {
        let node = serve(axum::Router::new().fallback(async || DOCUMENT)).await;
        for status in [502, 503, 504].map(|status| axum::http::StatusCode::from_u16(status).unwrap()) {
            let proxy = serve(axum::Router::new().fallback(async move || (status, r#"{"code": "busy"}"#))).await;
            for request in [Request::get("/v1/status"), Request::post("/v1/tasks")] {
                let reply: Reply = Cluster::new([proxy.clone(), node.clone()]).send(request).await.unwrap();
                assert_eq!(reply.node, node);
            }
            let alone = Cluster::new([proxy]).send::<Value>(Request::post("/v1/tasks").answering()).await.unwrap_err();
            assert!(alone.maybe_applied, "{alone:?}");
        }
    }

    #[tokio::test]
    async fn a_node_that_says_nothing_costs_a_part_of_the_time_and_is_not_asked_first_again() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let well = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [&silent, &well].map(|node| node.local_addr().unwrap().to_string());
        let router = axum::Router::new().route("/v1/status", axum::routing::get(async || DOCUMENT));
        let served = tokio::spawn(async move { axum::serve(well, router).await });
        let cluster = Cluster::new(nodes).timeout(Duration::from_secs(20));
        cluster.get::<Value>("/v1/status").await.unwrap();
        let asked = silent.accept().await;
        cluster.get::<Value>("/v1/status").await.unwrap();
        let again = tokio::time::timeout(Duration::ZERO, silent.accept()).await;
        assert!(asked.is_ok() && again.is_err(), "it was asked first again");
        served.abort();
    }
}
