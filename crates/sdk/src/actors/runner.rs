//! Runs the handler of a durable actor for the messages of a batch.
//!
//! The node that hosts an actor receives the first messages of its mailbox as a *batch*. `run_batch` gives them to
//! `take_turn` one by one: a *turn* is the handling of one message. A `BatchRun` tracks the next message and the
//! current state, and collects the outcomes. They return to the host's state machine in one *report*, `HostInput::Ran`.
//!
//! Every turn begins with the state as it is read from JSON. So an actor behaves the same with and without a failover.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use serde::Serialize;
use tenure_protocol::hosting::{BatchRun, Handled, HostInput};
use tenure_state::ActorFailure::{self, Failed, UnreadableMessage, UnreadableState};
use tenure_state::{ActorId, MessageBatch, SetId, SetPurpose};

use super::durable::{decode_state, encode};
use super::fields::{self, is_reordering};
use super::host::{ActorRunner, HostFutures, HostSession, Hosted};
use super::{DurableActor, Turn, own_turn};
use crate::canonical::Canonical;
use crate::client::Client;

/// Returns a kind of durable actor, as a node hosts it.
pub fn durable<A: DurableActor>(actor: A) -> Hosted {
    let actor = Arc::new(actor);
    Hosted::new(SetId::new(SetPurpose::Actors, A::KIND), A::VERSION, move |session| {
        Box::new(DurableRunner { actor: actor.clone(), session })
    })
}

struct DurableRunner<A> {
    actor: Arc<A>,
    session: HostSession,
}

impl<A: DurableActor> ActorRunner for DurableRunner<A> {
    fn run(&mut self, batch: MessageBatch, jobs: &mut HostFutures) {
        let (id, client) = (ActorId::durable(A::KIND, batch.key.clone()), self.session.client.clone());
        let turns = run_batch(self.actor.clone(), client.clone().for_handler(), batch);
        // Each running batch holds a receiver of this channel, so the host can tell when all batches have ended.
        let running = self.session.signals.turns.lock().subscribe();
        // `scope` records in a task-local value which actor is running.
        let turns = own_turn::scope(id, client, turns).inspect(move |_| drop(running));
        self.session.spawn(jobs, turns.map(Ok));
    }
}

async fn run_batch<A: DurableActor>(actor: Arc<A>, client: Client, batch: MessageBatch) -> HostInput {
    let (key, fence, stamp, began) = (batch.key.clone(), batch.fence, batch.stamp, Instant::now());
    let (mut run, mut state_cache) = (BatchRun::new(batch, A::VERSION, A::RETRY), None);
    while let Some(message) = run.message() {
        let turn = Turn::new(key.clone(), message, fence, client.clone());
        let turn = take_turn(&*actor, turn, &message.body, &run, &mut state_cache);
        let turn_began = Instant::now();
        let outcome = match tokio::time::timeout(A::TIMEOUT, AssertUnwindSafe(turn).catch_unwind()).await {
            // The timer cannot interrupt a handler that blocks.
            Ok(Ok(outcome)) if turn_began.elapsed() <= A::TIMEOUT => outcome,
            Ok(Err(panic)) => Err(Failed(format!("the handler panicked: {}", tenure_actors::panic_message(&*panic)))),
            Ok(Ok(_)) | Err(_) => Err(Failed(format!("the handler took longer than {:?}", A::TIMEOUT))),
        };
        if let Some(failure) = outcome.as_ref().err().filter(|failure| A::RETRY.may_retry(message.is_call, failure)) {
            tracing::warn!(kind = A::KIND, ?key, id = %message.id, ?failure, "a turn has failed");
        }
        run.record(outcome);
        if began.elapsed() >= REPORT_AFTER {
            break;
        }
    }
    HostInput::Ran { fence, stamp, turns: Some(run.finish()) }
}

