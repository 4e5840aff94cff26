//! Detects a durable actor that calls itself. The call would wait for the turn that makes it, so it would block the
//! actor, and take effect only after that turn has failed.

use tenure_state::ActorId;

use crate::client::Client;
use crate::error::Error;

tokio::task_local! {
    /// The actor whose turn this task runs, and the client of its host.
    static RUNNING: (ActorId, Client);
}

/// Runs turns of this actor.
pub(super) fn scope<F: Future>(actor: ActorId, client: Client, turns: F) -> impl Future<Output = F::Output> {
    RUNNING.scope((actor, client), turns)
}

/// Refuses a call from a turn of the same actor. A client with another backend may lead to another cluster.
pub(super) fn check_call(to: &ActorId, client: &Client) -> Result<(), Error> {
    let is_own = RUNNING.try_with(|(actor, host)| actor == to && std::ptr::eq(host.received(), client.received()));
    if is_own.unwrap_or(false) {
        return Err(Error::Invalid(format!(
            "the actor {:?} of the kind {:?} calls itself, and would wait for its own turn; \
             use `turn.to`, `turn.send` or `turn.ask`",
            to.key, to.kind.name
        )));
    }
    Ok(())
}
