//! Admits workers that have a join token, and renews the certificates of those that have joined.
//!
//! The member that receives a worker's request proposes it to the cluster, which decides in one log entry. So two
//! members never admit two workers with the same token. If the cluster admits the worker, this node issues its
//! certificate.
//!
//! # Invariants
//!
//! * A *stranger*, a process that has neither joined nor has an unused token, cannot fill the log. Only one request of
//!   a stranger is in progress at a time, and a pause follows it. The request still goes to the cluster, because this
//!   node may not know the newest tokens yet.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::NodeId;
use tenure_protocol::client::CallWork;
use tenure_security::{IssuedCredentials, Keyring, audit, unix_time, worker_id};
use tenure_state::{Answer, Join, Operation, Refused, TokenHash, WorkerKey, WorkerList};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::client::ClientHandle;
use crate::links::cluster::{CredentialsError, CredentialsRequest, worker_name};

/// Serves requests until the links are shut down. `workers` has the workers and tokens that this node knows.
pub(crate) async fn run(
    mut requests: mpsc::Receiver<CredentialsRequest>,
    workers: watch::Receiver<Option<Arc<WorkerList>>>,
    client: ClientHandle,
    keyring: Arc<Keyring>,
) {
    let strangers = Strangers::new();
    while let Some(request) = requests.recv().await {
        let known = workers.borrow().clone();
        let stranger_permit = match strangers.stranger_permit(known.as_deref(), &request) {
            Ok(stranger_permit) => stranger_permit,
            Err(busy) => {
                let _ = request.answer.send(Err(busy));
                continue;
            }
        };
        let (client, keyring) = (client.clone(), keyring.clone());
        tokio::spawn(async move {
            let answer = admit(&request, &client, &keyring).await;
            // The worker may have stopped waiting. It repeats its request.
            let _ = request.answer.send(answer);
            // The permit is held during the pause, so no other stranger is served in that time.
            if stranger_permit.is_some() {
                tokio::time::sleep(PAUSE).await;
            }
        });
    }
}

/// Limits the requests of processes that this node does not know.
struct Strangers(Arc<Semaphore>);

impl Strangers {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    /// Returns the permit of a stranger, or `None` for a worker that has joined or has an unused token. Returns an
    /// error if another stranger has the permit.
    fn stranger_permit(
        &self,
        known: Option<&WorkerList>,
        request: &CredentialsRequest,
    ) -> Result<Option<OwnedSemaphorePermit>, CredentialsError> {
        let is_known = known.is_some_and(|known| {
            let has_token = request.token.is_some_and(|token| known.tokens.contains(&TokenHash(token)));
            // A worker repeats its request if the response was lost. Then its token is used already.
            has_token || known.admitted.contains(&NodeId(worker_id(&request.key)))
        });
        if is_known {
            return Ok(None);
        }
        let busy = |_| CredentialsError::NoAnswer("the member does not know the worker yet, and is busy".into());
        self.0.clone().try_acquire_owned().map(Some).map_err(busy)
    }
}

/// Proposes the worker's request to the cluster, and issues its credentials if the cluster admits it.
async fn admit(
    request: &CredentialsRequest,
    client: &ClientHandle,
    keyring: &Keyring,
) -> Result<IssuedCredentials, CredentialsError> {
    let CredentialsRequest { from, key, name, token, .. } = request;
    let node = NodeId(worker_id(key));
    let join = Join { node, key: WorkerKey(*key), name: name.clone(), token: token.map(TokenHash), at: unix_time() };
    let since = match client.call(CallWork::Write(Operation::Join(join)), TIMEOUT).await {
        Ok(Answer::Joined { since }) => since,
        Ok(Answer::Refused(why @ (Refused::Invalid(_) | Refused::Quota(_) | Refused::TooLarge { .. }))) => {
            return Err(CredentialsError::Refused(why.to_string()));
        }
        Ok(Answer::Refused(why)) => return Err(CredentialsError::NoAnswer(why.to_string())),
        Ok(other) => return Err(CredentialsError::NoAnswer(format!("unexpected answer: {other:?}"))),
        Err(error) => return Err(CredentialsError::NoAnswer(error.to_string())),
    };
    let grant = keyring.grant(*key, &worker_name(keyring.cluster(), node), since);
    let grant = grant.ok_or_else(|| CredentialsError::NoAnswer("this member cannot issue certificates".into()))?;
    // A request without a token only renews a certificate, which is not audited.
    if token.is_some() {
        let (node, name, address) = (node.to_string(), name.clone(), from.to_string());
        audit::record(&audit::AuditEvent::WorkerAdmitted { node, name, address });
    }
    Ok(grant)
}

/// Timeout for the cluster's response. It is shorter than the worker's timeout for its whole request.
const TIMEOUT: Duration = Duration::from_millis(2500);

/// Pause after the request of a stranger. It limits strangers to ten entries of the log per second.
const PAUSE: Duration = Duration::from_millis(100);

/// The number of requests that may wait.
pub(crate) const REQUESTS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use super::*;

    fn request(key: u8, token: Option<u8>) -> CredentialsRequest {
        let from = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let (answer, _) = tokio::sync::oneshot::channel();
        CredentialsRequest { from, key: [key; 32], name: "w".into(), token: token.map(|token| [token; 32]), answer }
    }

    #[test]
    fn one_stranger_at_a_time_is_heard_and_delays_no_worker() {
        let admitted = vec![NodeId(worker_id(&[1; 32]))].into();
        let known = WorkerList { admitted, tokens: vec![TokenHash([2; 32])].into(), ..WorkerList::default() };
        let strangers = Strangers::new();
        let stranger_permit = |request| strangers.stranger_permit(Some(&known), &request);
        let stranger = stranger_permit(request(9, Some(9))).unwrap();
        assert!(
            stranger.is_some()
                && stranger_permit(request(8, None)).is_err()
                && stranger_permit(request(8, Some(8))).is_err()
        );
        assert!(
            stranger_permit(request(1, None)).unwrap().is_none()
                && stranger_permit(request(9, Some(2))).unwrap().is_none()
        );
        assert!(stranger_permit(request(1, Some(3))).unwrap().is_none(), "its token is used, and the answer was lost");
        drop(stranger);
        assert!(
            strangers.stranger_permit(None, &request(1, None)).unwrap().is_some(),
            "a node without the log knows no worker"
        );
    }
}
