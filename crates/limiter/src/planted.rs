//! Bugs that the simulation plants in the limiter and the cluster to verify that its checks detect them.

tollgate_planted_bugs::planted! {
    /// A takeover does not count the previous leader's horizon as spent.
    TakeoverIgnoresHorizon = "takeover-ignores-horizon",
    /// The cluster version rises although a member does not respond.
    SilentMemberCountsAsUpgraded = "silent-member-counts-as-upgraded",
    /// A takeover does not count the previous leader's ceilings as spent.
    TakeoverIgnoresCeilings = "takeover-ignores-ceilings",
    /// An admission is reported before its grant commits.
    SpendsBeforeCommit = "spends-before-commit",
    /// A restarted leader continues without a takeover.
    LeadsOnAfterRestart = "leads-on-after-restart",
    /// Shard time follows the wall clock.
    WallClock = "wall-clock",
    /// A refund includes units that have already refilled.
    NaiveRefund = "naive-refund",
    /// The holds of a request with several limits never expire and are never released.
    HoldNeverReleased = "hold-never-released",
    /// A current or former metadata leader sends a notification before its claim commits.
    SendsBeforeClaim = "sends-before-claim",
    /// A resent notification is not marked as a possible duplicate.
    RepeatsUnmarked = "repeats-unmarked",
    /// Cached denials survive a limit change.
    DenialsOutliveChange = "denials-outlive-change",
    /// Duplicated network frames are processed again.
    RepeatsAreDone = "repeats-are-done",
    /// An idle bucket keeps its advance.
    AdvanceNeverReturned = "advance-never-returned",
    /// A grant stays spendable until the entry that lowers it has committed.
    SpentWhileReturning = "spent-while-returning",
    /// A limit's `max_loss` caps neither advances nor allowances.
    MaxLossIgnored = "max-loss-ignored",
    /// A snapshot lacks the ceilings.
    SnapshotWithoutCeilings = "snapshot-without-ceilings",
    /// The sweep order of limits depends on a hash map.
    HashMapOrder = "hash-map-order",
    /// A node in local fallback uses the entire limit as its share.
    ShareIsTheWhole = "share-is-the-whole",
    /// A node in local fallback admits every request.
    AloneAllows = "alone-allows",
    /// A denial is cached for twice its retry delay.
    DenialsOutliveWait = "denials-outlive-wait",
    /// Settlement records are not replicated.
    SettledForgotten = "settled-forgotten",
    /// Receipts from before a reset are honoured.
    ResetForgetsReceipts = "reset-forgets-receipts",
    /// A handover commits a settlement before its debt.
    SettledBeforeDebt = "settled-before-debt",
    /// The commit latency used to size grants has no cap.
    CommitTimeWithoutCap = "commit-time-without-cap",
    /// Buckets are swept only when other traffic causes a commit.
    SweepOnlyOnApply = "sweep-only-on-apply",
    /// Each part of a reservation independently picks the winner of two competing settlements.
    TwoWinnersOfASettlement = "two-winners-of-a-settlement",
    /// A limit charges the cost in `requests`, regardless of its unit.
    EveryUnitIsRequests = "every-unit-is-requests",
    /// A circuit breaker becomes half-open without a commit, so each deciding node sends its own probes.
    ProbesPerNode = "probes-per-node",
    /// A new metadata leader recomputes the mode from only the calls reported to it.
    ModeLostAtTakeover = "mode-lost-at-takeover",
    /// An API token change is acknowledged on commit, before other nodes apply it.
    RevokedTokensLinger = "revoked-tokens-linger",
    /// A join token can be reused by other nodes.
    JoinTokenForAll = "join-token-for-all",
    /// A provider that is deleted leaves its limits behind.
    ProviderLimitsLinger = "provider-limits-linger",
    /// A provider update overwrites concurrent changes.
    LastChangeWins = "last-change-wins",
    /// A response cache invalidation is acknowledged on commit, before other nodes apply it.
    OldAnswersLinger = "old-answers-linger",
    /// An inline bucket loses its usage when a request has different parameters.
    OtherFiguresForget = "other-figures-forget",
    /// A client slice starts to refill when it is taken instead of when it expires.
    SlicesRefillEarly = "slices-refill-early",
    /// Nodes whose machines have the same boot id compare their monotonic clocks.
    EqualBootsShareAClock = "equal-boots-share-a-clock",
    /// The metadata leader issues leases based on a confirmation from before its machine was suspended.
    StaleLeaseAfterSuspend = "stale-lease-after-suspend",
    /// A takeover drops the grants of fixed windows.
    WindowForgottenAtTakeover = "window-forgotten-at-takeover",
    /// A handover leaves the horizon where it was, and so costs as much as a failover.
    LossyHandover = "lossy-handover",
    /// A calendar whose clock is set back over midnight refills at midnight again.
    DayBeginsTwice = "day-begins-twice",
    /// A node rejoins with data that is older than its peers remember.
    CopiedDataDirectory = "copied-data-directory",
    /// The generation of a node's data rises only when it starts.
    GenerationCountsStarts = "generation-counts-starts",
    /// A node participates in Raft before checking with its peers whether its data is stale.
    VotesBeforeCheckIn = "votes-before-check-in",
    /// Leases are held on a clock that stops while the machine is suspended.
    ClockStopsInSuspend = "clock-stops-in-suspend",
    /// Only a suspend of many seconds is noticed.
    ShortSuspendsUnnoticed = "short-suspends-unnoticed",
    /// A virtual machine's pause is counted twice, by its host and by the node.
    PauseCountedTwice = "pause-counted-twice",
    /// A new leader counts its machine's pause as elapsed time, even if it preceded the last stamp.
    OldPauseCountedAgain = "old-pause-counted-again",
    /// A bucket actor that has panicked is not started again.
    FailedActorStays = "failed-actor-stays",
    /// A node that takes over from itself, as after a panic, counts nothing up to the horizon as spent.
    OwnTakeoverIsFree = "own-takeover-is-free",
    /// Denials cached on other nodes survive a calendar correction.
    DenialsOutliveCorrection = "denials-outlive-correction",
    /// Every request renews the horizon, even a denied one.
    DenialsAreCommitted = "denials-are-committed",
    /// A request joins its queue at the front.
    QueueIsAStack = "queue-is-a-stack",
    /// A leaky bucket admits its entire burst immediately.
    LeakyBucketBursts = "leaky-bucket-bursts",
    /// Receipts from before a handover get no refund.
    HandoverVoidsReceipts = "handover-voids-receipts",
    /// Inline limits with different periods share a bucket.
    InlineLimitsShare = "inline-limits-share",
    /// All permits of a request expire with its shortest one.
    ShortestTtlForAll = "shortest-ttl-for-all",
    /// A renewal is acknowledged without extending the permit.
    RenewalIgnored = "renewal-ignored",
    /// A restart loses the usage that the node admitted without a quorum.
    RestartRefillsShare = "restart-refills-share",
    /// Each node without a quorum admits the entire last known remainder.
    ShareIsAllThatIsLeft = "share-is-all-that-is-left",
    /// When a quorum returns, a node decides before its peers have charged their shares.
    ChargesNotAwaited = "charges-not-awaited",
    /// One tenant can take all buckets of a node.
    TenantsHaveNoShares = "tenants-have-no-shares",
    /// A clean restart voids the reservations of inline limits.
    RestartVoidsInline = "restart-voids-inline",
    /// A shadow limit's denial that depends on other requests' holds is not decided again.
    ShadowSkipsHolds = "shadow-skips-holds",
    /// A request on the direct path overtakes its bucket's queue.
    DirectOvertakes = "direct-overtakes",
    /// A new leader does not count an open allowance as spent.
    AllowanceForgotten = "allowance-forgotten",
    /// A bucket's allowance is renewed when its usage is proposed, before the commit.
    AllowanceRenewedEarly = "allowance-renewed-early",
    /// An allowance is used in windows that the committed one does not reach.
    AllowanceCarriedOver = "allowance-carried-over",
    /// A takeover ignores the horizon of an inline limit.
    InlineHorizonForgotten = "inline-horizon-forgotten",
    /// A refund is spent before its settlement commits, so a retry at the next leader frees it again.
    RefundSpentBeforeCommit = "refund-spent-before-commit",
    /// Reservations get no refund after a leader crash.
    CrashVoidsRefunds = "crash-voids-refunds",
    /// A reset leaves no record in the replicated state.
    ResetNotRecorded = "reset-not-recorded",
    /// An inline bucket counts only the lost allowance of its present rate.
    LossStaysWithRate = "loss-stays-with-rate",
    /// A lowered limit keeps its lost allowances.
    LoweredRateKeepsLoss = "lowered-rate-keeps-loss",
    /// A limit's buckets keep their advances when it gets an allowance.
    AllowanceBesideAdvances = "allowance-beside-advances",
    /// A refund without a receipt is sent again after a lost response.
    CreditRetried = "credit-retried",
    /// A write to a counter is sent again after an unknown outcome.
    CountRetried = "count-retried",
    /// A correction is applied again when its request is retried after a failover.
    CorrectionRepeated = "correction-repeated",
    /// A recovered cluster keeps the version of its limits, although a shard has applied a later one.
    RecoveredLimitsLag = "recovered-limits-lag",
    /// A recovery takes each shard from the first survivor that has it, instead of the latest.
    StaleSurvivorWins = "stale-survivor-wins",
    /// A recovered cluster accepts the reservations of its predecessor.
    OldReservationsHonoured = "old-reservations-honoured",
    /// A paused cluster leases messages to workers.
    PausedClusterLeases = "paused-cluster-leases",
    /// The clocks of the job groups run during a pause.
    PausedClocksRun = "paused-clocks-run",
    /// The placement ignores a change of the replication factor.
    ReplicationIgnored = "replication-ignored",
    /// Denials cached on other nodes survive a refund without a receipt.
    DenialsOutliveCredit = "denials-outlive-credit",
    /// A hit prolongs a counter's window beyond its committed grant.
    CounterOutlivesGrant = "counter-outlives-grant",
    /// Freezing or resuming batch sizing removes the lanes' size bounds.
    FreezeDropsBounds = "freeze-drops-bounds",
    /// A hold counts as confirmed if its leader does not respond.
    SilenceConfirmsHold = "silence-confirms-hold",
    /// An acquire is retried after a timeout, although it may have been charged.
    TimedOutAcquireRetried = "timed-out-acquire-retried",
    /// An admission that arrives after its timeout is not refunded.
    LateAdmissionKept = "late-admission-kept",
    /// A permit counts as released if its leader does not respond.
    SilenceReleasesPermit = "silence-releases-permit",
    /// A confirmed hold cannot be released, although its acknowledgement may be lost.
    ConfirmedHoldKept = "confirmed-hold-kept",
    /// Renewals are acknowledged before they commit.
    RenewedBeforeCommit = "renewed-before-commit",
    /// The fallback journal is not synced.
    JournalNotSynced = "journal-not-synced",
    /// A removed node leaves the metadata group while it still holds a lease.
    LeavesWithLease = "leaves-with-lease",
    /// A new metadata leader does not wait for the leases of its predecessor.
    EarlierLeasesIgnored = "earlier-leases-ignored",
    /// A lease runs from its grant instead of the last quorum confirmation.
    LeaseWithoutQuorum = "lease-without-quorum",
    /// The head of a queue falls behind the next request if it has to wait again.
    HeadLosesPlace = "head-loses-place",
    /// A forwarded request loses its place in the queue despite its heartbeats.
    QueueHeartbeatIgnored = "queue-heartbeat-ignored",
    /// A new leader queries the replicas' clocks only once.
    ClockQueryNotRetried = "clock-query-not-retried",
    /// A new leader adopts the smallest reported shard time.
    LeastClockWins = "least-clock-wins",
    /// A new leader trusts its wall clock if the replicas do not respond.
    SilenceTrustsWallClock = "silence-trusts-wall-clock",
    /// Placement treats every node as a zone of its own.
    ZonesIgnored = "zones-ignored",
    /// A region loses its home shards while it has no nodes.
    HomeShardsReassigned = "home-shards-reassigned",
    /// A node whose region is not committed yet uses the buckets of the nodes without a region.
    PendingRegionIsUnnamed = "pending-region-is-unnamed",
    /// A region's buckets are spread over all shards, including those that other regions lead.
    HomeShardsIgnored = "home-shards-ignored",
    /// Every request is admitted. The simulation plants this only for seeds divisible by 100.
    Canary = "canary",
    /// A request that waits is judged by the limits that it matched when it arrived.
    WaitersKeepOldLimits = "waiters-keep-old-limits",
    /// A permit expires while the rest of its list waits.
    PermitAgesInList = "permit-ages-in-list",
    /// Cached denials stay valid after other parameters have moved an inline bucket.
    DenialsOutliveMove = "denials-outlive-move",
    /// A ban of another kind of algorithm resets the buckets.
    BanRefills = "ban-refills",
    /// The replicas drop a limit's usage when it changes between a window and a token bucket.
    ConversionForgetsUsage = "conversion-forgets-usage",
    /// A node leaves although its removal was cancelled.
    CancelledNodeLeaves = "cancelled-node-leaves",
    /// A request is admitted because its checks found capacity, without charging all of its buckets.
    ProbeAdmits = "probe-admits",
    /// A confirmed hold is refunded, although its request was admitted.
    LastingHoldRefunded = "lasting-hold-refunded",
    /// An admission is reported when the entry in flight commits, which was proposed before its charge.
    ReportedWithEarlierEntry = "reported-with-earlier-entry",
    /// A request whose commit times out stays charged.
    OverdueChargeKept = "overdue-charge-kept",
    /// A shadow limit lifts the enforced limits that it replaces.
    ShadowReplaces = "shadow-replaces",
    /// Limits are stored without their exceptions.
    ExceptionsNotStored = "exceptions-not-stored",
    /// A new leader queues requests in the order in which they return to it.
    SeniorityIgnored = "seniority-ignored",
    /// A new leader serves the first queued request that returns, without waiting for the others.
    FirstReturnerServed = "first-returner-served",
    /// A request that may queue waits for a leader no longer than other requests do.
    WaitersGiveUp = "waiters-give-up",
    /// The silence of peers counts although this process was paused.
    PauseSuspectsPeers = "pause-suspects-peers",
    /// A request fails at its deadline although a majority is electing the next leader.
    ElectionNotAwaited = "election-not-awaited",
    /// An acquire that was in flight to a lost leader fails.
    LostAcquireNotRetried = "lost-acquire-not-retried",
    /// Without a quorum, a limit with `on_unavailable: error` admits a local share.
    ErrorTakesShare = "error-takes-share",
    /// A node without a quorum admits the requests that match none of the limits that it knows.
    MissedLimitIgnored = "missed-limit-ignored",
    /// A replica that has restarted gets no new stamp, so it cannot tell how long its shard was idle.
    ReturningReplicaNotStamped = "returning-replica-not-stamped",
    /// A refund that finds no leader is dropped.
    StrayRefundDropped = "stray-refund-dropped",
    /// The local fallback queries no replica on another node.
    ReplicasNotQueried = "replicas-not-queried",
    /// A write to a counter is acknowledged before it commits.
    CountedBeforeCommit = "counted-before-commit",
    /// A step is acknowledged when the entry in flight commits, which was proposed before the step ran.
    CountedWithEarlierEntry = "counted-with-earlier-entry",
    /// A counter is read without a commit, so a deposed leader serves its old value.
    ReadWithoutCommit = "read-without-commit",
    /// A handover acknowledges the uncommitted writes to counters, but does not commit them.
    HandoverDropsCounters = "handover-drops-counters",
    /// A commit drops a counter from the leader's memory, although it has a newer write.
    CommitDropsNewerWrites = "commit-drops-newer-writes",
    /// A replica stores the fields of a hash in the order of their names.
    HashFieldsSorted = "hash-fields-sorted",
    /// A step that may still commit is reported as not run.
    UnknownCountRetried = "unknown-count-retried",
    /// A bucket's month starts on a changed day, although the previous one has ended less than a month before.
    MonthsOverlap = "months-overlap",
    /// A cached denial applies to a request of another plan.
    DenialsOutliveUpgrade = "denials-outlive-upgrade",
    /// A forwarded request is decided by the limit's rate instead of its plan's.
    PlanNotForwarded = "plan-not-forwarded",
    /// A top-up adds its units each time that its ID is sent.
    TopUpRepeated = "top-up-repeated",
    /// A top-up raises the quota of the next window too.
    TopUpOutlivesWindow = "top-up-outlives-window",
    /// A denial reports a block that has not committed.
    BlockReportedBeforeCommit = "block-reported-before-commit",
    /// Every block has the first duration.
    BlockNeverGrows = "block-never-grows",
}
