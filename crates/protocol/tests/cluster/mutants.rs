//! Checks that the swarm finds every deliberate bug. If it misses one, it could also miss a real bug.
//!
//! `cargo test -p tenure-protocol --features mutants --test cluster every_deliberate_bug -- --nocapture`
//! With `TENURE_BUG=StartsTwice` it looks only for this bug.

use std::panic;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tenure_protocol::mutants::Bug::*;
use tenure_protocol::version::Version;
use tenure_protocol::{ClusterTime, Seq};
use tenure_state::dice::Dice;
use tenure_state::mutants::Bug::*;
use tenure_state::{Command, ImageRestorer, Operation, TaskSpec};

use self::Bug::{Machine, State};
use crate::options::{MS, Options, Replacement, SECOND};
use crate::run::run;
use crate::script::play;
use crate::swarm::cpu_seconds;
use crate::{gray, histories};

/// A deliberate bug in one of the two crates that the simulator runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    State(tenure_state::mutants::Bug),
    Machine(tenure_protocol::mutants::Bug),
}

impl Bug {
    fn all() -> impl Iterator<Item = Self> {
        let of_state = tenure_state::mutants::Bug::ALL.iter().copied().map(State);
        of_state.chain(tenure_protocol::mutants::Bug::ALL.iter().copied().map(Machine))
    }
}

impl std::fmt::Debug for Bug {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            State(bug) => bug.fmt(f),
            Machine(bug) => bug.fmt(f),
        }
    }
}

/// Switches a bug on for this thread, and all others off.
pub fn set(bug: Option<Bug>) {
    tenure_state::mutants::set(if let Some(State(bug)) = bug { Some(bug) } else { None });
    tenure_protocol::mutants::set(if let Some(Machine(bug)) = bug { Some(bug) } else { None });
}

#[test]
fn every_deliberate_bug_is_found() {
    panic::set_hook(Box::new(|_| {})); // Panics are expected here. Their messages are printed below.
    // Other tests find these bugs. `StaysOutbid` needs a founder that is outbid by a node that no longer exists. Random
    // runs rarely have this case, but the search in `founding` finds it. The two bugs of task placement break no
    // invariant here, because tasks and nodes fail at random anyway. `crates/protocol/tests/machines` has worlds for them.
    // Sharded actors have a simulator of their own, and no simulated node writes a snapshot below the floor.
    let elsewhere = [
        State(WeighsByBuild),
        Machine(ReleasesRunningActors),
        Machine(AcceptsLateBatches),
        Machine(RepeatsLostBatches),
        Machine(DropsUntakenMessages),
        Machine(KeepsSpentTokens),
        Machine(BlocksNestedCalls),
        Machine(MovesWholeShards),
        Machine(SkipsFormerHolders),
        Machine(TakesWorkWhileQuiescing),
        Machine(BeginsLateCalls),
        Machine(HidesLostEvents),
        Machine(ResumesWithoutGap),
        Machine(StaysOutbid),
        Machine(RetriesWhereItFailed),
        Machine(SuspectsRunTogether),
    ];
    let scripted: Vec<Bug> =
        SCRIPTED.iter().chain(STARVING).chain(OF_STEPS).chain(OF_HISTORIES).map(|it| it.0).collect();
    let is_for_chance = |bug: &Bug| !elsewhere.contains(bug) && !scripted.contains(bug) && !GRAY.contains(bug);
    let bugs = asked().map_or_else(|| Bug::all().filter(is_for_chance).collect(), |bug| vec![bug]);
    // Number of seeds in which the swarm must find a bug: about ten minutes of CPU time in the profile `sim`.
    let seeds = crate::number("TENURE_SEEDS").unwrap_or(1_400);
    let next = AtomicUsize::new(0);
    let survivors = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, |cores| cores.get().min(16)) {
            scope.spawn(|| {
                while let Some(&bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    set(Some(bug));
                    let before = cpu_seconds();
                    match known_seed(bug)
                        .into_iter()
                        .chain(0..seeds * seed_factor(bug))
                        .find_map(|seed| run(seed, options(bug, seed), false).err().map(|why| (seed, why)))
                    {
                        Some((seed, why)) => {
                            println!("{bug:?}: {:.1} CPU-seconds, seed {seed} {why}", cpu_seconds() - before);
                            set(None);
                            if let Err(why) = run(seed, options(bug, seed), false) {
                                println!("{bug:?}: seed {seed} also fails without the bug {why}");
                                survivors.lock().expect("no holder of the lock panics").push(bug);
                            }
                        }
                        None => survivors.lock().expect("no holder of the lock panics").push(bug),
                    }
                }
            });
        }
    });
    let _ = panic::take_hook();
    let survivors = survivors.into_inner().expect("no holder of the lock panics");
    assert!(survivors.is_empty(), "not found: {survivors:?}");
}

