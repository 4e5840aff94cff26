//! Makes a race between steps, such as a `select!`, have the same winner in every attempt of a workflow.
//!
//! Suppose that the step `quote` beats the sleep `limit` in a `select!`. The sleep still elapses in the cluster. A
//! deployment then appends a step to the branch of `quote`. The next attempt runs the handler from its beginning, and
//! finds the stored outcome of `limit` ready while the new step has none. So `limit` would win this time.
//!
//! To prevent this, the first attempt stores the names of the *losers* in the step of the winner.
//!
//! # Recognising a race
//!
//! The library cannot see a `select!`, only its effect: the handler receives the outcome of `quote`, and then drops the
//! future of `limit`. Everything that the handler does between one outcome and the next is its *reaction* to that
//! outcome. The steps that it drops in a reaction have lost to the step of that outcome.
//!
//! The caller of this module decides the order of an attempt's steps. It begins each attempt with `note_stored`. For
//! each outcome, it calls `note_return`, then `note_loser` for each dropped step, and then `decide`. It collects the
//! new races with `take_unstored`, and sends them to the cluster.
//!
//! # Repeating a race
//!
//! In a later attempt, a stored race is *pending* until the attempt *repeats* it: the same step wins again, or, if that
//! step may be skipped, all its losers lose again. While a race is pending:
//!
//! * Its losers must neither return nor begin. The caller asks `winner_over` if it must hold a step back.
//! * It counts as a missed step if its winner is required, so the task pauses before a new step (see `steps::missed`).
//!
//! # Checkpoints
//!
//! A handler that resumes from a checkpoint skips a part of its code, and may never reach a stored race. That matters
//! most for an *open* race, in which a loser has a *handle*: the handler has started that step separately, and can
//! await it again after the race. The handler may resume at that later wait, so the loser must not be held back. With a
//! checkpoint, an open race is therefore never pending.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tenure_state::StepRecord;
use tenure_state::bounds::MAX_LOSERS;

/// The stored races that an attempt has yet to repeat, and the new ones that it has yet to store.
#[derive(Default)]
pub(crate) struct Races {
    /// The races of earlier attempts, in the order in which they were decided.
    stored: Vec<StoredRace>,
    /// The indexes in `stored` of the races that each step has lost.
    by_loser: HashMap<String, Vec<usize>>,
    /// The index in `stored` of the race that each step has won.
    by_winner: HashMap<String, usize>,
    /// The steps whose outcomes the handler has received.
    received: HashSet<String>,
    /// The steps that have handles, through which the handler can await them again.
    with_handles: HashSet<String>,
    /// The handler's reaction to the latest outcome.
    reaction: Option<Reaction>,
    /// The decisions of this attempt that have not been sent to the cluster.
    unstored: Vec<Win>,
    /// True if the handler may skip stored races because of a checkpoint.
    has_checkpoint: bool,
}

/// The losers to add to the step of a winner.
pub(crate) struct Win {
    pub(crate) winner: String,
    pub(crate) losers: Vec<String>,
    /// True if a loser may still return to the handler.
    pub(crate) is_open: bool,
}

/// A race that an earlier attempt has decided.
struct StoredRace {
    win: Win,
    /// True if the step of the winner is required.
    is_required: bool,
    /// True if this attempt has repeated the race, or need not repeat it.
    is_repeated: bool,
}

/// The part of an attempt between the outcome of the step `winner` and the next outcome.
struct Reaction {
    winner: String,
    losers: BTreeSet<String>,
    /// False while `losers` has entries that `Races::decide` has not seen.
    is_decided: bool,
    /// The index of the stored race that this reaction has repeated. It is kept in case further losers follow.
    race: Option<usize>,
}

impl Races {
    /// Notes the steps that were stored before this attempt.
    pub(crate) fn note_stored(&mut self, steps: &BTreeMap<String, StepRecord>) {
        let mut winners: Vec<&StepRecord> = steps.values().filter(|step| !step.losers.is_empty()).collect();
        winners.sort_by_key(|step| step.end_order);
        for (index, step) in winners.into_iter().enumerate() {
            self.by_winner.insert(step.name.clone(), index);
            for loser in &step.losers {
                self.by_loser.entry(loser.clone()).or_default().push(index);
            }
            self.stored.push(StoredRace {
                win: Win { winner: step.name.clone(), losers: step.losers.clone(), is_open: step.is_open_race },
                is_required: step.is_required,
                is_repeated: false,
            });
        }
    }

    /// Notes whether the handler has read or stored a checkpoint.
    pub(crate) fn note_checkpoint(&mut self, has_checkpoint: bool) {
        self.has_checkpoint = has_checkpoint;
    }

    /// Notes that the handler gets a handle for this step.
    pub(crate) fn note_start(&mut self, name: String) {
        self.with_handles.insert(name);
    }

