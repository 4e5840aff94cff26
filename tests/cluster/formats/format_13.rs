//! Checks of the content that is new in format 13.

use serde_json::{Value, json};
use tenure_api::client::Request;

use super::part::Part;

impl Part<'_> {
    /// Checks the history and the large output, which a backup lacks.
    pub(super) fn check_files(&self) {
        self.shows(&format!("/v1/tasks:history?kind={}.expired", self.name), json!({ "/tasks/0/state": "done" }));
        self.shows(&format!("/v1/tasks:history?job={}", self.name), json!({ "/tasks/0/message": "no light" }));
        self.shows(&format!("/v1/tasks:history?schedule={}", self.name), json!({ "/tasks/0/message": "no space" }));
        let request = Request::get(format!("{}/stdout", self.task("large")));
        let output = self.cluster.wait(self.cluster.client.send(request)).expect("the file is there");
        assert_eq!(output.body.len(), 800_000);
    }

    /// Checks the replicated state, and finishes its half-done work.
    pub(super) fn check_state(&self) {
        self.check_tasks();
        self.check_schedule();
        self.check_replayed_run();
        self.finish_job();
        self.finish_sleeper();
        self.finish_parent();
    }

    fn check_tasks(&self) {
        let train = self.task("train");
        self.shows(&train, json!({ "/options/backoff_max_ms": 7000, "/options/jitter": "full" }));
        self.shows(&train, json!({ "/options/survive_outage_ms": 90_000 }));
        self.shows(&train, json!({ "/options/resources": { "cpus": 2, "gpus": 1, "licence": 3 } }));
        self.shows(&format!("{train}/input"), json!({ "/headers/request": "7f3a" }));
        self.shows(&self.task("warned"), json!({ "/warning": "cut short", "/options/retries": 7 }));
        self.shows(&self.task("paused"), json!({ "/pause/step": "count", "/pause/why": "not a number" }));
        // This wait ends on a date, so its state depends on the day of the test.
        self.shows(&self.step("dated", "answer"), json!({ "/steps/0/kind": "signal" }));
    }

    fn check_schedule(&self) {
        let hook = self.complete("mail");
        let schedule = format!("/v1/schedules/{}", self.name);
        self.shows(&schedule, json!({ "/failures_in_a_row": 1, "/last_hook": hook["id"] }));
        self.shows(&schedule, json!({ "/on_failure/kind": hook["kind"] }));
    }

    fn check_replayed_run(&self) {
        let explained = self.cluster.client.get::<Value>(format!("{}/explain", self.task("audit")));
        let reasons = self.cluster.wait(explained).expect("it is there")["reasons"].to_string();
        assert!(reasons.contains(&format!("keeps `{}.audit/schedule`", self.name)), "{reasons}");
    }

    fn finish_job(&self) {
        let job = format!("/v1/jobs/{}", self.name);
        self.shows(&job, json!({ "/state": "running", "/done": 1, "/failed": 1, "/waiting": 1 }));
        self.shows(&job, json!({ "/signature": "v1", "/max_running": 1, "/max_failures": 2 }));
        self.shows(&format!("{job}/tasks"), json!({ "/tasks/0/output": "drawn", "/tasks/2/line_text": "c" }));
        self.complete("frame-c");
        let hook = self.complete("alert");
        self.shows(&job, json!({ "/state": "failed", "/done": 2, "/last_hook": hook["id"] }));
    }

    fn finish_sleeper(&self) {
        let order = self.task("order");
        self.shows(&order, json!({ "/state": "pending", "/waits_for/name": "grace" }));
        self.shows(&self.step("order", "charge"), json!({ "/steps/0/output": "paid", "/steps/0/has_undo": true }));
        self.shows(&self.step("order", "coupon"), json!({ "/steps/0/error": "expired" }));
        self.shows(&format!("/v1/counters/{}", self.name), json!({ "/value": 19 }));
        self.post(&format!("{order}/steps/skip"), &json!({ "name": "grace" }));
        let (worker, attempt) = self.fetch("order");
        let wait = json!({ "fence": attempt["fence"], "name": "approval", "for": "signal" });
        assert_eq!(self.post(&format!("{order}/steps/wait"), &wait)["step"]["output"], "yes");
        self.report(&worker, &attempt);
        self.shows(&order, json!({ "/state": "done", "/attempts": 2 }));
    }

    fn finish_parent(&self) {
        let parent = self.task("parent");
        self.shows(&parent, json!({ "/waits_for/name": "pack" }));
        self.shows(&self.step("parent", "pack"), json!({ "/steps/0/children/done": 1, "/steps/0/has_undo": true }));
        self.complete("cups");
        self.complete("parent");
        self.shows(&parent, json!({ "/state": "done" }));
    }

    /// Runs the two undo tasks that follow a failed one. `held` is 1 if each waits for an operator, and otherwise 0.
    pub(super) fn finish_undo(&self, held: u64) {
        let complete = |kind: &str| {
            let released = self.post("/v1/held-tasks:release", &json!({ "kind": format!("{}.{kind}", self.name) }));
            assert_eq!(released["count"], held, "{kind}");
            self.complete(kind)
        };
        self.shows(&self.task("trip"), json!({ "/state": "failed", "/is_closing": true }));
        self.shows(&self.step("trip", "car"), json!({ "/steps/0/has_failed_undo": true }));
        assert_eq!(complete("hotel")["undoes_step"], true);
        let undo = complete("flight");
        self.shows(&self.step("trip", "flight"), json!({ "/steps/0/undone_by": undo["id"] }));
    }
}