#[test]
fn every_deliberate_bug_of_a_rare_order_is_found() {
    assert_scripts_find(SCRIPTED);
}

#[test]
fn every_deliberate_bug_of_an_old_snapshot_is_found() {
    // An empty state has the first version.
    let (mut old, mut changes) = (tenure_state::State::default(), Vec::new());
    old.apply(ClusterTime(1), &Command::Register { ttl: Duration::from_mins(10) }, &mut changes);
    let (session, operation) = (old.revision().into(), Operation::Submit(vec![TaskSpec::new("quick", "input")]));
    old.apply(
        ClusterTime(2),
        &Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation },
        &mut changes,
    );
    let is_restored = |bug| {
        set(bug);
        let mut restorer = ImageRestorer::default();
        let restored = old.image().try_for_each(|chunk| restorer.take(&chunk)).and_then(|()| restorer.finish());
        restored.is_ok_and(|restored| restored == old)
    };
    assert!(is_restored(None) && !is_restored(Some(State(WeighsByBuild))));
}

#[test]
fn every_deliberate_bug_of_steps_is_found() {
    assert_scripts_find(OF_STEPS);
}

#[test]
fn every_deliberate_bug_of_a_gray_failure_is_found() {
    for &bug in GRAY {
        set(Some(bug));
        let why = (0..10 * gray::FAULTS).find_map(|seed| gray::run(seed, false).err());
        println!("{bug:?}: {why:?}");
        assert!(why.is_some_and(|why| why.contains("I14")), "{bug:?}");
    }
}

#[test]
fn every_deliberate_bug_of_two_histories_is_found() {
    assert_scripts_find(OF_HISTORIES);
    for &(bug, ..) in OF_HISTORIES {
        set(Some(bug));
        let why = (0..10 * histories::swarm::FAULTS).find_map(|seed| histories::swarm::run(seed, false).err());
        println!("{bug:?}: {why:?}");
        assert!(why.is_some(), "{bug:?}");
    }
}

/// Bugs that let a restored disk, a clone or a wrong clock decide, each with the broken rule and its script.
const OF_HISTORIES: &[(Bug, &str, &str)] = &[
    (Machine(IgnoresClaims), "I15", include_str!("scripts/histories/f44_a_rebuilt_node_joins_or_yields.txt")),
    (
        Machine(IgnoresCommitsOfPeers),
        "I1 ",
        include_str!("scripts/histories/e13_restored_voters_do_not_outvote_the_intact_one.txt"),
    ),
    (Machine(ComparesNoHistories), "I15", include_str!("scripts/histories/f45_clones_from_a_drill_are_refused.txt")),
    (
        Machine(ForgetsAnnouncedCommits),
        "I1 ",
        include_str!("scripts/histories/f46_a_worker_has_seen_more_than_all_voters.txt"),
    ),
    (Machine(TrustsOwnClock), "I15", include_str!("scripts/histories/d57_one_wrong_clock_is_outvoted.txt")),
];

/// Bugs that turn a small fault into a large one.
const GRAY: &[Bug] = &[
    Machine(RenewalsWaitForDisks),
    Machine(KeepsStalledLinks),
    Machine(BlamesTasksForLostContact),
    Machine(NeverPausesWorkers),
    Machine(ResultsWaitForRenewals),
    Machine(LeavesSlowQuorum),
];

