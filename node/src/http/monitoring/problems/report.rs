//! The report into which all checks write their problems.
//!
//! For `GET /v1/problems`, the node creates one report, and runs each of its checks through `ProblemReport::check`. A
//! check adds the problems that it finds, such as a nearly full quota. A check that fails or times out is listed as
//! *unchecked*, so that an empty list of problems never hides it.

use std::collections::BTreeMap;
use std::time::Duration;

use api::types::{ClusterProblem, ClusterProblems, ProblemCode, Severity};
use parking_lot::Mutex;
use protocol::sorting::OrderBy as _;
use sdk::error::Error;

/// The problems that were found so far.
pub(super) struct ProblemReport {
    found: Mutex<FoundProblems>,
    /// Time limit for each check.
    pub(super) timeout: Duration,
}

#[derive(Default)]
struct FoundProblems {
    list: ClusterProblems,
    counts: ProblemCounts,
}

/// The number of problems for each severity and code, including the problems that the list omits.
pub(in crate::http::monitoring) type ProblemCounts = BTreeMap<(Severity, ProblemCode), u64>;

impl ProblemReport {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { found: Mutex::default(), timeout }
    }

    /// Runs a check. If the check fails or times out, lists it as unchecked under the name `what`.
    pub(super) async fn check(&self, what: &str, check: impl Future<Output = Result<(), Error>>) {
        match tokio::time::timeout(self.timeout, check).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.unchecked(what, &error.to_string()),
            Err(_) => self.unchecked(what, &format!("no answer within {:?}", self.timeout)),
        }
    }

    pub(super) fn unchecked(&self, what: &str, why: &str) {
        self.found.lock().list.unchecked.push(format!("{what}: {why}"));
    }

    /// Counts a problem, and lists it unless the list already has enough problems with its severity and code.
    pub(super) fn add(&self, problem: ClusterProblem) {
        let FoundProblems { list, counts } = &mut *self.found.lock();
        let same_kind = counts.entry((problem.severity.clone(), problem.code.clone())).or_default();
        *same_kind += 1;
        if *same_kind <= SAME_KIND_MAX {
            list.problems.push(problem);
        } else {
            list.omitted += 1;
        }
    }

    pub(super) fn set_margin(&self, margin: usize) {
        self.found.lock().list.margin = Some(margin);
    }

    /// Returns the problems, the most urgent first.
    pub(super) fn finish(self) -> ClusterProblems {
        let mut found = std::mem::take(&mut self.found.lock().list);
        found
            .problems
            .order_by_key(|problem| (problem.severity.clone(), problem.code.clone(), problem.subject.clone()));
        found.unchecked.sort();
        found
    }

    pub(super) fn counts(&self) -> ProblemCounts {
        self.found.lock().counts.clone()
    }
}

/// Returns a problem that needs attention.
pub(super) fn warning(code: ProblemCode, subject: &str, message: String, hint: impl Into<String>) -> ClusterProblem {
    let (severity, subject) = (Severity::Warning, subject.to_owned());
    ClusterProblem { code, severity, subject, message, hint: hint.into(), task: None }
}

/// Returns the same problem, as a critical one if the condition holds.
pub(super) fn critical_if(is_critical: bool, problem: ClusterProblem) -> ClusterProblem {
    if is_critical { ClusterProblem { severity: Severity::Critical, ..problem } } else { problem }
}

/// The greatest number of problems with the same code and severity. More would hide the other ones.
const SAME_KIND_MAX: u64 = 10;
