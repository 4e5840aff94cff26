//! The flag `--since` of the task lists, which takes either a duration or a date.

use std::str::FromStr;
use std::time::Duration;

use tenure_api::parse;
use tenure_protocol::UnixTime;

/// The value of `--since`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinceArg {
    Span(Duration),
    Date(UnixTime),
}

impl SinceArg {
    pub(super) fn span(self) -> Option<Duration> {
        if let Self::Span(span) = self { Some(span) } else { None }
    }

    pub(super) fn date(self) -> Option<String> {
        if let Self::Date(date) = self { parse::date_text(date) } else { None }
    }

    /// Returns the value as the flag takes it.
    pub(super) fn text(self) -> Option<String> {
        match self {
            Self::Span(span) => Some(parse::duration_text(span)),
            Self::Date(date) => parse::date_text(date),
        }
    }
}

impl FromStr for SinceArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse::duration(text).map(Self::Span).or_else(|_| parse::past(text).map(Self::Date))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_value_survives_its_text() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            let ms: u64 = random.random_range(1..2_000_000_000_000);
            for since in [SinceArg::Span(Duration::from_millis(ms)), SinceArg::Date(UnixTime(ms))] {
                assert_eq!(since.text().unwrap().parse(), Ok(since));
            }
        }
    }
}