/// Checks that each bug breaks its rule in its script.
fn assert_scripts_find(bugs: &[(Bug, &str, &str)]) {
    let miss = |&(bug, rule, script): &(Bug, &str, &str)| {
        set(Some(bug));
        let Err(why) = panic::catch_unwind(|| play(script)) else {
            return Some(format!("{bug:?} breaks no invariant"));
        };
        let why = why.downcast::<String>().expect("a message");
        (!why.contains(rule)).then(|| format!("{bug:?} does not break {rule}: {why}"))
    };
    let misses = Vec::from_iter(bugs.iter().filter_map(miss));
    assert!(misses.is_empty(), "{misses:#?}");
}

#[test]
fn every_deliberate_bug_that_starves_a_task_is_found() {
    for &(bug, start, script) in STARVING {
        set(Some(bug));
        assert!(script.contains(start), "{bug:?}");
        assert_ne!(play(script).find(start), script.find(start), "{bug:?}");
    }
}

/// Bugs that only keep a task waiting, each with the start that it delays and the script that has it.
const STARVING: &[(Bug, &str, &str)] = &[
    (
        Machine(KeepsNoPlaceInJob),
        "t2#1 starts",
        include_str!("scripts/resources/m3_a_large_member_keeps_its_place.txt"),
    ),
    (
        State(KeepsPermitsBehindParents),
        "child#1 starts",
        include_str!("scripts/resources/m5_a_child_gets_the_permit_of_a_large_task.txt"),
    ),
    (
        Machine(EarmarksOnlyWithPermits),
        "large#1 starts",
        include_str!("scripts/resources/m5_a_task_without_permits_is_not_overtaken.txt"),
    ),
];

