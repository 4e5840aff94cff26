//! Fatal errors: the reason why a node must stop, and the monitoring of the async tasks without which it cannot work.
//!
//! Tokio ends a task that panics, and the process continues without it. A node that has lost its timer, its listener or
//! its gossip in this way looks healthy and is not. So such tasks run under [`Fatal::guard`]. The reasons why nothing
//! is restarted are in `supervisor`.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use tokio::sync::watch;

/// The reason why this node must stop. Only the first reason is kept. All clones share it.
#[derive(Clone, Debug, Default)]
pub struct Fatal {
    why: watch::Sender<Option<String>>,
}

impl Fatal {
    /// Stops the node.
    pub fn raise(&self, reason: impl Into<String>) {
        let reason = reason.into();
        self.why.send_if_modified(|why| {
            let is_first = why.is_none();
            if is_first {
                tracing::error!("this node must stop: {reason}");
                *why = Some(reason);
            }
            is_first
        });
    }

    /// Waits for the reason.
    pub async fn raised(&self) -> String {
        let mut watcher = self.why.subscribe();
        let why = watcher.wait_for(Option::is_some).await.expect("the sender is in self");
        why.clone().expect("waited for it")
    }

    /// Returns a future that runs `task`, and stops the node if it panics. `name` names the task in the reason.
    pub fn guard<F: Future<Output = ()>>(&self, name: &'static str, task: F) -> impl Future<Output = ()> + use<F> {
        let fatal = self.clone();
        async move {
            let mut task = pin!(task);
            poll_fn(|cx| fatal.catch(name, || task.as_mut().poll(cx)).unwrap_or(Poll::Ready(()))).await;
        }
    }

    /// Calls `work`. If it panics, stops the node and returns `None`.
    pub fn catch<T>(&self, name: &'static str, work: impl FnOnce() -> T) -> Option<T> {
        let raise = |panic: Box<dyn Any + Send>| self.raise(format!("{name} has panicked: {}", panic_message(&*panic)));
        catch_unwind(AssertUnwindSafe(work)).map_err(raise).ok()
    }
}

/// Returns the message of a panic that was caught.
#[must_use]
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_task_that_panics_stops_the_node() {
        let fatal = Fatal::default();
        fatal.guard("a task that ends", async {}).await;
        for number in 1..=2 {
            let task = async {
                tokio::task::yield_now().await;
                panic!("bug {number}");
            };
            fatal.guard("the timer", task).await;
        }
        assert_eq!(fatal.raised().await, "the timer has panicked: bug 1");
    }
}