/// Handles one message. `state_cache` holds the state that the previous turn has written, together with its JSON, so
/// that the same JSON is not decoded twice.
async fn take_turn<A: DurableActor>(
    actor: &A,
    mut turn: Turn<A>,
    message: &[u8],
    run: &BatchRun,
    state_cache: &mut Option<(Bytes, DecodedState<A::State>)>,
) -> Result<Handled, ActorFailure> {
    let stored = run.state()?;
    let DecodedState { mut state, canonical: canonical_before } = match (stored, state_cache.take()) {
        (Some(stored), Some((json, state))) if stored == (&json, A::VERSION) => state,
        (Some((json, version)), _) => read_state::<A>(json, version)?,
        (None, _) => DecodedState::new(A::State::default()),
    };
    let message = serde_json::from_slice(message).map_err(|error| UnreadableMessage(error.to_string()))?;
    let reply = actor.handle(&mut turn, message, &mut state).await.map_err(|error| error.0)?;

    let reply = encode("reply", &reply).map_err(Failed)?;
    let effects = turn.effects.into_iter().collect::<Result<_, _>>().map_err(Failed)?;
    let new_json = encode("state", &state).map_err(Failed)?;

    // The bytes of the JSON cannot tell whether the state has changed, because two equal hash maps may write their
    // entries in different orders. The canonical form does not depend on that order.
    let is_state_unchanged = || canonical_before.is_some() && canonical_before == Canonical::of(&state);
    // True if the `known` JSON stands for the new state: it has the same bytes, or it is the state from before the turn
    // in another order. JSON to which new code has added a field with a default is longer, so it is stored.
    let encodes_new_state =
        |known: &Bytes| *known == new_json || (is_reordering(known, &new_json) && is_state_unchanged());
    // A message that leaves the default state unchanged must not create an actor that does not exist.
    if turn.is_deleted
        || (stored.is_none() && encode("state", &A::State::default()).is_ok_and(|it| encodes_new_state(&it)))
    {
        return Ok(Handled { reply, state: None, effects });
    }

    // If the state has not changed, its stored JSON is kept.
    let json_to_store = stored
        .filter(|&(known, version)| version == A::VERSION && encodes_new_state(known))
        .map_or(&new_json, |(known, _)| known)
        .clone();
    // The new state must be readable again, or it would fail all later turns. For example, JSON cannot represent NaN.
    let unreadable = |error| Failed(format!("the new state cannot be read back from JSON: {error}"));
    let read_back = DecodedState::new(serde_json::from_slice::<A::State>(&json_to_store).map_err(unreadable)?);
    if let Some(field) = read_back.lost_field(&json_to_store) {
        return Err(Failed(format!("the new state loses its field `{}` when it is read back", field.escape_debug())));
    }
    *state_cache = Some((json_to_store.clone(), read_back));
    Ok(Handled { reply, state: Some(json_to_store), effects })
}

/// A state as it is read from JSON.
struct DecodedState<S> {
    state: S,
    /// Its canonical form, by which a turn detects whether the handler has changed the state.
    canonical: Option<Canonical>,
}

impl<S: Serialize> DecodedState<S> {
    fn new(state: S) -> Self {
        Self { canonical: Canonical::of(&state), state }
    }

    /// Returns a field of the JSON from which the state was read, if writing the state would drop it.
    fn lost_field(&self, json: &[u8]) -> Option<String> {
        fields::lost_field(json, self.canonical.as_ref()?.json())
    }
}

/// Reads a stored state for a turn. Only [`DurableActor::upgrade`] may drop fields.
fn read_state<A: DurableActor>(json: &[u8], version: u32) -> Result<DecodedState<A::State>, ActorFailure> {
    let decoded = DecodedState::new(decode_state::<A>(json, version)?);
    let lost = if version == A::VERSION { decoded.lost_field(json) } else { None };
    lost.map_or(Ok(decoded), |field| {
        let remedy = "deploy the newer code, or raise `VERSION` if you have removed or renamed the field";
        Err(UnreadableState(format!("this code would drop its field `{}`; {remedy}", field.escape_debug())))
    })
}

/// The time after which no further turn joins a report, so that slow turns do not delay the replies of earlier ones.
const REPORT_AFTER: Duration = Duration::from_millis(10);