/// Bugs that need several faults in a certain order, each with the broken rule and the script that has this order.
const SCRIPTED: &[(Bug, &str, &str)] = &[
    (Machine(RenewsWithoutQuorum), "I6", include_str!("scripts/gray/f41_a_replaced_leader_renews_nothing.txt")),
    (
        Machine(RaisesWithoutTheSilent),
        "I0",
        include_str!("scripts/versions/v1_a_voter_that_is_down_holds_the_version_back.txt"),
    ),
    (
        Machine(RaisesForOldRuns),
        "I0",
        include_str!("scripts/versions/v1_the_session_of_an_earlier_process_proves_nothing.txt"),
    ),
    (Machine(AwaitsFinishedNodes), "F47", include_str!("scripts/cluster/f47_a_full_stop_keeps_its_quorum.txt")),
    (
        Machine(ReliesOnSilentVoters),
        "F47",
        include_str!("scripts/cluster/f47_two_voters_do_not_rely_on_each_other.txt"),
    ),
    (Machine(OverlooksLeavingNodes), "F48", include_str!("scripts/cluster/f48_the_last_hosts_serve_the_others.txt")),
    (State(IgnoresCordons), "H2", include_str!("scripts/actors/h2_a_cordoned_member_takes_no_shards.txt")),
    (
        State(KeepsAbandonedCalls),
        "H21",
        include_str!("scripts/actors/h21_a_call_ends_when_its_caller_stops_waiting.txt"),
    ),
    (Machine(GoodbyeNamesNothing), "I5", include_str!("scripts/cluster/f8_a_goodbye_names_what_has_run.txt")),
    (Machine(ArchivesOnOneDisk), "A1", include_str!("scripts/archive/a1_a_task_leaves_memory_with_a_quorum.txt")),
    (Machine(ReportsUnwritten), "A1", include_str!("scripts/archive/a1_a_task_leaves_memory_with_a_quorum.txt")),
    (Machine(LeavesArchiveBehind), "A2", include_str!("scripts/archive/a2_the_archive_moves_with_the_voters.txt")),
    (Machine(LeavesOldResultsBehind), "A2", include_str!("scripts/archive/a2_old_results_move_too.txt")),
    (
        Machine(DeletesUnconfirmedFiles),
        "A2",
        include_str!("scripts/archive/a2_a_former_voter_hands_over_its_files.txt"),
    ),
    (Machine(HidesLostResults), "A5", include_str!("scripts/archive/a5_a_loss_is_as_small_as_the_damage.txt")),
    (Machine(TakesSilenceForLoss), "A5", include_str!("scripts/archive/a5_a_silent_voter_proves_no_loss.txt")),
    (Machine(OmitsLostFiles), "A7", include_str!("scripts/archive/a7_a_backup_counts_what_it_lacks.txt")),
    (
        Machine(ConfirmsEvictableCopies),
        "O3",
        include_str!("scripts/files/o3_a_cached_upload_is_kept_when_promised.txt"),
    ),
    (Machine(TakesErasedFiles), "O5", include_str!("scripts/files/o5_an_erased_file_does_not_come_back.txt")),
    (State(ReplacesChangedSchedule), "D50", include_str!("scripts/schedules/d50_two_changes_both_stay.txt")),
    (State(IntervalStaysAhead), "D51", include_str!("scripts/schedules/d51_an_interval_returns.txt")),
    (Machine(IgnoresDepths), "D40", include_str!("scripts/parents/d40_a_lent_slot_goes_to_a_child.txt")),
    (Machine(HasNoExtraSlot), "I13", include_str!("scripts/hooks/m13_a_command_gets_an_extra_slot.txt")),
    (
        Machine(LendsToResourceHolders),
        "M14",
        include_str!("scripts/parents/m14_a_loan_admits_no_further_resource_holder.txt"),
    ),
    (Machine(EndsWithoutChildren), "I13", include_str!("scripts/parents/d42_a_draining_node_runs_children.txt")),
    (Machine(LendsOnlyToChildren), "I13", include_str!("scripts/parents/d41_an_idle_slot_goes_to_any_task.txt")),
    (Machine(KeepsPrefetched), "D43", include_str!("scripts/outside_workers/d43_a_prefetched_task_goes_back.txt")),
    (
        State(PrefetchesAtMostOnce),
        "D44",
        include_str!("scripts/outside_workers/d44_at_most_once_is_not_prefetched.txt"),
    ),
    (Machine(ProbesWithLastTry), "M12", include_str!("scripts/retries/m12_a_last_try_is_no_probe.txt")),
    (State(GrantsWhileStopping), "M1", include_str!("scripts/resources/m1_a_stopping_attempt_keeps_its_resources.txt")),
    (Machine(ForgetsMovedDevices), "M2", include_str!("scripts/resources/m2_a_moved_attempt_keeps_its_gpu.txt")),
    (Machine(IgnoresShares), "M7", include_str!("scripts/resources/m7_the_least_share_goes_first.txt")),
    (Machine(BackfillsTooLong), "M8", include_str!("scripts/resources/m8_a_short_task_uses_the_gap.txt")),
    (Machine(YieldsToAllTenants), "M9", include_str!("scripts/resources/m9_a_flood_starves_no_large_task.txt")),
    (Machine(EarmarksEverything), "I13", include_str!("scripts/resources/m4_a_wait_for_a_gpu_keeps_only_gpus.txt")),
    (
        Machine(WaitsWithoutReason),
        "Unexplained",
        include_str!("scripts/resources/m4_a_wait_for_a_gpu_keeps_only_gpus.txt"),
    ),
    (Machine(LendsNoProcessors), "I13", include_str!("scripts/resources/m5_a_parent_lends_its_processors.txt")),
    (State(BlamesOrderlyHosts), "H7", include_str!("scripts/actors/h7_a_drain_is_no_crash.txt")),
    (Machine(OverlapsTurns), "H11", include_str!("scripts/actors/h11_a_removal_starts_no_second_turn.txt")),
    (State(ReplaysAsNew), "H12", include_str!("scripts/actors/h12_a_replay_keeps_its_once_key.txt")),
    (State(AnswersOnlySuccess), "H5", include_str!("scripts/actors/h13_an_answer_comes_back_once.txt")),
    (State(IgnoresHoldovers), "H11", include_str!("scripts/actors/h11_a_long_turn_holds_up_only_its_actor.txt")),
    (State(ReservesAllRoom), "J10", include_str!("scripts/state/j10_reserves_leave_room.txt")),
    (State(IgnoresPrefixQuota), "D52", include_str!("scripts/state/d52_a_prefix_has_a_ceiling.txt")),
    (State(IgnoresPrefixExcess), "D55", include_str!("scripts/state/d55_an_excess_leaves_room.txt")),
    (State(PinsNothing), "D30", include_str!("scripts/cluster/d30_a_result_stays_for_its_follower.txt")),
    (State(HookNeedsRoom), "N1", include_str!("scripts/hooks/n2_a_hook_needs_no_room.txt")),
    (State(HookStartsHook), "N1", include_str!("scripts/hooks/n3_a_failed_hook_starts_no_hook.txt")),
    (
        State(StandbyNeedsNoPermit),
        "D13",
        include_str!("scripts/resources/m15_a_task_without_a_worker_holds_no_permit.txt"),
    ),
    (Machine(WaitsWithPermits), "IdlePermit", include_str!("scripts/resources/m15_no_permit_is_idle.txt")),
    (State(EvidenceFreesPermits), "D14", include_str!("scripts/tasks/d14_a_key_waits_for_the_session.txt")),
    (
        Machine(LeaseOutlivesSession),
        "D19",
        include_str!("scripts/outside_workers/d19_a_node_without_a_master_renews_no_lease.txt"),
    ),
    (State(CountsEveryLoss), "D47", include_str!("scripts/outside_workers/d47_the_tenth_loss_counts.txt")),
    (State(ForgivesEveryLoss), "D47", include_str!("scripts/outside_workers/d47_the_tenth_loss_counts.txt")),
    (Machine(ForgetsLastFence), "I5", include_str!("scripts/outside_workers/d18_a_move_repeats_no_attempt.txt")),
];