    /// Notes that the outcome of a step returns to the handler.
    pub(crate) fn note_return(&mut self, winner: String) {
        let reaction = Reaction { winner, losers: BTreeSet::new(), is_decided: true, race: None };
        // The reaction to the previous outcome ends here, and that outcome counts as received.
        self.received.extend(self.reaction.replace(reaction).map(|last| last.winner));
    }

    /// Notes that the handler has dropped a step in reaction to the last outcome.
    pub(crate) fn note_loser(&mut self, name: &str) {
        if let Some(reaction) = &mut self.reaction
            && reaction.winner != name
            && !self.received.contains(name)
        {
            reaction.losers.insert(name.to_owned());
            reaction.is_decided = false;
        }
    }

    /// Returns true if this step has lost a stored race.
    pub(crate) fn has_lost(&self, name: &str) -> bool {
        self.by_loser.contains_key(name)
    }

    /// Returns the first pending race whose winner is a required step.
    pub(crate) fn first_required(&self) -> Option<&Win> {
        self.stored.iter().find(|race| race.is_required && self.is_pending(race)).map(|race| &race.win)
    }

    /// Returns the winner of a pending race that this step has lost.
    pub(crate) fn winner_over(&self, name: &str) -> Option<&str> {
        let mut races = self.by_loser.get(name)?.iter().map(|index| &self.stored[*index]);
        races.find(|race| self.is_pending(race)).map(|race| race.win.winner.as_str())
    }

    /// Stops expecting the handler to repeat the race that this step has won, unless it is awaiting all the losers. The
    /// "open" in the name refers to these awaited steps, and not to an open race.
    ///
    /// Suppose that the losing branch of a `select!` reads a file before its step. Such work outside of steps takes a
    /// different time in each attempt, so the winner may return before that branch has reached its step. The handler
    /// then has no future of the loser to drop, and the race would stay pending for ever. So the caller uses this when
    /// the winner returns to a handler that may be busy outside of steps.
    pub(crate) fn waive_unless_open(&mut self, winner: &str, is_awaited: impl Fn(&str) -> bool) {
        if let Some(index) = self.by_winner.get(winner) {
            let race = &mut self.stored[*index];
            race.is_repeated |= !race.win.losers.iter().all(|loser| is_awaited(loser));
        }
    }

    /// Compares the new losers of the last outcome with the stored races, and keeps those that must be stored.
    pub(crate) fn decide(&mut self) {
        let Some(reaction) = self.reaction.as_ref().filter(|reaction| !reaction.is_decided) else { return };
        let race_won_before = self.by_winner.get(&reaction.winner).copied();
        let has_same_losers = |race: &StoredRace| {
            !race.is_required
                && self.is_pending(race)
                && race.win.losers.iter().all(|loser| reaction.losers.contains(loser))
        };
        // Find the stored race that this decision repeats: the one that this reaction has matched already, the one that
        // this step has won, or a pending one that may have another winner, and whose losers have all lost again.
        let repeated_race = reaction.race.or(race_won_before).or_else(|| self.stored.iter().position(has_same_losers));
        let stored_win = repeated_race.map(|index| &self.stored[index].win);

        // Queue the losers that the stored race lacks, as far as it has room for them.
        let is_new = |loser: &&String| stored_win.is_none_or(|win| !win.losers.contains(*loser));
        let capacity = MAX_LOSERS.saturating_sub(stored_win.map_or(0, |win| win.losers.len()));
        let new_losers: Vec<String> = reaction.losers.iter().filter(is_new).take(capacity).cloned().collect();
        // A race stays in the step of its first winner, even if a deployment has renamed that step.
        let winner = stored_win.map_or(&reaction.winner, |win| &win.winner).clone();
        let is_open = new_losers.iter().any(|loser| self.with_handles.contains(loser));
        if !new_losers.is_empty() {
            self.unstored.push(Win { winner, losers: new_losers, is_open });
        }

        // The stored race is no longer pending, and the reaction is decided.
        if let Some(index) = repeated_race {
            self.stored[index].is_repeated = true;
        }
        if let Some(reaction) = &mut self.reaction {
            (reaction.is_decided, reaction.race) = (true, repeated_race);
        }
    }

    /// Returns the wins that the cluster lacks, in their order.
    pub(crate) fn take_unstored(&mut self) -> Vec<Win> {
        std::mem::take(&mut self.unstored)
    }

    /// Returns true if this attempt must still repeat a stored race.
    fn is_pending(&self, race: &StoredRace) -> bool {
        // A checkpoint may skip the winner of an open race, and resume where the handler awaits a loser.
        let may_be_skipped = self.has_checkpoint && race.win.is_open;
        !race.is_repeated && !may_be_skipped
    }
}
