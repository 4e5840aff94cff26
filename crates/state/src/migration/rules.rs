//! The rules of `apply` that have changed, each with the cluster version that changed it.
//!
//! The log holds commands, not their effects, and later commands name the ids and fencing tokens that earlier ones have
//! produced. So an entry must be applied under the rules of its own version, for as long as its data can be opened.
//! Replies count, too, because sessions store them.
//!
//! # Invariants
//!
//! * A released rule never changes its version. The recorded logs in `crates/protocol/tests/cluster/released_logs`
//!   check that.
//! * A query that only reads the state needs no rule, because a cluster below the floor answers none.

use crate::version::Version;

/// The rules of one cluster version. Each method returns true if its rule applies, and costs one comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules(Version);

impl Rules {
    /// Returns the rules of a version.
    #[must_use]
    pub const fn of(version: Version) -> Self {
        Self(version)
    }
}

/// Declares a method of [`Rules`] for each name.
macro_rules! rules {
    ($($since:ident { $($(#[$before:meta])* $name:ident,)* })*) => {
        impl Rules {
            $($(
                $(#[$before])*
                #[inline]
                #[must_use]
                pub const fn $name(self) -> bool {
                    self.0.0 >= Version::$since.0
                }
            )*)*
        }
    };
}

// Each comment describes the behaviour *before* the rule.
rules! {
    V3 {
        /// Tasks and the idempotency keys of counters could take the whole quota.
        shares_quota,
        /// A task counted against the quota with the estimate of `Weights::First`.
        weighs_encoded_records,
    }
    V4 {
        /// Clients reported the date and proposed the ticks of schedules, and backups hashed the date's offset.
        dates_entries,
        /// The tenant and the trace of a task stayed in its labels.
        has_typed_options,
        /// A revoked attempt freed its permits immediately, and its undo task waited for a fixed time.
        awaits_stops,
        /// The tasks under a limit had no positions in its line, so tenants did not take turns.
        orders_queues_by_tenant,
        /// A task got its permits even if no worker could run it.
        admits_for_workers,
        /// Each command admitted the greatest number of tasks under limits.
        paces_admissions,
        /// A task that ended forgot the tasks that it still waited for.
        keeps_unmet_dependencies,
    }
    V5 {
        /// The tree had the limits of ordinary commands, values and sessions.
        has_large_trees,
    }
    V7 {
        /// A schedule did not remember its last skipped tick.
        records_last_skips,
    }
    V8 {
        /// Tasks counted in full against the space for keys and locks.
        caps_charge_of_tasks,
        /// The limits for join tokens, workers, offers and the members of a set of shards were lower.
        has_large_fleets,
        /// Only the records of removed workers made way for new workers.
        evicts_absent_workers,
        /// Voters and their successors could not exceed the limits of nodes and offers.
        reserves_room_for_voters,
        /// The roster did not record which voter replaced which, and could promote any node.
        records_former_voters,
        /// An external worker could open its session through a node of any build.
        checks_builds_of_external_workers,
        /// A worker without ordinary slots counted as unavailable, even for children.
        counts_slots_for_children,
        /// The record of a task could expire while other tasks depended on it.
        pins_dependencies,
        /// The options of a run named neither its schedule nor its scheduled time.
        names_schedule_of_run,
        /// A cancelled task could never be replayed.
        replays_cancelled_tasks,
        /// A task with the idempotency key of a replay took nothing over from the dead task.
        recognises_replays,
        /// Tasks had no steps.
        has_steps,
        /// The messages of actors had no notes, and a replayed message got a new id.
        has_message_notes,
        /// A revoked grant of shards had no time.
        times_revocations,
    }
    V9 {
        /// Prefixes had no quotas.
        has_prefix_quotas,
        /// Only the idempotency key of a replay showed that its dead task was replayed.
        links_replays,
        /// A record expired after its retention period, even if a replay needed it.
        retains_for_replays,
        /// A task failed at the first death of a worker that was not free.
        retries_after_deaths,
        /// A command that had succeeded lost its whole input.
        keeps_start_of_commands,
        /// A schedule submitted no hook for a run without a worker.
        reports_unserved_runs,
        /// An interval returned to the present only if the clock had been three hours ahead.
        returns_intervals,
        /// A hook could not read the failed task, did not keep its record, and was placed like any task.
        lets_hooks_read,
        /// The hook of a job was not tied to the prefix of a team's token.
        checks_tokens_for_hooks,
        /// A job reserved space for all the members that it announced.
        halves_job_reserves,
        /// A task that waited for several limits stayed at the head of their lines, and blocked them.
        moves_stalled_tasks,
        /// A workflow failed if its result could not be stored.
        pauses_at_refused_results,
        /// Every pause lasted `STEP_PAUSE`.
        backs_off_pauses,
        /// A suspension cleared the progress of the task.
        keeps_progress_when_suspended,
        /// The undo task of a step had only its own retries.
        has_patient_undo_tasks,
        /// A later task with the same idempotency key got the step keys of an undone workflow.
        retires_undone_keys,
        /// A replay ran every failed or elapsed step again, even if the code had handled it.
        replays_keep_decisions,
        /// A step did not remember the keys that its effects wrote.
        records_written_keys,
        /// A signal that arrived early kept its position from the time of its arrival.
        orders_early_signals,
        /// A pause did not mark the signal at which the attempt had paused.
        marks_unread_signals,
        /// A sleep ended at the time of the entry that noticed its end.
        ends_sleeps_when_due,
        /// The reply about a step did not include its only child.
        replies_with_only_child,
        /// The reply about a step did not say that the worker is drained.
        replies_with_draining,
        /// The idempotency key of a message could be used with any method of the actor.
        ties_keys_to_methods,
        /// The idempotency key of a message stayed taken after a transient failure.
        frees_keys_of_failures,
        /// An actor could await a task of another kind through its idempotency key.
        checks_kinds_of_awaited_tasks,
    }
    V10 {
        /// Finished tasks stayed in memory.
        has_archive,
        /// Only the records of tasks and keys counted against the quota of a prefix.
        charges_prefixes_fully,
        /// Results and effects could exceed the quota of a prefix without a bound.
        limits_excess_of_prefixes,
        /// The effects of a step did not count against its allowance.
        charges_effects_of_steps,
        /// Draining a node drained all its external workers, even those that can move.
        lets_workers_leave_drained_nodes,
        /// A task was erased even while one of its attempts was being undone.
        erases_after_undo,
        /// An alias of an idempotency key counted only if no task held the key.
        follows_aliases,
        /// Steps had no order of their ends, and a step counted as followed if any later one had begun.
        orders_ends_of_steps,
        /// A replay inherited no steps at all if one was undone.
        replays_keep_steps_before_undone,
        /// An undo task did not name its step.
        names_undone_steps,
        /// A race kept its first sources, and a signal for another wait did not wake it.
        revises_races,
        /// A queued signal did not follow the chain of replays.
        forwards_queued_signals,
        /// A child or a member of a job had to keep its input.
        replaces_inputs_of_members,
        /// A task did not remember that it had paused.
        records_pauses,
        /// The child in the reply about a step had no cause of failure.
        replies_with_failure_causes,
    }
    V11 {
        /// Claims on queues and members of shard sets could not exceed the quota.
        reserves_room_for_consumers,
        /// A grant from before a restore or a recovery satisfied the condition of a transaction.
        rejects_inherited_grants,
        /// The stored refusals of actors quoted the default quota.
        names_actual_quota,
        /// A host could report only singletons as stuck.
        reports_stuck_sharded_actors,
        /// Eviction and the archive ignored the quotas of prefixes.
        separates_teams,
        /// The next attempt after a pause did not prefer another worker.
        passes_on_paused_tasks,
        /// A record could expire although it had the ids of signals, or undelivered signals.
        retains_for_signals,
        /// A record could expire while a failed undo task needed its steps, or its name as a parent.
        retains_for_failed_undos,
        /// A replay submitted all children of a repeated step again.
        replays_continue_children,
        /// A replay dropped the interrupted steps, and could not begin at an inherited one.
        replays_reopen_interrupted_steps,
        /// A replay counted the restarts from zero if a step was undone.
        replays_keep_restarts,
        /// A replay did not mark the inherited steps that had begun after the failure.
        replays_mark_steps_after_failures,
        /// A replay did not know the signals that later tasks with its key had received.
        replays_merge_signal_ids,
        /// A race kept its winner and its elapsed timers, even if the winner ran again.
        replays_decide_races_again,
        /// A plain signal was never passed on to a replay, and woke no other plain wait.
        forwards_plain_signals,
        /// A wait could not give its signal back.
        withdraws_waits,
        /// A backup simply left out a lost file of the archive.
        backups_mark_lost_files,
    }
    V12 {
        /// A submission returned the task of its idempotency key, whatever that task's type and input were.
        ties_keys_to_work,
        /// A new task with the key of a dead task superseded it, even if that task had signals for its replay.
        protects_signals_of_dead_tasks,
        /// A task could name a limit that was not set.
        refuses_unknown_limits,
        /// The modules in an offer counted as ordinary labels.
        has_modules,
        /// A task did not remember that its process had crashed.
        records_crashes,
        /// A tick had no local time, so a leader with other time zone data could run it again.
        stores_local_times,
        /// An attempt could skip any stored step.
        requires_steps,
        /// The beginning of a step's code did not give the task its retries again.
        begins_steps_with_all_retries,
        /// A replay repeated steps under new keys, and ran without a failed dependency, without the caller's consent.
        refuses_unsafe_replays,
        /// The attempts of a replay had the replay's own idempotency key.
        replays_keep_keys,
        /// A singleton got a call even if its caller had stopped waiting.
        ends_abandoned_calls,
        /// A member gave up its newest grants, and received free shards in the order of their numbers.
        scatters_shards,
    }
}
