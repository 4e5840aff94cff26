//! The faults that a chaos test injects into the client of a node: lost responses, and gaps in watches. The test
//! controls them with [`Switches`].
//!
//! # Invariants
//!
//! * A caller sees only results that a real partition could cause, too.

use std::time::Duration;

use tenure_platform::switches::{Switch, Switches};
use tenure_protocol::Revision;
use tenure_sdk::error::Error;
use tenure_state::{Answer, Refused};
use tokio::time::Instant;

/// Executes a write, and holds its response back for as long as the test wishes, or until the write's `timeout`.
pub(super) async fn write(
    switches: &Switches,
    call: impl Future<Output = Result<Answer, Error>>,
    timeout: Duration,
) -> Result<Answer, Error> {
    let (began, is_held) = (Instant::now(), || switches.get(Switch::HoldResponses).is_some());
    if is_held() {
        switches.set(Switch::WriteWaited, 1);
    }
    let answer = call.await?;
    let mut loss = LossReport(Some(switches));
    while is_held() {
        if began.elapsed() >= timeout {
            return Err(Error::NoQuorum { maybe_applied: true, waited: began.elapsed(), master: None });
        }
        tokio::time::sleep(POLL).await;
    }
    loss.0 = None;
    Ok(answer)
}

/// Executes the query of a watch, and refuses it if the test has made the node forget one of its changes.
pub(super) async fn watch(
    switches: &Switches,
    call: impl Future<Output = Result<Answer, Error>>,
) -> Result<Answer, Error> {
    let answer = call.await?;
    if let Answer::Changes(found) = &answer
        && let Some(first) = found.changes.first()
        && let Some(oldest) = switches.get(Switch::ForgetChanges).map(Revision)
        && first.revision <= oldest
    {
        switches.set(Switch::WatchGap, 1);
        return Ok(Answer::Refused(Refused::Compacted { oldest }));
    }
    Ok(answer)
}

/// Reports a lost response when it is dropped, which also happens if the caller stops waiting before the timeout.
struct LossReport<'a>(Option<&'a Switches>);

impl Drop for LossReport<'_> {
    fn drop(&mut self) {
        if let Some(switches) = self.0 {
            switches.set(Switch::ResponseLost, 1);
        }
    }
}

/// The interval at which a held response looks for the end of the fault.
const POLL: Duration = Duration::from_millis(20);
