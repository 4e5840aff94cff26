//! The script that each attempt runs, and the journal in which the script records its progress.
//!
//! This belongs to the demo of locks. Every attempt appends lines such as `t1#1 locks 17` to the journal, a plain file.
//! The demo reads it to tell the user what the attempts do.

/// One line of the journal: an attempt, its action, and its fencing token.
pub(super) struct JournalLine {
    pub(super) attempt: String,
    pub(super) what: String,
    pub(super) fence: u64,
}

impl JournalLine {
    pub(super) fn read(text: &str) -> Option<Self> {
        let mut words = text.split(' ').map(str::to_owned);
        let (attempt, what) = (words.next()?, words.next()?);
        Some(Self { attempt, what, fence: words.next()?.parse().ok()? })
    }

    /// Returns the line as a sentence for the user.
    pub(super) fn words(&self) -> String {
        let Self { attempt, what, fence } = self;
        match what.as_str() {
            LOCKS => format!("{attempt} has the lock with fencing token {fence}"),
            UNLOCKS => format!("{attempt} did the work and releases the lock"),
            BEGINS => format!("{attempt} begins with fencing token {fence}"),
            _ => format!("{attempt} {what}"),
        }
    }
}

/// The script of every attempt. The first attempt waits before its report, until the gate file exists.
pub(super) const SCRIPT: &str = r#"
echo "$TENURE_ATTEMPT begins $TENURE_FENCE" >> "$JOURNAL"
"$TENURE" lock "$LOCK" --wait -- sh -c "$UNDER_LOCK" || exit
case $TENURE_ATTEMPT in *'#1') while [ ! -e "$GATE" ]; do sleep 0.05; done;; esac
echo "$TENURE_ATTEMPT ends $TENURE_FENCE" >> "$JOURNAL"
"#;

/// The script that runs under the lock. It finds the fencing token of the lock in `TENURE_FENCE`. The demo replaces the
/// word `EFFECT` with the command that causes the side effect.
pub(super) const UNDER_LOCK: &str = r#"
echo "$TENURE_ATTEMPT locks $TENURE_FENCE" >> "$JOURNAL"
EFFECT
echo "$TENURE_ATTEMPT unlocks $TENURE_FENCE" >> "$JOURNAL"
"#;

/// The actions in the journal.
pub(super) const BEGINS: &str = "begins";
pub(super) const LOCKS: &str = "locks";
pub(super) const UNLOCKS: &str = "unlocks";
pub(super) const ENDS: &str = "ends";
