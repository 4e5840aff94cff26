//! Runs the handler of a durable actor for the messages of a batch.
//!
//! Every turn begins with the state as it is read from JSON. So an actor behaves the same with and without a failover.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use protocol::hosting::{Handled, HostInput, Run};
use protocol::state::ActorFailure::{self, Failed, UnreadableMessage};
use protocol::state::{MessageBatch, SetId, SetPurpose};

use super::durable::{decode_state, encode};
use super::host::{Hosted, Jobs, Member, Runner};
use super::{DurableActor, Turn};

/// Returns a kind of durable actor, as a node hosts it.
pub fn durable<A: DurableActor>(actor: A) -> Hosted {
    let actor = Arc::new(actor);
    Hosted::new(SetId::new(SetPurpose::Actors, A::KIND), A::VERSION, move |member| {
        Box::new(Durable { actor: actor.clone(), member })
    })
}

struct Durable<A> {
    actor: Arc<A>,
    member: Member,
}

impl<A: DurableActor> Runner for Durable<A> {
    fn run(&mut self, batch: MessageBatch, jobs: &mut Jobs) {
        self.member.spawn(jobs, run_batch(self.actor.clone(), batch).map(Ok));
    }
}

async fn run_batch<A: DurableActor>(actor: Arc<A>, batch: MessageBatch) -> HostInput {
    let (key, fence, stamp, began) = (batch.key.clone(), batch.fence, batch.stamp, Instant::now());
    let (mut run, mut decoded) = (Run::new(batch, A::VERSION), None);
    while let Some(message) = run.message() {
        let turn = take_turn(&*actor, Turn::new(key.clone(), message.id, fence), &message.body, &run, &mut decoded);
        let turn_began = Instant::now();
        let outcome = match tokio::time::timeout(A::TIMEOUT, AssertUnwindSafe(turn).catch_unwind()).await {
            // The timer cannot interrupt a handler that blocks.
            Ok(Ok(outcome)) if turn_began.elapsed() <= A::TIMEOUT => outcome,
            Ok(Err(panic)) => Err(Failed(format!("the handler panicked: {}", actors::panic_message(&*panic)))),
            Ok(Ok(_)) | Err(_) => Err(Failed(format!("the handler took longer than {:?}", A::TIMEOUT))),
        };
        if let Some(failure) = outcome.as_ref().err().filter(|_| !message.is_call) {
            tracing::debug!(kind = A::KIND, ?key, id = %message.id, ?failure, "a message without a caller has failed");
        }
        run.record(outcome);
        if began.elapsed() >= REPORT_AFTER {
            break;
        }
    }
    HostInput::Ran { fence, stamp, turns: Some(run.finish()) }
}

/// Handles one message. `decoded` is the last state that a turn has written, with its JSON.
async fn take_turn<A: DurableActor>(
    actor: &A,
    mut turn: Turn<A>,
    message: &[u8],
    run: &Run,
    decoded: &mut Option<(Bytes, A::State)>,
) -> Result<Handled, ActorFailure> {
    let stored = run.state()?;
    let mut state = match (stored, decoded.take()) {
        (Some(stored), Some((json, state))) if stored == (&json, A::VERSION) => state,
        (Some((json, version)), _) => decode_state::<A>(json, version)?,
        (None, _) => A::State::default(),
    };
    let message = serde_json::from_slice(message).map_err(|error| UnreadableMessage(error.to_string()))?;
    let reply = actor.handle(&mut turn, message, &mut state).await.map_err(|error| Failed(error.message))?;

    let reply = encode("reply", &reply).map_err(Failed)?;
    let effects = turn.effects.into_iter().collect::<Result<_, _>>().map_err(Failed)?;
    let json = encode("state", &state).map_err(Failed)?;
    // A question to an actor that does not exist must not create it.
    if turn.is_deleted || (stored.is_none() && encode("state", &A::State::default()).as_ref() == Ok(&json)) {
        return Ok(Handled { reply, state: None, effects });
    }
    // For example, JSON has no NaN. Such a state would fail all later turns.
    let unreadable = |error| Failed(format!("the new state cannot be read back from JSON: {error}"));
    *decoded = Some((json.clone(), serde_json::from_slice(&json).map_err(unreadable)?));
    Ok(Handled { reply, state: Some(json), effects })
}

/// The time after which no further turn joins a report, so that slow turns do not delay the replies of earlier ones.
const REPORT_AFTER: Duration = Duration::from_millis(10);
