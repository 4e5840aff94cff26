//! The problems of a cluster, as `status` and `top` show them.
//!
//! `read` fetches them from a node. `lines` formats all of them for `tenure status`, `summary` formats the most urgent
//! ones for `tenure top`, and `verdict` decides the exit code of `status --check`.

use std::time::Duration;

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::cluster::problems;
use tenure_api::diagnostic::Code;
use tenure_api::types::{ClusterProblem, ClusterProblems, Document, ProblemCode, Severity};

use crate::shell::exit::Exit;
use crate::shell::output::{Output, Paint};

/// Asks a node for the problems. If the request fails, the result lists that as an unchecked item, so that a missing
/// response never looks like a healthy cluster.
pub(super) async fn read(cluster: &Cluster) -> Document<ClusterProblems> {
    let why = match cluster.clone().timeout(TIMEOUT).fetch(problems::LIST.document().at(())).await {
        Ok(found) => return found,
        Err(error) => error.message,
    };
    tenure_api::types::from_json(&json!({ "unchecked": [format!("problems: {why}")] }))
        .expect("all fields have defaults")
}

/// Returns each problem with its hint, and the checks that were not completed.
pub(super) fn lines(found: &ClusterProblems, output: &Output) -> Vec<String> {
    let dim = |name: &str, text: &str| format!("{} {text}", output.paint(Paint::Dim, &format!("{name:<10}")));
    let mut lines: Vec<String> =
        shown(found).flat_map(|problem| [headline(problem, output), dim("  hint", &problem.hint)]).collect();
    lines.extend((found.omitted > 0).then(|| dim("", &format!("and {} more", found.omitted))));
    lines.extend(found.unchecked.iter().map(|check| dim("unchecked", check)));
    lines
}

/// Returns one line for each of the `max` most urgent problems, one for the number of the others, and one for the
/// checks that were not completed.
pub(super) fn summary(found: &ClusterProblems, max: usize, output: &Output) -> Vec<String> {
    let mut lines: Vec<String> = shown(found).take(max).map(|problem| headline(problem, output)).collect();
    let more = found.omitted.saturating_add(shown(found).skip(max).count() as u64);
    lines.extend((more > 0).then(|| output.paint(Paint::Dim, &format!("and {more} more: see `tenure status`"))));
    if let [first, others @ ..] = &found.unchecked[..] {
        let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
        lines.push(format!("{}  {first}{more}", output.paint(Paint::Odd, "unchecked")));
    }
    lines
}

/// Returns the exit code of `status --check`, and prints its reason on stderr.
pub(super) fn verdict(found: &ClusterProblems, output: &Output) -> Exit {
    if let Some(problem) = found.problems.iter().find(|problem| problem.severity == Severity::Critical) {
        output.note(format!("the check failed: {}", problem.message));
        return Exit::FAILED;
    }
    // The check for dead tasks never finds a critical problem, so it may stay incomplete.
    if let Some(check) = found.unchecked.iter().find(|check| !check.starts_with(ClusterProblems::DEAD_TASKS_CHECK)) {
        output.note(format!("the check is incomplete: {check}"));
        return Exit::from(Code::NoQuorum);
    }
    Exit::OK
}

/// Returns the problems to list. It leaves out a missing master, because `status` and `top` report that separately,
/// with its causes.
fn shown(found: &ClusterProblems) -> impl Iterator<Item = &ClusterProblem> {
    found.problems.iter().filter(|problem| problem.code != ProblemCode::NoMaster)
}

fn headline(problem: &ClusterProblem, output: &Output) -> String {
    let paint = if problem.severity == Severity::Critical { Paint::Bad } else { Paint::Odd };
    format!("{} {}", output.paint(paint, &format!("{:<10}", problem.severity)), problem.message)
}

/// Time limit for the response.
const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::output::{Color, Format};

    #[test]
    fn a_check_passes_only_if_no_critical_problem_can_exist() {
        let exit = |severity, unchecked: &str| {
            let problems = vec![ClusterProblem { severity, ..ClusterProblem::default() }];
            let found = ClusterProblems { problems, unchecked: vec![unchecked.into()], ..ClusterProblems::default() };
            verdict(&found, &Output::new(Format::Table, Color::Never, true, true)).0
        };
        assert_eq!(exit(Severity::Critical, "quota: late"), 1);
        assert_eq!(exit(Severity::Warning, "quota: late"), 4);
        assert_eq!(exit(Severity::Warning, "dead tasks: late"), 0);
    }

    #[test]
    fn a_summary_counts_the_problems_that_it_leaves_out() {
        let problem = |code: ProblemCode| ClusterProblem {
            message: code.to_string(),
            code,
            severity: Severity::Critical,
            ..ClusterProblem::default()
        };
        let problems = [ProblemCode::NoMaster, ProblemCode::Disk, ProblemCode::Quota].map(problem).into();
        let found = ClusterProblems { problems, omitted: 4, ..ClusterProblems::default() };
        let output = Output::new(Format::Table, Color::Never, true, false);
        assert_eq!(summary(&found, 1, &output), ["critical   disk", "and 5 more: see `tenure status`"]);
        assert!(lines(&ClusterProblems::default(), &output).is_empty());
        let blind = ClusterProblems { unchecked: vec!["quota: late".into(); 3], ..ClusterProblems::default() };
        assert_eq!(summary(&blind, 1, &output), ["unchecked  quota: late, and 2 more"]);
    }
}
