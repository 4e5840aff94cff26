//! The progress of a running task.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The progress of an attempt, as its handler or program has reported it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TaskProgress {
    /// The fraction of the work that is done, from 0 to 1, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fraction: Option<f64>,
    /// A human-readable description of the progress. It may be empty.
    pub text: String,
}

impl TaskProgress {
    /// Returns a report of limited size. A fraction that is not a number counts as unknown.
    #[must_use]
    pub fn new(fraction: Option<f64>, text: impl Into<String>) -> Self {
        let fraction = fraction.filter(|fraction| !fraction.is_nan()).map(|fraction| fraction.clamp(0.0, 1.0));
        let text: String = text.into();
        let line = text.lines().next().unwrap_or_default();
        Self { fraction, text: line.chars().filter(|char| !char.is_control()).take(TEXT_MAX).collect() }
    }

    /// Parses a line that a program has written: a fraction and a string, for example `0.42 frame 42`, `42% frame 42`
    /// or `42/100 frames`. Each of them may be missing.
    #[must_use]
    pub fn parse(line: &str) -> Self {
        let line = line.trim();
        let (first, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        match fraction(first) {
            Some(fraction) => Self::new(Some(fraction), rest.trim_start()),
            None => Self::new(None, line),
        }
    }
}

/// Parses `0.42`, `42%` or `42/100`.
fn fraction(word: &str) -> Option<f64> {
    let number = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
    if let Some(percent) = word.strip_suffix('%') {
        return Some(number(percent)? / 100.0);
    }
    match word.split_once('/') {
        Some((done, all)) => Some(number(done)? / number(all).filter(|all| *all > 0.0)?),
        // A number above 1, as in `7 rows`, is not a fraction, and stays a part of the text.
        None => number(word).filter(|number| *number <= 1.0),
    }
}

impl fmt::Display for TaskProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fraction {
            Some(fraction) if self.text.is_empty() => write!(f, "{:.0}%", fraction * 100.0),
            Some(fraction) => write!(f, "{:.0}% {}", fraction * 100.0, self.text),
            None => f.write_str(&self.text),
        }
    }
}

/// Maximum length of the text, in characters.
const TEXT_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_write_their_progress_as_they_like() {
        for (line, shown) in [
            ("0.42 frame 42\n", "42% frame 42"),
            ("42%  frame 42", "42% frame 42"),
            ("42/100 frames", "42% frames"),
            ("1", "100%"),
            ("140%", "100%"),
            ("loading", "loading"),
            ("7 rows", "7 rows"),
            ("1/0 rows", "1/0 rows"),
            ("-1 x", "-1 x"),
            ("NaN", "NaN"),
            ("", ""),
        ] {
            assert_eq!(TaskProgress::parse(line).to_string(), shown, "{line}");
        }
    }

    #[test]
    fn a_report_is_one_short_line() {
        let long = TaskProgress::new(Some(f64::NAN), format!("a\tb{}\nc", "é".repeat(300)));
        assert_eq!((long.fraction, long.text.chars().count()), (None, TEXT_MAX));
        assert!(long.text.starts_with("abé"));
    }
}
