//! The values of signals, and the request that starts a task with a signal.

use serde::Serialize;
use tenure_state::bounds::MAX_STEP_NAME;
use tenure_state::{Operation, SignalWithStart, Submitted};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::step_refusal::StepRefusal;

/// Queues a signal in the unfinished task with a key, or starts that task. Returns the task that has the signal.
pub async fn signal_with_start(client: &Client, request: SignalWithStart) -> Result<Submitted, Error> {
    check_signal_id(&request.id)?;
    StepRefusal::check_value(&request.value).map_err(Error::Step)?;
    let mut submitted: Vec<Submitted> =
        client.write(Operation::SignalWithStart(Box::new(request))).await?.try_into()?;
    submitted.pop().ok_or_else(|| Error::Codec("the cluster's response to the signal contains no task".into()))
}

pub(crate) fn encode_signal(signal: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(signal).map_err(|error| Error::Codec(format!("cannot convert the signal to JSON: {error}")))
}

/// Refuses an invalid id. The cluster has one code for it and for an invalid name, so its refusal would mislead.
pub(crate) fn check_signal_id(id: &str) -> Result<(), Error> {
    if (1..=MAX_STEP_NAME).contains(&id.len()) {
        return Ok(());
    }
    Err(Error::Invalid(format!("the id of a signal must have 1 to {MAX_STEP_NAME} bytes, not {}", id.len())))
}
