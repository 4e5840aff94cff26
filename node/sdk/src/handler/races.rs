//! Makes a race between steps, such as a `select!`, have the same winner in every attempt of a workflow (W28 in
//! `docs/internals/rules.md`).
//!
//! Suppose that the step `quote` beats the sleep `limit` in a `select!`. The sleep still elapses in the cluster. A
//! deployment then adds a step in front of `quote`. The next attempt runs the handler from its beginning, and finds the
//! stored outcome of `limit` ready while the new step is still running. So `limit` would win this time.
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
//! In a later attempt, a stored race is *pending* until the attempt *repeats* it: the same step wins again, or all its
//! losers lose again, for example to a winner that a deployment has renamed. While a race is pending:
//!
//! * Its losers must neither return nor begin. The caller asks `winner_over` if it must hold a step back.
//! * No other race may be decided in its place. That would be a `Contradiction`, which pauses the task.
//!
//! A step's `end_order` is its position in the order in which the steps ended, counted from 1. Each attempt receives
//! the stored outcomes in this order.
//!
//! # Checkpoints
//!
//! A handler that resumes from a checkpoint skips a part of its code, and may never reach a stored race. That matters
//! most for an *open* race, in which a loser has a *handle*: the handler has started that step separately, and can
//! await it again after the race. The handler may resume at that later wait, so the loser must not be held back. With a
//! checkpoint, an open race is therefore never pending.

use std::collections::{BTreeMap, HashMap, HashSet};

use protocol::ClusterTime;
use protocol::state::StepRecord;
use protocol::state::bounds::MAX_LOSERS;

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

/// A decision of this attempt that differs from an earlier one.
pub(crate) enum Contradiction {
    /// The handler awaits a loser, and all its other steps are waits, so it is not on its way to the winner.
    Awaited { loser: String, winner: String },
    /// A step has lost although an earlier attempt has received its outcome.
    Received { loser: String, winner: String },
    /// Another race has taken the place of the one that `earlier` has won.
    Replaced { loser: String, winner: String, earlier: String },
}

/// A race that an earlier attempt has decided.
struct StoredRace {
    win: Win,
    /// The position of the winner in the order in which the steps ended.
    end_order: u32,
    /// The time at which the winner began.
    began: Option<ClusterTime>,
    /// The step that began next after the end of the winner. If the handler has received its outcome, the handler is
    /// past this race.
    next_step: Option<String>,
    /// True if this task is a replay, and the race comes from the replayed task. A replay may run earlier steps again,
    /// so it may decide new races before it reaches this one.
    is_inherited: bool,
    /// True if this attempt has repeated the race, or need not repeat it.
    is_repeated: bool,
}

/// The part of an attempt between the outcome of the step `winner` and the next outcome.
struct Reaction {
    winner: String,
    ended: Option<ClusterTime>,
    /// The steps that have lost, each with its `end_order`, or with zero if it has not ended.
    losers: BTreeMap<String, u32>,
    /// False while `losers` has entries that `Races::decide` has not seen.
    is_decided: bool,
    /// The index of the stored race that this reaction has repeated. It is kept in case further losers follow.
    race: Option<usize>,
}

