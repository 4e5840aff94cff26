//! The reports of an attempt about the task for which it waits. The cluster finds deadlocks with them.
//!
//! The oldest awaited task is enough: either it is stuck, or it ends and the next one is reported. Each report is an entry
//! of the log, so only a wait that two looks in a row have seen is reported.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt as _;
use protocol::TaskId;
use protocol::state::AttemptReport;

use super::reports::store_detail;
use super::task_cx::TaskCx;

/// Follows the waits of an attempt. `oldest` returns the awaited task, and `store` returns true if it has succeeded.
pub async fn follow<F: Future<Output = bool>>(
    oldest: impl Fn() -> Option<TaskId>,
    store: impl Fn(Option<TaskId>) -> F,
) -> Infallible {
    let mut looks = Looks::default();
    loop {
        tokio::time::sleep(LOOK).await;
        if looks.needs_report(oldest()) {
            // Few attempts get here, so the others need no memory for this future.
            looks.has_failed = !Box::pin(store(looks.lasting)).await;
        }
    }
}

/// Follows the waits of an attempt that runs in a node.
pub async fn follow_in(cx: &TaskCx, oldest: impl Fn() -> Option<TaskId>) -> Infallible {
    follow(oldest, |task| store_detail(cx.client(), cx, AttemptReport::Awaits(task)).map(|stored| stored.is_ok())).await
}

/// The results of the looks at the waits of one attempt.
#[derive(Default)]
struct Looks {
    /// The awaited task at the last look.
    seen: Option<TaskId>,
    /// The same task, if the look before saw it, too.
    lasting: Option<TaskId>,
    /// True if the last report may not be stored.
    has_failed: bool,
}

impl Looks {
    /// Takes the next look. Returns true if `lasting` must be reported.
    fn needs_report(&mut self, awaited: Option<TaskId>) -> bool {
        let reported = self.lasting;
        (self.seen, self.lasting) = (awaited, awaited.filter(|_| awaited == self.seen));
        self.has_failed || self.lasting != reported
    }
}

/// Interval between two looks at the waits of an attempt.
const LOOK: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_waits_are_reported_and_a_failed_report_is_repeated() {
        let mut looks = Looks::default();
        let sent = [1, 2, 2, 2, 3, 4].map(|task| looks.needs_report(Some(TaskId(task))).then_some(looks.lasting));
        assert_eq!(sent, [None, None, Some(Some(TaskId(2))), None, Some(None), None]);
        looks.has_failed = true;
        assert!(looks.needs_report(None));
    }
}
