//! The report into which all checks write their problems.
//!
//! For `GET /v1/problems`, the node creates one report, and runs each of its checks through `ProblemReport::check`. A
//! check adds the problems that it finds, such as a nearly full quota. A check that fails or times out is listed as
//! *unchecked*, so that an empty list of problems never hides it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::types::{ClusterProblem, ClusterProblems, ProblemCode, Severity};
use tenure_protocol::sorting::OrderBy as _;
use tenure_sdk::error::Error;

use super::owners::Prefixes;

/// The problems that were found so far.
pub(super) struct ProblemReport {
    found: Mutex<FoundProblems>,
    /// Time limit for each check.
    pub(super) timeout: Duration,
}

#[derive(Default)]
struct FoundProblems {
    list: ClusterProblems,
    /// The subjects of all problems, including the problems that the list omits.
    subjects: BTreeMap<(Severity, ProblemCode), Vec<String>>,
    prefixes: Prefixes,
}

/// The number of problems for each severity, code and prefix, including the problems that the list omits. The problems
/// of the cluster have no prefix.
pub(in crate::http::monitoring) type ProblemCounts = BTreeMap<(Severity, ProblemCode, Option<String>), u64>;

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
        let FoundProblems { list, subjects, .. } = &mut *self.found.lock();
        let same_kind = subjects.entry((problem.severity.clone(), problem.code.clone())).or_default();
        same_kind.push(problem.subject.clone());
        if same_kind.len() <= SAME_KIND_MAX {
            list.problems.push(problem);
        } else {
            list.omitted += 1;
        }
    }

    pub(super) fn set_margin(&self, margin: usize) {
        self.found.lock().list.margin = Some(margin);
    }

    pub(super) fn set_prefixes(&self, prefixes: Prefixes) {
        self.found.lock().prefixes = prefixes;
    }

    /// Returns the problems, the most urgent first.
    pub(super) fn finish(self) -> ClusterProblems {
        let FoundProblems { list: mut found, prefixes, .. } = self.found.into_inner();
        found.problems.iter_mut().for_each(|problem| problem.prefix = prefixes.of(&problem.code, &problem.subject));
        found
            .problems
            .order_by_key(|problem| (problem.severity.clone(), problem.code.clone(), problem.subject.clone()));
        found.unchecked.sort();
        found
    }

    pub(super) fn counts(&self) -> ProblemCounts {
        let (found, mut counts) = (self.found.lock(), ProblemCounts::new());
        for ((severity, code), subjects) in &found.subjects {
            for subject in subjects {
                *counts.entry((severity.clone(), code.clone(), found.prefixes.of(code, subject))).or_default() += 1;
            }
        }
        counts
    }
}

/// Returns a problem that needs attention.
pub(super) fn warning(code: ProblemCode, subject: &str, message: String, hint: impl Into<String>) -> ClusterProblem {
    let (severity, subject) = (Severity::Warning, subject.to_owned());
    ClusterProblem { code, severity, subject, prefix: None, message, hint: hint.into(), task: None }
}

/// Returns the same problem, as a critical one if the condition holds.
pub(super) fn critical_if(is_critical: bool, problem: ClusterProblem) -> ClusterProblem {
    if is_critical { ClusterProblem { severity: Severity::Critical, ..problem } } else { problem }
}

/// The greatest number of problems with the same code and severity. More would hide the other ones.
const SAME_KIND_MAX: usize = 10;
