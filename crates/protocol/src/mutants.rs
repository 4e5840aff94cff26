//! Deliberate bugs in the state machines. Tests switch them on for a thread to prove that the simulator finds them.
//! Each comment describes the wrong behaviour, and a code such as "F8" names the rule in `docs/internals/rules.md` that
//! it breaks and that explains its terms.
//!
//! The list here is for the machines around the consensus core. The core, the journal and the replicated state have
//! lists of their own.
//!
//! # Invariants
//!
//! * The bugs can be switched on only in this crate's unit tests and with the cargo feature `mutants`. In other builds,
//!   `is_on` always returns `false`.

tenure_state::deliberate_bugs! {
    if any(test, feature = "mutants");

    /// Sends messages before the data that they depend on is durable.
    GateStandsOpen,
    /// Treats the rejection of one try of a call as the outcome of all its tries (D9 in `docs/internals/rules.md`).
    RefusalSpeaksForAll,
    /// Lets a worker continue when its session has ended by its own clock (D5).
    OutlivesItsSession,
    /// Lets a worker start an attempt that it has started before (F8).
    StartsTwice,
    /// Lets a leader answer reads without a check that it still leads (L5).
    ReadsBlindly,
    /// Reports proposals with an unknown outcome as certainly not done (F30).
    UnknownIsNo,
    /// Answers a write when it is in the log, before it is committed (I7).
    AnswersEarly,
    /// Leaves attempts granted that their worker does not hold (F11).
    NeverReconciles,
    /// Counts the lifetime of a session from the response to a renewal instead of its request (F10).
    CountsFromAnswer,
    /// Lets an application use its session until the cluster says that it has ended (F10).
    WaitsToBeTold,
    /// Lets work under a lock continue when the lock has expired by the clock, for example after a pause.
    WorksUntilTold,
    /// Ends work one safety margin after the end of its lock, instead of one margin before it.
    MarginBehindTheEnd,
    /// Lets work continue while the session is valid, although the cluster has ended its claim.
    HeedsSessionsOnly,
    /// Reports only the first key change of a transaction to watches.
    WatchSkipsATransactionHalf,
    /// Lets a waiting watch skip changes of the entry that ends its wait, if the entry has several.
    WatchSkipsHalfAnEntry,
    /// Lets a replica with an installed snapshot claim that it knows all earlier changes.
    HistoryHasAHole,
    /// Lets a worker leave without naming the attempts that it has started (F8).
    GoodbyeNamesNothing,
    /// Lets a founder create the cluster with the promises of a majority instead of all (F1).
    FoundsOnMajority,
    /// Accepts a genesis below a ballot that the node has promised (F1).
    AcceptsBelowPromise,
    /// Lets a founder create a new genesis although another node has accepted one (F1).
    FoundsBesideMember,
    /// Lets a founder accept its own genesis before any other node has (F1).
    AcceptsAlone,
    /// Lets a founder give up when its genesis is refused for a higher ballot, instead of bidding again (F1).
    StaysOutbid,
    /// Lets a node keep the cluster that it has created alone at the address of another cluster's voter (F44).
    IgnoresClaims,
    /// Prefers a node for a retry on which the task has failed.
    RetriesWhereItFailed,
    /// Risks the last try of a task as a probe.
    ProbesWithLastTry,
    /// Runs suspect tasks, under which workers have died, beside other tasks, which then fail with them.
    SuspectsRunTogether,
    /// Raises the cluster version when most of the nodes support the next one, instead of all.
    RaisesWithMost,
    /// Assumes that a node still runs the build that its previous process announced.
    RaisesForOldRuns,
    /// Raises the cluster version without asking nodes that hold the log and have no session.
    RaisesWithoutTheSilent,
    /// Places a task again while a grant of it is in flight.
    PlacesTwice,
    /// Lets a leader with a slow disk give up its role, although the other disks work or are as slow.
    SlowDiskDeposes,
    /// Applies an entry only when it is on the node's own disk, although a quorum of other disks has it (R9a).
    AwaitsOwnDisk,
    /// Lets a task keep contested permits while no worker can take it.
    WaitsWithPermits,
    /// Lets the ZooKeeper gateway answer reads from its copy of the tree without a proof that it is new enough (K6).
    ReadsOldTree,
    /// Lets the ZooKeeper gateway reply although the session may end before its client gives up (K7).
    RepliesWithoutLease,
    /// Lets a worker confirm a stop before the handler has returned (D14).
    ConfirmsStopEarly,
    /// Renews the lease of an external worker although its session may end before (D19).
    LeaseOutlivesSession,
    /// Lets the master obey the node that an external worker has left (D18).
    HearsFormerNode,
    /// Starts an attempt at the new node of an external worker, although the worker may have had it before (D18).
    ForgetsLastFence,
    /// Compares the offer of a `Hello` only once and only with the log, although another one is in flight.
    OverlooksPendingOffer,
    /// Takes the response to an earlier request as proof that the master knows the worker's new offer.
    TrustsOldWelcome,
    /// Keeps the idle slot of a waiting parent from tasks of its own depth forever.
    LendsOnlyToChildren,
    /// Gives the slot of a waiting parent to the next task of its depth immediately.
    IgnoresDepths,
    /// Lets the command of a hook wait for a slot.
    HasNoExtraSlot,
    /// Gives the CPUs of a waiting parent to the next one, although both keep memory.
    LendsToResourceHolders,
    /// Gives no children to a worker that is ending.
    EndsWithoutChildren,
    /// Lets a prefetched attempt wait for a slot forever.
    KeepsPrefetched,
    /// Starts a granted attempt although the worker's resources do not suffice.
    TrustsTheGrant,
    /// Forgets the devices of the attempts that an external worker brings along.
    ForgetsMovedDevices,
    /// Reports that a worker would take a task for which it has no capacity.
    WaitsWithoutReason,
    /// Lets small tasks overtake a large one forever.
    NeverEarmarks,
    /// Lets tenants take turns, whatever they hold.
    IgnoresShares,
    /// Lets any task with a time limit pass an earmark.
    BackfillsTooLong,
    /// Lets the small tasks of other tenants overtake a large one forever.
    YieldsToAllTenants,
    /// Lets small members take all places of a job while a large one waits.
    KeepsNoPlaceInJob,
    /// Keeps CPUs idle for a task that waits for a GPU.
    EarmarksEverything,
    /// Keeps the CPUs of a waiting parent.
    LendsNoProcessors,
    /// Lets further parents overtake a task that has given its permits back.
    EarmarksOnlyWithPermits,
    /// Leaves the date out of the entries, so that decisions use an old one or none (D16).
    TellsNoDate,
    /// Lets the host of a singleton release its grant before the instance has stopped (H1).
    ReleasesBeforeTheStop,
    /// Lets a host continue after the failure of a message without a caller, which is then lost (H5).
    SkipsFailedMessages,
    /// Passes messages to a singleton before the log has taken them out of the mailbox (H10).
    PassesBeforeTaking,
    /// Lets a host start the next batch of a removed actor while its last turn still runs (H11).
    OverlapsTurns,
    /// Lets the host of sharded actors release a shard before its actors have stopped (H15).
    ReleasesRunningActors,
    /// Lets the host of sharded actors accept a batch that a later one has overtaken (H16).
    AcceptsLateBatches,
    /// Lets a sender repeat a batch that its host may have handled (H17).
    RepeatsLostBatches,
    /// Lets the host of sharded actors forget a message that an ending instance has not taken (H18).
    DropsUntakenMessages,
    /// Starts a sharded actor with the fencing token of its failed predecessor (H19).
    KeepsSpentTokens,
    /// Lets a revoked shard refuse the calls that handlers make (H20).
    BlocksNestedCalls,
    /// Lets a host of sharded actors keep a revoked shard to itself until all its actors have stopped (H20).
    MovesWholeShards,
    /// Lets a sender use the later holder of a shard although a former holder has not vacated the key (H20).
    SkipsFormerHolders,
    /// Lets a host of sharded actors take new work while its node is shutting down.
    TakesWorkWhileQuiescing,
    /// Counts the timeout of a call to a sharded actor from its arrival, however long it has travelled (H22).
    BeginsLateCalls,
    /// Lets a subscriber ignore that the events of a sharded actor have skipped an offset.
    HidesLostEvents,
    /// Lets a subscriber continue with the next instance of a sharded actor without a gap.
    ResumesWithoutGap,
    /// Lets archived tasks leave memory as soon as one voter has written them (A1).
    ArchivesOnOneDisk,
    /// Lets a former voter delete its files although the master has not confirmed them (A2).
    DeletesUnconfirmedFiles,
    /// Lets an archiver report files that it has not written (A1).
    ReportsUnwritten,
    /// Changes the voters although the new ones lack the archive (A2).
    LeavesArchiveBehind,
    /// Lets a change of the voters wait only for the files of tasks within their `keep` times (A2).
    LeavesOldResultsBehind,
    /// Answers a read of a lost task as if the task had expired (A5).
    HidesLostResults,
    /// Reports a task as lost although a voter has not responded (A5).
    TakesSilenceForLoss,
    /// Leaves a lost file out of a backup, so that it looks removed (A7).
    OmitsLostFiles,
    /// Confirms a renewal only when the log is committed and applied (F41).
    RenewalsWaitForDisks,
    /// Confirms a renewal although another leader may have been elected before it was sent (F41).
    RenewsWithoutQuorum,
    /// Lets a leader with a slow disk give up its role although the other disks are too slow for an election.
    LeavesSlowQuorum,
    /// Keeps a link on which nothing is acknowledged for longer than a session lasts.
    KeepsStalledLinks,
    /// Counts a worker death against tasks although their worker has only lost contact.
    BlamesTasksForLostContact,
    /// Gives tasks to a flapping worker as to any other.
    NeverPausesWorkers,
    /// Lets results that did not fit on a congested link wait for the next renewal.
    ResultsWaitForRenewals,
    /// Reports an outcome without waiting for the copy of its output (O1).
    ReportsBeforeCopying,
    /// Keeps counting on a partner that is down or has restarted (O2).
    KeepsLostPartners,
    /// Hands files over to a drained voter although another voter would take them (O3).
    HandsOverToDrained,
    /// Confirms a file to a partner while it lies among the spare files (O3).
    ConfirmsEvictableCopies,
    /// Counts a file as stored although no other voter has seen it in the store (O4).
    TrustsOwnStore,
    /// Deletes files when the cluster does not respond, as if their tasks had no records (O5).
    TakesSilenceForRemoval,
    /// Takes a copy of a file whose task is erased (O5).
    TakesErasedFiles,
    /// Lets a full disk evict needed outputs (O6).
    EvictsOnlyCopies,
    /// Never looks for the outputs that were lost with a node (O9).
    NeverAudits,
    /// Lets a voter that shuts down count on the voters from which it has heard nothing.
    ReliesOnSilentVoters,
    /// Lets a voter that shuts down also wait for the nodes that have finished.
    AwaitsFinishedNodes,
    /// Lets a node without the log rely on the announcements of shutdowns, which it does not get.
    OverlooksLeavingNodes,
    /// Opens a link to a peer with another history, such as a clone from a drill (F45).
    ComparesNoHistories,
    /// Lets voters elect a leader without a committed entry that a linked peer has named (E13).
    IgnoresCommitsOfPeers,
    /// Lets a node without the log forget the committed entries that masters have announced (F46).
    ForgetsAnnouncedCommits,
    /// Writes the leader's own date into the log, although the majority of the voters has another one.
    TrustsOwnClock,
}