impl Races {
    /// Notes the steps that were stored before this attempt.
    pub(crate) fn note_stored(&mut self, steps: &BTreeMap<String, StepRecord>) {
        let mut winners: Vec<&StepRecord> = steps.values().filter(|step| !step.losers.is_empty()).collect();
        if winners.is_empty() {
            return;
        }
        winners.sort_by_key(|step| step.end_order);
        let mut begun: Vec<&StepRecord> = steps.values().filter(|step| step.began.is_some()).collect();
        begun.sort_by_key(|step| (step.began, step.number));
        for (index, step) in winners.into_iter().enumerate() {
            self.by_winner.insert(step.name.clone(), index);
            for loser in &step.losers {
                self.by_loser.entry(loser.clone()).or_default().push(index);
            }
            // The steps that began at or after the end of the winner.
            let later = &begun[begun.partition_point(|other| other.began < step.ended)..];
            self.stored.push(StoredRace {
                win: Win { winner: step.name.clone(), losers: step.losers.clone(), is_open: step.is_open_race },
                end_order: step.end_order,
                began: step.began,
                next_step: later.iter().find(|other| other.name != step.name).map(|other| other.name.clone()),
                // The attempt number is zero if no attempt of this task has changed the step.
                is_inherited: step.attempt == 0,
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
    pub(crate) fn note_return(&mut self, winner: String, ended: Option<ClusterTime>) {
        let reaction = Reaction { winner, ended, losers: BTreeMap::new(), is_decided: true, race: None };
        // The reaction to the previous outcome ends here, and that outcome counts as received.
        self.received.extend(self.reaction.replace(reaction).map(|last| last.winner));
    }

    /// Notes that the handler has dropped a step in reaction to the last outcome. `end_order` is zero if the step has
    /// not ended.
    pub(crate) fn note_loser(&mut self, name: &str, end_order: u32) {
        if let Some(reaction) = &mut self.reaction
            && reaction.winner != name
            && !self.received.contains(name)
        {
            reaction.losers.insert(name.to_owned(), end_order);
            reaction.is_decided = false;
        }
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
    pub(crate) fn decide(&mut self) -> Result<(), Contradiction> {
        let Some(reaction) = self.reaction.as_ref().filter(|reaction| !reaction.is_decided) else { return Ok(()) };
        let race_won_before = self.by_winner.get(&reaction.winner).copied();
        let has_same_losers = |race: &StoredRace| {
            self.is_pending(race) && race.win.losers.iter().all(|loser| reaction.losers.contains_key(loser))
        };
        // Find the stored race that this decision repeats: the one that this reaction has matched already, the one that
        // this step has won, or a pending one whose losers have all lost again.
        let repeated_race = reaction.race.or(race_won_before).or_else(|| self.stored.iter().position(has_same_losers));
        let stored_win = repeated_race.map(|index| &self.stored[index].win);
        // Only a step that has not won before can contradict the earlier attempts.
        if race_won_before.is_none() {
            self.check_against_stored(reaction, stored_win)?;
        }

        // Queue the losers that the stored race lacks, as far as it has room for them.
        let is_new = |loser: &&String| stored_win.is_none_or(|win| !win.losers.contains(*loser));
        let capacity = MAX_LOSERS.saturating_sub(stored_win.map_or(0, |win| win.losers.len()));
        let new_losers: Vec<String> = reaction.losers.keys().filter(is_new).take(capacity).cloned().collect();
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
        Ok(())
    }

    /// Returns the wins that the cluster lacks, in their order.
    pub(crate) fn take_unstored(&mut self) -> Vec<Win> {
        std::mem::take(&mut self.unstored)
    }

    /// Returns an error if a new winner contradicts the earlier attempts. `repeated_win` is the stored race of another
    /// winner that this reaction repeats, if there is one, for example because a deployment has renamed the step.
    fn check_against_stored(&self, reaction: &Reaction, repeated_win: Option<&Win>) -> Result<(), Contradiction> {
        let (winner, last_race_end) = (reaction.winner.clone(), self.stored.last().map_or(0, |race| race.end_order));

        // First check: no loser may be a step whose outcome an earlier attempt has received.
        for (loser, end_order) in &reaction.losers {
            // A step that has lost a stored race may lose here. This includes races that are not pending because a
            // checkpoint may skip them, since the loser may then lose to an earlier step.
            let lost_unrepeated_race =
                self.by_loser.get(loser).into_iter().flatten().any(|it| !self.stored[*it].is_repeated);
            let has_lost_before = lost_unrepeated_race || repeated_win.is_some_and(|win| win.losers.contains(loser));
            // Outcomes return in their end order. So if any other step has ended no later than the last stored winner,
            // an earlier attempt has received its outcome.
            if !has_lost_before && (1..=last_race_end).contains(end_order) {
                return Err(Contradiction::Received { loser: loser.clone(), winner });
            }
        }

        // Second check: the new race must not replace a pending one. This does not apply if the reaction repeats a
        // stored race, or if a checkpoint may have skipped some.
        if repeated_win.is_some() || self.has_checkpoint {
            return Ok(());
        }
        // A pending race is harmless in three cases: it comes from a replayed task, the handler is already past it, or
        // it may still lie ahead, because its winner began at or after the end of the new winner. Any other pending
        // race should have been decided by now, so the new race has taken its place.
        let is_replaced = |race: &&StoredRace| {
            let is_passed = race.next_step.as_ref().is_some_and(|next_step| self.received.contains(next_step));
            self.is_pending(race) && !race.is_inherited && !is_passed && race.began < reaction.ended
        };
        match (self.stored.iter().find(is_replaced), reaction.losers.keys().next()) {
            (Some(race), Some(loser)) => {
                Err(Contradiction::Replaced { loser: loser.clone(), winner, earlier: race.win.winner.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Returns true if this attempt must still repeat a stored race.
    fn is_pending(&self, race: &StoredRace) -> bool {
        // A checkpoint may skip the winner of an open race, and resume where the handler awaits a loser.
        let may_be_skipped = self.has_checkpoint && race.win.is_open;
        !race.is_repeated && !may_be_skipped
    }
}