/// The bugs of steps, each with the broken rule and the script in which the laws of the swarm find it.
const OF_STEPS: &[(Bug, &str, &str)] = &[
    (State(StoresStepsTwice), "W1", include_str!("scripts/steps/w1_a_step_is_stored_once.txt")),
    (State(StepsWithoutFence), "W1", include_str!("scripts/steps/w1_a_step_is_stored_once.txt")),
    (State(ForgetsStepErrors), "W2", include_str!("scripts/steps/w2_an_error_is_stored.txt")),
    (State(StepsKeepFailures), "W2", include_str!("scripts/steps/w2_a_step_resets_the_retries.txt")),
    (State(WaitsMoveTheirTime), "W3", include_str!("scripts/steps/w3_a_wait_is_decided_once.txt")),
    (State(SuspensionsUseRetries), "W4", include_str!("scripts/steps/w4_a_sleeper_holds_nothing.txt")),
    (State(SleepsPastTheEnd), "W4", include_str!("scripts/steps/w4_a_sleeper_holds_nothing.txt")),
    (State(SleepsWithPermits), "W4", include_str!("scripts/steps/w4_a_sleeper_holds_nothing.txt")),
    (State(MissesEarlySignals), "W5", include_str!("scripts/steps/w5_an_early_signal_is_kept.txt")),
    (State(OverwritesSignals), "W5", include_str!("scripts/steps/w5_an_early_signal_is_kept.txt")),
    (State(JoinsAtOnce), "W6", include_str!("scripts/steps/w6_a_parent_wakes_once.txt")),
    (State(UndoesStepsForwards), "W7", include_str!("scripts/steps/w7_steps_are_undone_backwards.txt")),
    (State(SparesChildren), "W8", include_str!("scripts/steps/w8_an_end_reaches_the_tree.txt")),
    (State(UndoesBesideChildren), "W8", include_str!("scripts/steps/w8_an_end_reaches_the_tree.txt")),
    (State(ClosesWithoutKey), "W11", include_str!("scripts/steps/w11_a_closing_task_keeps_its_key.txt")),
    (State(ReplaysUndoneSteps), "W9", include_str!("scripts/steps/w9_a_replay_takes_steps_over.txt")),
    (State(ReplaysDecisions), "W9", include_str!("scripts/steps/w9_a_replay_keeps_decisions.txt")),
    (State(ForgetsSuccessors), "D45", include_str!("scripts/replays/d45_a_task_has_one_successor.txt")),
    (State(ForgetsUndoneKeys), "W14", include_str!("scripts/steps/w14_undone_work_gets_new_keys.txt")),
    (State(ReusesUndoneKeys), "W12", include_str!("scripts/steps/w12_a_child_keeps_its_key.txt")),
    (State(RenewsChildKeys), "W12", include_str!("scripts/steps/w12_a_child_keeps_its_key.txt")),
    (State(RunsBesideSleepingRun), "W13", include_str!("scripts/steps/w13_a_run_keeps_the_key_of_its_schedule.txt")),
    (State(WakesOnlyForFirst), "W16", include_str!("scripts/events/w16_any_step_wakes_its_task.txt")),
    (State(LoserTakesSignal), "W17", include_str!("scripts/events/w17_the_first_source_wins.txt")),
    (State(TakesSignalTwice), "W17", include_str!("scripts/events/w17_the_first_source_wins.txt")),
    (State(RestartDropsSignals), "W19", include_str!("scripts/events/w19_a_restart_loses_no_signal.txt")),
    (State(RestartKeepsKeys), "W19", include_str!("scripts/events/w19_a_restart_makes_work_final.txt")),
    (State(EndDropsSignals), "W24", include_str!("scripts/events/w24_a_signal_starts_its_task.txt")),
];

