//! Deliberate bugs in the replicated state. Tests switch them on to prove that the simulator finds them.
//!
//! A bug is switched on for a thread and not for one state. Checkers keep a replicated state of their own, and it must
//! have the same bug as the replicas. A bug that all replicas share is then found by its consequences.
//!
//! Each bug is described in the terms of the module that it breaks. To find that module, search for `Bug::` and the
//! bug's name. Codes such as F8 name the violated rule in `docs/internals/rules.md`.
//!
//! # Invariants
//!
//! * The bugs can be switched on only with the cargo feature `mutants`. In other builds, `is_on` always returns
//!   `false`.

/// Defines a list of deliberate bugs, and the functions that switch one of them on for a thread. They can be switched
/// on only in builds with the given configuration.
#[macro_export]
#[doc(hidden)]
macro_rules! deliberate_bugs {
    (if $config:meta; $($(#[$effect:meta])* $bug:ident,)+) => {
        /// One deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[$effect])* $bug,)+
        }

        #[cfg($config)]
        impl Bug {
            /// All bugs of this list.
            pub const ALL: &'static [Self] = &[$(Self::$bug),+];
        }

        #[cfg($config)]
        thread_local! {
            static BUG: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
        }

        /// Switches a bug on for everything that this thread does from now on, or switches it off.
        #[cfg($config)]
        pub fn set(bug: Option<Bug>) {
            BUG.set(bug);
        }

        /// Returns true if this bug is switched on for this thread.
        #[cfg($config)]
        #[must_use]
        pub fn is_on(bug: Bug) -> bool {
            BUG.get() == Some(bug)
        }

        /// Returns false: this build has no deliberate bugs.
        #[cfg(not($config))]
        #[inline(always)]
        #[must_use]
        pub const fn is_on(_: Bug) -> bool {
            false
        }
    };
}

deliberate_bugs! {
    if feature = "mutants";

    /// Executes a repeated client request again instead of returning the stored reply.
    SkipsDedupe,
    /// Takes back at-most-once tasks on mere evidence of their worker's death, so that they may run twice (F8 in
    /// `docs/internals/rules.md`).
    EvidenceMovesAll,
    /// Accepts a task result without comparing its fencing token with the current grant (F13).
    JudgesWithoutFence,
    /// Grants a task that is not waiting for a worker (F7).
    AssignsBlindly,
    /// Ends sessions too early in the replicated state (F10).
    ExpiresEarly,
    /// Lets a new incarnation of a node keep the session of the old one (F12).
    RunsShareSessions,
    /// Leaves the stored replies to client requests out of a snapshot image (S1).
    ForgetsReplies,
    /// Ends all client sessions on evidence of death, also those that require proof (F12).
    EndsOnSuspicion,
    /// Accepts a conditional write if the key has a later revision than expected, so that an update is lost (F5).
    ComparesLoosely,
    /// Lets a transaction read the keys as they were before its own writes.
    TransactionReadsOld,
    /// Leaves one ephemeral key when its session ends (I6).
    EphemeralOutlivesSession,
    /// Gives two grants of a primitive the same fencing token (F5).
    FencesRepeat,
    /// Grants a primitive to the last claim in line instead of the first.
    BargesQueue,
    /// Grants a shared lock while a writer holds it.
    ReadsBesideWriter,
    /// Leaves the claims of a session when the session ends.
    ClaimsOutliveSessions,
    /// Lets a client settle a once that it does not hold.
    SettlesWithoutRight,
    /// Applies the effects of a replaced attempt, although its result is refused.
    EffectsOfTheFenced,
    /// Lets a session release the claim of another session.
    ReleasesForAnybody,
    /// Accepts a transaction's condition on a lock whenever the lock is in use, with any fencing token (F5).
    HeldByAnybody,
    /// Treats all attempts of a leaving worker as started, also those that never began (F8).
    GoodbyeLosesAll,
    /// Gives a session and a copy of the log to nodes whose build does not support the cluster's version.
    AdmitsOldBuilds,
    /// Leaves the cluster version out of a snapshot image.
    ForgetsVersion,
    /// Leaves the quota out of a snapshot image.
    ForgetsQuota,
    /// Computes the sizes of the tasks of a snapshot image by the rules of the newest version, and not by the rules of
    /// the cluster's version.
    WeighsByBuild,
    /// Leaves the waiting tasks that have had an attempt out of the view of a new master.
    ForgetsReturned,
    /// Removes also tasks that a worker has, when waiting tasks are purged.
    PurgesAssigned,
    /// Refuses every operation while the backlog has no space for more tasks.
    FullForAll,
    /// Releases tasks before the start that their plan names.
    StartsEarly,
    /// Accepts a tick of a schedule again after it has submitted its task.
    TicksTwice,
    /// Forgets the tick that is due when a schedule changes and keeps its dates (D11).
    ChangeLosesTicks,
    /// Replaces a schedule that has changed since the caller has read it.
    ReplacesChangedSchedule,
    /// Lets an interval wait for a date that is up to three hours ahead.
    IntervalStaysAhead,
    /// Lets a task of a schedule start beside an earlier one that is not the last (D11).
    ScheduleOverlaps,
    /// Skips a hook as soon as the quota is full.
    HookNeedsRoom,
    /// Takes the failure of a hook for the failure of a run.
    HookStartsHook,
    /// Releases a task that needs the result of another one when that one has failed (D10).
    FailureReleases,
    /// Lets the record of a task expire before its follower has ended (D30).
    PinsNothing,
    /// Takes no permit back when an attempt or a task ends (D13).
    KeepsPermits,
    /// Grants a task that has left its permits to other tasks, although these permits are in use.
    StandbyNeedsNoPermit,
    /// Counts for a limit only the tasks that run, and not those that have a permit and wait for a worker (D13).
    CountsRunningOnly,
    /// Never ends the window of a rate that is used up, so that no further task starts.
    WindowNeverEnds,
    /// Gives permits to a task while another one with the same key runs (D13).
    SharesKeys,
    /// Grants an attempt of a paused kind if the master decided before it knew of the pause.
    GrantsPausedKinds,
    /// Grants an attempt to a drained worker if the master decided before it knew of the order.
    GrantsToDrained,
    /// Accepts new tasks of a draining kind.
    AcceptsWhileDraining,
    /// Lets the next attempt of a task begin while the last one is being undone (D12).
    RunsBesideUndo,
    /// Undoes an attempt although its result was recorded (D12).
    UndoesResults,
    /// Undoes the oldest side effect of an attempt first (D12).
    UndoesForwards,
    /// Numbers a new child by the children that exist, and not by all that were ever created.
    ReusesNumbers,
    /// Keeps the first steps of a transaction of the tree when a later one is refused (K2).
    KeepsHalfATransaction,
    /// Leaves the expiry of a container or an idle key as it is when its children change.
    ExpiresWithChildren,
    /// Accepts changes from a connection after its session was resumed elsewhere (K4).
    ObeysOldConnections,
    /// Lets plain reads and writes pass every access list (K5).
    PlainIgnoresAccess,
    /// Frees permits, keys and followers when the grant of an attempt ends, although its process still runs (D14).
    FreesBeforeTheStop,
    /// Frees the permits of an attempt on evidence that its worker is dead (D14).
    EvidenceFreesPermits,
    /// Counts even the first lost attempt of a task as a failure.
    CountsEveryLoss,
    /// Counts no lost attempt as a failure, so that a task can end programs forever.
    ForgivesEveryLoss,
    /// Lets an at-most-once attempt wait at the node for a slot.
    PrefetchesAtMostOnce,
    /// Grants the resources of an attempt again while it stops (M1).
    GrantsWhileStopping,
    /// Records a grant without a look at the offer (M1).
    GrantsBeyondOffer,
    /// Lets a task keep its permits while it needs the resources of waiting parents.
    KeepsPermitsBehindParents,
    /// Stores the checkpoint of an attempt that was replaced (D15).
    ReportsWithoutFence,
    /// Ignores a date before the one that the state has, so that a wrong date stays (D16).
    KeepsWrongDate,
    /// Grants an attempt after the deadline of its task (D10).
    StartsAfterDeadline,
    /// Does not count the dates of a schedule that submit no task (D11).
    DropsDatesSilently,
    /// Skips missed dates while a task of the schedule runs, although the schedule makes up for all (D11).
    SkipsMissedDates,
    /// Grants a revoked shard to the next member before its holder has released it (H1).
    GrantsRevokedShards,
    /// Gives the larger shares to the members that have the fewest shards.
    MovesShardsInVain,
    /// Gives a cordoned member its full share of the shards.
    IgnoresCordons,
    /// Leaves the call of a singleton in the mailbox when its caller has stopped waiting.
    KeepsAbandonedCalls,
    /// Accepts the report of a former host (H3).
    CommitsWithoutFence,
    /// Applies a repeated report of a host to the next messages (H4).
    IgnoresStamps,
    /// Stores the state of a turn whose effects were refused (H6).
    KeepsHalfATurn,
    /// Drops a message that always fails, instead of setting it aside.
    DropsDeadLetters,
    /// Delivers the message of a timer that was cancelled after it had fired.
    DeliversCancelledTimers,
    /// Stores no reply with a turn.
    ForgetsActorReplies,
    /// Appends a message although an earlier one has its idempotency key.
    IgnoresOnceOfCalls,
    /// Counts a host that has released its shard gracefully as if the message that it ran had crashed it.
    BlamesOrderlyHosts,
    /// Gives the next holder of a shard the batch of an actor whose turn still runs at the former one (H11).
    IgnoresHoldovers,
    /// Replays a dead letter with a new id, and without its idempotency key.
    ReplaysAsNew,
    /// Tells a waiting actor of no failure.
    AnswersOnlySuccess,
    /// Grants members of a job beyond its limit, and after its stop (J4, J5).
    IgnoresJobRoom,
    /// Counts a member as ended while its attempt is stopping.
    JobOverlooksStops,
    /// Submits the hook of a job that a client has cancelled.
    CancelFiresJobHook,
    /// Lets a job reserve space for all the members that it announces.
    ReservesAllRoom,
    /// Accepts requests beyond the quota of their prefix.
    IgnoresPrefixQuota,
    /// Lets accepted work exceed the quota of its prefix without a bound.
    IgnoresPrefixExcess,
    /// Grants members of a paused job.
    GrantsPausedJob,
    /// Gives the new priority of a job only to later members.
    KeepsOldPriority,
    /// Stores a finished step again, with its effects (W1).
    StoresStepsTwice,
    /// Stores the step of an attempt that was replaced (W1).
    StepsWithoutFence,
    /// Replaces the stored error of a step by a later outcome.
    ForgetsStepErrors,
    /// Counts the failures before a stored step against the retries after it.
    StepsKeepFailures,
    /// Lets a repeated request move the end of a wait.
    WaitsMoveTheirTime,
    /// Counts a suspension as a failure.
    SuspensionsUseRetries,
    /// Lets a task sleep although its wait has ended before the report.
    SleepsPastTheEnd,
    /// Lets a sleeping task keep its permits.
    SleepsWithPermits,
    /// Drops a signal that came before its wait.
    MissesEarlySignals,
    /// Accepts a second value for a signal, or one after its timeout.
    OverwritesSignals,
    /// Ends the step of children before they have ended.
    JoinsAtOnce,
    /// Undoes the first step first (W7).
    UndoesStepsForwards,
    /// Lets the children of a finished task continue (W8).
    SparesChildren,
    /// Undoes the steps of a parent while its children may run (W8).
    UndoesBesideChildren,
    /// Gives the key of a closing task to the next task.
    ClosesWithoutKey,
    /// Lets a replay take over steps that were undone.
    ReplaysUndoneSteps,
    /// Gives a child of a replay the idempotency key of one whose steps were undone (W12).
    ReusesUndoneKeys,
    /// Gives all children of a replay new idempotency keys (W12).
    RenewsChildKeys,
    /// Lets the next run of a schedule begin while one sleeps.
    RunsBesideSleepingRun,
    /// Lets a replay forget an error or a timeout on which later steps were built.
    ReplaysDecisions,
    /// Gives a new task the step keys of an undone one with the same idempotency key (W14).
    ForgetsUndoneKeys,
    /// Treats a replayed task as dead again when the record of its replay is removed.
    ForgetsSuccessors,
    /// Wakes a task only for the first step that its suspension names.
    WakesOnlyForFirst,
    /// Lets a wait for one of several signals also use up the signals that did not end it.
    LoserTakesSignal,
    /// Leaves a signal that a wait has taken to the next wait.
    TakesSignalTwice,
    /// Drops the untaken signals of a task that restarts.
    RestartDropsSignals,
    /// Starts no further task for the queued signals of one that has returned its result.
    EndDropsSignals,
    /// Gives a child the idempotency key of one from before a restart.
    RestartKeepsKeys,
}
