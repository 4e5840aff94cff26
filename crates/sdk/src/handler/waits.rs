//! Reports to the cluster which task an attempt is waiting for, so that the cluster can detect deadlocks.
//!
//! Suppose that the handler of t1 awaits the result of t2, while t2 waits for a limit that t1 holds. The cluster sees
//! the second wait, but only the worker sees the first.
//!
//! Reporting the oldest awaited task is enough: either it is stuck, or it ends and the next task is reported. Each
//! report takes an entry in the replicated log, so a wait is reported only if two checks in a row have seen it.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::TaskId;
use tenure_state::AttemptReport;

use super::reports::store_detail;
use super::task_cx::TaskCx;

/// Checks the waits of an attempt at intervals, and never returns. `oldest` returns the oldest task that the handler
/// awaits. `store` reports that task to the cluster, or `None` when the wait has ended.
pub async fn follow<F: Future<Output = Result<(), Diagnostic>>>(
    oldest: impl Fn() -> Option<TaskId>,
    store: impl Fn(Option<TaskId>) -> F,
) -> ! {
    let mut checks = WaitChecks::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if checks.needs_report(oldest()) {
            // Few attempts get here, so the others need no memory for this future.
            let stored = Box::pin(store(checks.lasting_wait)).await;
            checks.note_report_result(stored.map_err(|error| error.code));
        }
    }
}

/// Follows the waits of an attempt that runs in a node.
pub async fn follow_in(cx: &TaskCx, oldest: impl Fn() -> Option<TaskId>) -> ! {
    follow(oldest, |task| store_detail(cx.client(), cx, AttemptReport::Awaits(task)).err_into()).await
}

/// The results of the periodic checks of the waits of one attempt.
#[derive(Default)]
struct WaitChecks {
    /// The awaited task at the last check.
    last_seen: Option<TaskId>,
    /// The awaited task if the last two checks have both seen it. This is the value that the cluster should know.
    lasting_wait: Option<TaskId>,
    /// True if the last report must be repeated.
    must_repeat: bool,
}

impl WaitChecks {
    /// Notes the result of the next check. Returns true if `lasting_wait` must be reported.
    fn needs_report(&mut self, awaited: Option<TaskId>) -> bool {
        let reported = self.lasting_wait;
        (self.last_seen, self.lasting_wait) = (awaited, awaited.filter(|_| awaited == self.last_seen));
        self.must_repeat || self.lasting_wait != reported
    }

    /// Notes the result of a report. A refusal is final, but a report that may have been lost is repeated.
    fn note_report_result(&mut self, stored: Result<(), Code>) {
        self.must_repeat = stored.is_err_and(|code| !matches!(code, Code::Invalid | Code::NotFound));
    }
}

/// Interval between two checks of the waits of an attempt.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_waits_are_reported_and_a_failed_report_is_repeated() {
        let mut checks = WaitChecks::default();
        let sent =
            [1, 2, 2, 2, 3, 4].map(|task| checks.needs_report(Some(TaskId(task))).then_some(checks.lasting_wait));
        assert_eq!(sent, [None, None, Some(Some(TaskId(2))), None, Some(None), None]);
        checks.note_report_result(Err(Code::Timeout));
        assert!(checks.needs_report(None));
    }

    #[test]
    fn a_refused_report_is_not_repeated() {
        let (mut checks, task) = (WaitChecks::default(), Some(TaskId(1)));
        let sent = [task, task, task, None, None].map(|awaited| {
            let is_sent = checks.needs_report(awaited);
            checks.note_report_result(if is_sent { Err(Code::Invalid) } else { Ok(()) });
            is_sent
        });
        assert_eq!(sent, [false, true, false, true, false]);
    }
}
