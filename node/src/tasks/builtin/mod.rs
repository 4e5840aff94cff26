//! The built-in task types.
//!
//! | task type | payload | output |
//! |---|---|---|
//! | `tenure.noop` | anything | nothing |
//! | `tenure.echo` | anything | the same |
//! | `tenure.sleep` | `{"ms": 500}` | nothing, after that long |
//! | `tenure.render` | the number of a frame of the demo | the frame as a PNG file; with the feature `cli` |
//! | `exec` | [`exec::Exec`] as JSON | [`exec::Report`] as JSON; only on nodes that allow it |
//!
//! All task types except `exec` are always available, because benchmarks and trials need something to run.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use tenure_sdk::handler::exec;
use tenure_sdk::handler::task::{RawHandler, TaskHandler, Typed};
use tenure_sdk::handler::task_cx::TaskCx;
use tenure_sdk::handler::task_error::TaskError;

#[cfg(feature = "cli")]
mod render;

/// Returns the handlers that every node has.
pub(crate) fn always() -> Vec<(&'static str, Arc<dyn RawHandler>)> {
    vec![
        #[cfg(feature = "cli")]
        (tenure_render::KIND, Arc::new(render::Render)),
        ("tenure.noop", Arc::new(Noop)),
        ("tenure.echo", Arc::new(Echo)),
        (Sleep::NAME, Arc::new(Typed(Sleep))),
    ]
}

/// The handler of `tenure.noop`, which does nothing.
struct Noop;

impl RawHandler for Noop {
    fn run<'a>(&'a self, _cx: &'a TaskCx, _payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        std::future::ready(Ok(Bytes::new())).boxed()
    }
}

/// The handler of `tenure.echo`, which returns its payload.
struct Echo;

impl RawHandler for Echo {
    fn run<'a>(&'a self, _cx: &'a TaskCx, payload: Bytes) -> BoxFuture<'a, Result<Bytes, TaskError>> {
        std::future::ready(Ok(payload)).boxed()
    }
}

/// The handler of `tenure.sleep`, which waits.
struct Sleep;

/// The input of `tenure.sleep`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SleepInput {
    /// The time to wait, in milliseconds.
    ms: u64,
}

impl TaskHandler for Sleep {
    const NAME: &'static str = "tenure.sleep";
    type Input = SleepInput;
    type Output = ();

    async fn run(&self, cx: &TaskCx, input: SleepInput) -> Result<(), TaskError> {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(input.ms)) => Ok(()),
            () = cx.cancelled() => Err(TaskError::retry("interrupted")),
        }
    }
}
