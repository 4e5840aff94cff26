//! A part: one of the two copies of the content since format 13, and the requests with which tests examine it.

use serde_json::{Value, json};

use crate::support::TestCluster;

/// One copy of the content since format 13. The names of its job, schedule, counter and kinds begin with `name`.
pub(super) struct Part<'a> {
    pub(super) cluster: &'a TestCluster,
    pub(super) name: &'static str,
}

impl<'a> Part<'a> {
    /// Returns the copy in the snapshot, and the one in the log after it.
    pub(super) fn both(cluster: &'a TestCluster) -> [Self; 2] {
        ["snapshot", "log"].map(|name| Self { cluster, name })
    }

    /// Returns the path of a task. The key with its name has its id.
    pub(super) fn task(&self, name: &str) -> String {
        format!("/v1/tasks/{}", self.value(name))
    }

    /// Returns the value of a key of this copy.
    pub(super) fn value(&self, name: &str) -> String {
        self.cluster.get(&format!("{}.{name}", self.name)).expect("the key is there")
    }

    /// Returns the path of a step.
    pub(super) fn step(&self, task: &str, name: &str) -> String {
        format!("{}/steps?name={name}", self.task(task))
    }

    /// Checks values in an answer. The keys of `expected` are JSON pointers.
    #[track_caller]
    pub(super) fn shows(&self, path: &str, expected: Value) {
        let answer = self.get(path);
        let Value::Object(expected) = expected else { panic!("an object is expected") };
        for (pointer, value) in expected {
            assert_eq!(answer.pointer(&pointer), Some(&value), "{pointer} of {path}: {answer}");
        }
    }

    /// Completes the next attempt of a kind, and returns it.
    pub(super) fn complete(&self, kind: &str) -> Value {
        let (worker, attempt) = self.fetch(kind);
        self.report(&worker, &attempt);
        attempt
    }

    /// Registers a worker for a kind. Returns its path and its first attempt.
    pub(super) fn fetch(&self, kind: &str) -> (String, Value) {
        let kind = format!("{}.{kind}", self.name);
        let registered = self.post("/v1/workers", &json!({ "kinds": [kind], "ttl_ms": 60_000 }));
        let worker = format!("/v1/workers/{}", registered["worker"].as_str().expect("it is a text"));
        let mut attempt = Value::Null;
        self.cluster.until(&format!("{kind} has an attempt"), || {
            attempt = self.post(&format!("{worker}/poll"), &json!({ "wait_ms": 200 }))["tasks"][0].clone();
            !attempt.is_null()
        });
        (worker, attempt)
    }

    pub(super) fn report(&self, worker: &str, attempt: &Value) {
        self.post(&format!("{worker}/complete"), &json!({ "attempt": attempt["attempt"], "fence": attempt["fence"] }));
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.cluster.wait(self.cluster.client.get(path)).expect("it is there")
    }

    #[track_caller]
    pub(super) fn post(&self, path: &str, body: &Value) -> Value {
        self.cluster.wait(self.cluster.client.post(path, body)).expect("it is accepted")
    }
}
