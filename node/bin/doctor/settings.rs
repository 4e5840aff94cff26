//! The settings of a node, checked by the same code as at its start.

use tenure_api::diagnostic::{Code, Diagnostic};

use super::finding::{Finding, FindingLevel};

/// Judges the refusal or the warnings of a node. `others` are the findings of the other checks.
///
/// `may_have_other_name` is true if a node runs here and the user has not named its cluster. Then the name in the data
/// directory is no fault.
pub(super) fn judge(
    rehearsal: Result<Vec<Diagnostic>, Diagnostic>,
    may_have_other_name: bool,
    others: &[Finding],
) -> Vec<Finding> {
    match rehearsal {
        Ok(warnings) if warnings.is_empty() => vec![Finding::new(FindingLevel::Ok, "settings", "settings", "valid")],
        Ok(warnings) => warnings.into_iter().map(|warning| finding(FindingLevel::Warning, warning)).collect(),
        Err(error) if error.code == Code::WrongCluster && may_have_other_name => {
            vec![finding(FindingLevel::Note, error)]
        }
        Err(error) if others.iter().any(|other| other.level == FindingLevel::Fault && other.value == error.message) => {
            vec![]
        }
        Err(error) => vec![finding(FindingLevel::Fault, error)],
    }
}

fn finding(level: FindingLevel, Diagnostic { message, hint, .. }: Diagnostic) -> Finding {
    let remedy = hint.unwrap_or_else(|| "`tenure config show` lists the source of each setting".to_owned());
    Finding::new(level, "settings", "settings", message).remedy(remedy)
}
