//! The check of the wall clock, from which a restored or recovered cluster derives its first revisions and fencing
//! tokens.

use jiff::Timestamp;
use tenure_cli::shell::output::Output;
use tenure_protocol::replica::is_clock_unfit;
use tenure_state::State;

/// Warns if the clock is evidently wrong for the successor of this state. `saved_ms` is the date of a backup.
pub(crate) fn warn_of_clock(state: &State, saved_ms: Option<u64>, output: &Output) {
    let Some(problem) = clock_problem(state, saved_ms, tenure_actors::unix_ms()) else { return };
    output.note(format!("warning: the clock of this machine shows {:.0}, {problem}", Timestamp::now()));
    output
        .note("  New fencing tokens may be out of order with the tokens of earlier or later restores and recoveries.");
    output.note("  If the clock is wrong, correct it, and create the new cluster again before you start a node.");
}

fn clock_problem(state: &State, saved_ms: Option<u64>, now_ms: u64) -> Option<&'static str> {
    if saved_ms.is_some_and(|saved_ms| saved_ms.saturating_sub(now_ms) > SKEW_MS) {
        return Some("which is before the backup was saved");
    }
    is_clock_unfit(state, now_ms).then_some("which is inconsistent with the revisions in this data")
}

/// The difference between the clocks of two machines that is no reason for a warning.
const SKEW_MS: u64 = 60_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_before_the_backup_or_in_1970_is_doubted() {
        let (state, now_ms) = (State::default(), 1_800_000_000_000);
        assert_eq!(clock_problem(&state, Some(now_ms + SKEW_MS), now_ms), None);
        assert_eq!(clock_problem(&state, None, now_ms), None);
        assert!(clock_problem(&state, Some(now_ms + SKEW_MS + 1), now_ms).is_some());
        assert!(clock_problem(&state, None, 60_000).is_some());
    }
}
