//! The findings of `tenure doctor`, and their output.

use serde::Serialize;
use tenure_cli::shell::output::{Format, Output, Paint};
use tenure_protocol::sorting::OrderBy as _;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) level: FindingLevel,
    /// The name of the check, for programs.
    pub(super) check: &'static str,
    /// The thing that was checked.
    what: String,
    /// The measured value.
    pub(super) value: String,
    /// The value that it should have.
    should_be: Option<String>,
    /// A command or a sentence that tells what to do. Missing if nothing is wrong.
    remedy: Option<String>,
}

/// The importance of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FindingLevel {
    /// Nothing is wrong.
    Ok,
    /// Good to know, and often intended.
    Note,
    /// It works, but it is slow, or one further problem stops it.
    Warning,
    /// It does not work.
    Fault,
}

impl Finding {
    pub(super) fn new(
        level: FindingLevel,
        check: &'static str,
        what: impl Into<String>,
        value: impl Into<String>,
    ) -> Self {
        Self { level, check, what: what.into(), value: value.into(), should_be: None, remedy: None }
    }

    /// Sets the value that it should have.
    #[must_use]
    pub(super) fn should_be(mut self, value: impl Into<String>) -> Self {
        self.should_be = Some(value.into());
        self
    }

    /// Sets the remedy. A finding that reports nothing wrong needs none.
    #[must_use]
    pub(super) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = (self.level != FindingLevel::Ok).then(|| remedy.into());
        self
    }

    fn text(&self) -> String {
        let should_be = self.should_be.as_ref().map(|value| format!(" (should be {value})"));
        format!("{}: {}{}", self.what, self.value, should_be.unwrap_or_default())
    }
}

impl FindingLevel {
    fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Fault => "fault",
        }
    }

    fn paint(self) -> Paint {
        match self {
            Self::Ok => Paint::Good,
            Self::Note => Paint::Dim,
            Self::Warning => Paint::Odd,
            Self::Fault => Paint::Bad,
        }
    }
}

/// All findings, worst first.
#[derive(Debug, Serialize)]
pub(super) struct DoctorReport {
    /// The subjects of the checks: this machine, a cluster, or both.
    checked: String,
    faults: usize,
    warnings: usize,
    notes: usize,
    ok: usize,
    findings: Vec<Finding>,
}

impl DoctorReport {
    /// Creates the report. It contains findings of the level [`FindingLevel::Ok`] only if `is_verbose`.
    pub(super) fn new(checked: String, mut findings: Vec<Finding>, is_verbose: bool) -> Self {
        let count = |level: FindingLevel| findings.iter().filter(|finding| finding.level == level).count();
        let [ok, notes, warnings, faults] =
            [FindingLevel::Ok, FindingLevel::Note, FindingLevel::Warning, FindingLevel::Fault].map(count);
        findings.retain(|finding| is_verbose || finding.level != FindingLevel::Ok);
        findings.order_by_key(|finding| std::cmp::Reverse(finding.level));
        Self { checked, faults, warnings, notes, ok, findings }
    }

    pub(super) fn has_faults(&self) -> bool {
        self.faults > 0
    }

    pub(super) fn show(&self, output: &Output) {
        match output.format() {
            Format::Json => output.json(self),
            Format::Jsonl => self.findings.iter().for_each(|finding| output.json(finding)),
            Format::Name => self.findings.iter().for_each(|finding| output.line(finding.check)),
            Format::Table | Format::Wide => {
                let mut previous = None;
                for finding in &self.findings {
                    let level = output.paint(finding.level.paint(), &format!("{:<8}", finding.level.as_str()));
                    output.line(format!("{level} {}", finding.text()));
                    if let Some(remedy) = &finding.remedy {
                        let remedy = if previous == Some(remedy) { "the same remedy" } else { remedy };
                        output.line(format!("{:<8} {remedy}", ""));
                    }
                    previous = finding.remedy.as_ref();
                }
                output.line(self.summary());
            }
        }
    }

    /// Returns the last line, with the number of findings of each level.
    fn summary(&self) -> String {
        let counts = [(self.faults, "fault"), (self.warnings, "warning"), (self.notes, "note")];
        let counted = |(count, word): (usize, &str)| match count {
            0 => None,
            1 => Some(format!("1 {word}, ")),
            _ => Some(format!("{count} {word}s, ")),
        };
        let found: String = counts.into_iter().filter_map(counted).collect();
        format!("{}: {found}{} ok", self.checked, self.ok)
    }
}

/// Returns a size for people.
pub(super) fn size(bytes: u64) -> String {
    let bytes = bytes as f64;
    let (mib, gib) = (f64::from(1 << 20), f64::from(1 << 30));
    if bytes < gib { format!("{:.0} MiB", bytes / mib) } else { format!("{:.1} GiB", bytes / gib) }
}

/// Returns names for people. A long list is cut.
pub(super) fn list(names: &[&str]) -> String {
    match names.len().checked_sub(NAMES_MAX) {
        None | Some(0) => names.join(", "),
        Some(more) => format!("{} and {more} more", names[..NAMES_MAX].join(", ")),
    }
}

/// Number of names that a finding lists.
const NAMES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(level: FindingLevel) -> Finding {
        Finding::new(level, "files", "open files", "512").should_be("at least 1024").remedy("raise `ulimit -n`")
    }

    #[test]
    fn the_report_shows_the_worst_first_and_counts_the_rest() {
        let findings = || {
            [FindingLevel::Ok, FindingLevel::Note, FindingLevel::Fault, FindingLevel::Ok, FindingLevel::Warning]
                .map(finding)
                .to_vec()
        };
        let report = DoctorReport::new("this machine".into(), findings(), false);
        let levels: Vec<FindingLevel> = report.findings.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [FindingLevel::Fault, FindingLevel::Warning, FindingLevel::Note]);
        assert_eq!(report.summary(), "this machine: 1 fault, 1 warning, 1 note, 2 ok");
        assert!(report.has_faults());
        assert_eq!(DoctorReport::new(String::new(), findings(), true).findings.len(), 5);
        let good = DoctorReport::new("this machine".into(), vec![finding(FindingLevel::Ok)], false);
        assert_eq!(good.summary(), "this machine: 1 ok");
        assert!(!good.has_faults());
    }

    #[test]
    fn a_finding_has_its_value_its_limit_and_a_remedy_if_it_needs_one() {
        assert_eq!(finding(FindingLevel::Fault).text(), "open files: 512 (should be at least 1024)");
        assert_eq!(finding(FindingLevel::Fault).remedy.as_deref(), Some("raise `ulimit -n`"));
        assert_eq!(finding(FindingLevel::Ok).remedy, None);
    }

    #[test]
    fn long_lists_are_cut() {
        assert_eq!(list(&["a", "b"]), "a, b");
        assert_eq!(list(&["a"; 10]), "a, a, a, a, a, a, a, a and 2 more");
        assert_eq!((size(512 << 20), size(3 << 29)), ("512 MiB".into(), "1.5 GiB".into()));
    }
}