/// Returns the settings of a run. Bugs of upgrades need many of them, and nodes that lose their votes. Bugs of plans
/// need a cluster that has some, bugs of the tree need ZooKeeper's clients, and bugs of hosting need shards and actors.
fn options(bug: Bug, seed: u64) -> Options {
    let drawn = Options::draw(seed);
    match bug {
        Machine(AcceptsAlone | AcceptsBelowPromise | FoundsBesideMember) => with_rival_founders(seed),
        // The two nodes with the same join list are a majority.
        Machine(FoundsOnMajority) => {
            Options { exchanges_list: Some(2), faults: 25 * SECOND, end: 55 * SECOND, ..Options::calm(3) }
        }
        State(AdmitsOldBuilds) => {
            Options { upgrade: 40, crash: 4, replace_after: 4 * SECOND, has_only_slow_disks: false, ..drawn }
        }
        // Few seeds draw plans, and not all of their clusters have them from the beginning.
        State(StartsEarly)
        | State(TicksTwice)
        | State(ChangeLosesTicks)
        | State(ScheduleOverlaps)
        | State(FailureReleases)
        | State(KeepsPermits)
        | State(CountsRunningOnly)
        | State(WindowNeverEnds)
        | State(SharesKeys)
        | State(GrantsPausedKinds)
        | State(GrantsToDrained)
        | State(AcceptsWhileDraining)
        | State(RunsBesideUndo)
        | State(UndoesResults)
        | State(FreesBeforeTheStop)
        | Machine(ConfirmsStopEarly)
        | State(ReportsWithoutFence)
        | Machine(TellsNoDate)
        | State(KeepsWrongDate)
        | State(StartsAfterDeadline)
        | State(DropsDatesSilently)
        | State(SkipsMissedDates)
        | State(UndoesForwards) => Options { plans: 300, speaks: Version::NEWEST, has_only_slow_disks: false, ..drawn },
        State(ReusesNumbers)
        | State(KeepsHalfATransaction)
        | State(ExpiresWithChildren)
        | State(ObeysOldConnections)
        | State(PlainIgnoresAccess)
        | Machine(ReadsOldTree) => Options::draw_with_zookeeper(seed),
        State(GrantsRevokedShards)
        | Machine(ReleasesBeforeTheStop)
        | State(MovesShardsInVain)
        | State(CommitsWithoutFence)
        | State(IgnoresStamps)
        | Machine(SkipsFailedMessages)
        | State(KeepsHalfATurn)
        | State(DropsDeadLetters)
        | State(DeliversCancelledTimers)
        | State(ForgetsActorReplies)
        | State(IgnoresOnceOfCalls)
        | Machine(PassesBeforeTaking) => Options::draw_with_actors(seed),
        _ if OF_STEPS.iter().any(|it| it.0 == bug) => Options::draw_with_workflows(seed),
        State(IgnoresJobRoom)
        | State(JobOverlooksStops)
        | State(CancelFiresJobHook)
        | State(GrantsPausedJob)
        | State(KeepsOldPriority) => Options::draw_with_jobs(seed),
        Machine(
            ReportsBeforeCopying
            | KeepsLostPartners
            | HandsOverToDrained
            | TrustsOwnStore
            | TakesSilenceForRemoval
            | EvictsOnlyCopies
            | NeverAudits,
        ) => Options::draw_with_files(seed),
        State(GrantsBeyondOffer) | Machine(TrustsTheGrant) | Machine(NeverEarmarks) => {
            Options::draw_with_resources(seed)
        }
        Machine(OverlooksPendingOffer) | Machine(TrustsOldWelcome) => Options::draw_with_offers(seed),
        // A call must reach its deadline in an outage, after one of its tries has entered the log.
        Machine(UnknownIsNo | RefusalSpeaksForAll) => {
            Options { cut: 40, heal: 10, twice: 200, pace: 400 * MS, has_only_slow_disks: false, ..drawn }
        }
        // A dispatch must be lost while its link stays up.
        Machine(NeverReconciles) => Options { busy: 50, has_only_slow_disks: false, ..drawn },
        // Work under a lock must outlast its session.
        Machine(WorksUntilTold | MarginBehindTheEnd) => {
            Options { rights: 600, sessions: 150, pause: 5, cut: 40, heal: 10, has_only_slow_disks: false, ..drawn }
        }
        Machine(HearsFormerNode) => {
            Options { programs: 4, cut: 40, speaks: Version::NEWEST, has_only_slow_disks: false, ..drawn }
        }
        // A node must be cut off for longer than a session, while it keeps a client.
        Machine(RepliesWithoutLease) => {
            Options { strike: 100 * MS, cut: 40, heal: 10, zookeeper: Some(8), ..Options::draw_with_zookeeper(seed) }
        }
        _ => drawn,
    }
}

/// Returns the settings of a short run in which the founder is replaced while its messages are in flight.
fn with_rival_founders(seed: u64) -> Options {
    let mut dice = Dice(seed);
    let slow_founding = dice.pick(&[100, 300, 1_000]) * MS;
    let (when, pause) = (200 * MS + dice.between(0, 2 * slow_founding), dice.pick(&[0, 0, 2 * slow_founding]));
    let replaced_at_founding = Some(Replacement { at: 0, when, pause, is_cut: false });
    Options { replaced_at_founding, slow_founding, pace: 2 * SECOND, faults: 12 * SECOND, ..Options::calm(3) }
}

/// Returns a seed that is tried first, for bugs that few seeds find. It only saves time: if a change of the simulator
/// makes it miss the bug, the search continues with all seeds, and prints the one to put here.
fn known_seed(bug: Bug) -> Option<u64> {
    match bug {
        Machine(NeverReconciles | WorksUntilTold | MarginBehindTheEnd) => Some(4),
        Machine(KeepsLostPartners) => Some(9),
        State(JudgesWithoutFence | ReadsBesideWriter) | Machine(CountsFromAnswer | RaisesWithMost) => Some(11),
        Machine(RefusalSpeaksForAll) => Some(12),
        Machine(FoundsBesideMember) => Some(14),
        Machine(UnknownIsNo) => Some(16),
        Machine(PlacesTwice) => Some(17),
        Machine(ReadsBlindly | ReadsOldTree) => Some(18),
        State(StartsAfterDeadline) => Some(23),
        Machine(OutlivesItsSession) => Some(26),
        Machine(HearsFormerNode) => Some(31),
        State(GoodbyeLosesAll) | Machine(AcceptsBelowPromise) => Some(40),
        Machine(FoundsOnMajority) => Some(45),
        State(ForgetsQuota) | State(PurgesAssigned) => Some(58),
        State(AdmitsOldBuilds) => Some(106),
        Machine(AcceptsAlone) => Some(108),
        Machine(AwaitsOwnDisk) => Some(137),
        State(FullForAll) => Some(140),
        _ => None,
    }
}

/// Returns how many times as many seeds as for other bugs may be needed.
fn seed_factor(bug: Bug) -> u64 {
    if bug == State(AdmitsOldBuilds) { 4 } else { 1 }
}

/// Returns the bug that `TENURE_BUG` names.
pub fn asked() -> Option<Bug> {
    let name = std::env::var("TENURE_BUG").ok()?;
    let bug = Bug::all().find(|bug| format!("{bug:?}") == name);
    Some(bug.unwrap_or_else(|| panic!("there is no bug {name}")))
}
