//! Mistakes in the limiter and the cluster.

tollgate_planted_bugs::planted! {
    /// A takeover does not count as spent what the leader before could have spent up to its horizon.
    TakeoverIgnoresHorizon = "takeover-ignores-horizon",
    /// A takeover does not count as spent what the leader before could have spent up to its ceilings.
    TakeoverIgnoresCeilings = "takeover-ignores-ceilings",
    /// Units are given while the grant for them is under way.
    SpendsBeforeCommit = "spends-before-commit",
    /// A node that led before it was restarted goes on without taking over.
    LeadsOnAfterRestart = "leads-on-after-restart",
    /// Shard time follows the wall clock.
    WallClock = "wall-clock",
    /// All that was reserved comes back, whatever has refilled meanwhile.
    NaiveRefund = "naive-refund",
    /// Holds for a request of several limits never run out, nor are they released.
    HoldNeverReleased = "hold-never-released",
    /// A leader, or former leader, of the cluster sends before its claim is committed.
    SendsBeforeClaim = "sends-before-claim",
    /// A message that may have arrived does not say so.
    RepeatsUnmarked = "repeats-unmarked",
    /// Denials are remembered over a change of the limits.
    DenialsOutliveChange = "denials-outlive-change",
    /// Frames that the network repeats are processed again.
    RepeatsAreDone = "repeats-are-done",
    /// A snapshot lacks the ceilings.
    SnapshotWithoutCeilings = "snapshot-without-ceilings",
    /// The limit that is swept next comes out of a hash map.
    HashMapOrder = "hash-map-order",
    /// A node that decides alone takes the whole limit for its share.
    ShareIsTheWhole = "share-is-the-whole",
    /// A node that decides alone lets everything pass.
    AloneAllows = "alone-allows",
    /// A denial is remembered twice as long as it holds.
    DenialsOutliveWait = "denials-outlive-wait",
    /// A settlement is remembered by the leader that did it, and by no other.
    SettledForgotten = "settled-forgotten",
    /// Receipts from before a reset are honoured.
    ResetForgetsReceipts = "reset-forgets-receipts",
    /// A handover commits that a reservation is settled before the debt of it.
    SettledBeforeDebt = "settled-before-debt",
    /// Grants are sized by commits however long they take.
    CommitTimeWithoutCap = "commit-time-without-cap",
    /// Buckets are forgotten only when something is committed.
    SweepOnlyOnApply = "sweep-only-on-apply",
    /// Every part of a reservation decides for itself which of two settlements comes first.
    TwoWinnersOfASettlement = "two-winners-of-a-settlement",
    /// A limit takes the cost in requests, whatever it counts.
    EveryUnitIsRequests = "every-unit-is-requests",
    /// A circuit breaker half opens without an entry, so each node that decides has probes of its own.
    ProbesPerNode = "probes-per-node",
    /// A new leader of the cluster decides the mode anew, by the calls that it has heard of so far.
    ModeLostAtTakeover = "mode-lost-at-takeover",
    /// A change of the tokens is answered when it is committed, whatever other nodes know of it.
    RevokedTokensLinger = "revoked-tokens-linger",
    /// A join token lets in whoever comes.
    JoinTokenForAll = "join-token-for-all",
    /// A provider that is deleted leaves its limits behind.
    ProviderLimitsLinger = "provider-limits-linger",
    /// A change of a provider is made whatever was changed since its author looked.
    LastChangeWins = "last-change-wins",
    /// An invalidation of answers is answered when it is committed, whatever other nodes know of it.
    OldAnswersLinger = "old-answers-linger",
    /// A bucket that is asked for with other figures forgets what it has spent.
    OtherFiguresForget = "other-figures-forget",
    /// Units of a slice refill from when they are taken, and not from its end.
    SlicesRefillEarly = "slices-refill-early",
    /// Nodes whose machines have the same boot id compare their monotonic clocks.
    EqualBootsShareAClock = "equal-boots-share-a-clock",
    /// A leader of group 0 gives leases by a confirmation from before its machine was suspended.
    StaleLeaseAfterSuspend = "stale-lease-after-suspend",
    /// A takeover forgets what was granted of fixed windows.
    WindowForgottenAtTakeover = "window-forgotten-at-takeover",
    /// A handover leaves the horizon where it was, and so costs as much as a failover.
    LossyHandover = "lossy-handover",
    /// A calendar whose clock is set back over midnight refills at midnight again.
    DayBeginsTwice = "day-begins-twice",
    /// A node takes part with data that is older than its peers remember.
    CopiedDataDirectory = "copied-data-directory",
    /// The generation of a node's data rises only when it starts.
    GenerationCountsStarts = "generation-counts-starts",
    /// A node takes part in Raft before it has asked its peers if its data is an old copy.
    VotesBeforeCheckIn = "votes-before-check-in",
    /// Leases are held on a clock that stops while the machine is suspended.
    ClockStopsInSuspend = "clock-stops-in-suspend",
    /// Only a suspend of many seconds is noticed.
    ShortSuspendsUnnoticed = "short-suspends-unnoticed",
    /// The time that a paused virtual machine has missed is made up for twice, as by its host and by the node.
    PauseCountedTwice = "pause-counted-twice",
    /// A new leader makes up for the time that its machine was paused, even if that was before the last stamp.
    OldPauseCountedAgain = "old-pause-counted-again",
    /// A bucket actor that has panicked is not started again.
    FailedActorStays = "failed-actor-stays",
    /// A node that takes over from itself, as after a panic, counts nothing up to the horizon as spent.
    OwnTakeoverIsFree = "own-takeover-is-free",
    /// Other nodes remember denials over a correction of the calendar.
    DenialsOutliveCorrection = "denials-outlive-correction",
    /// Every request renews the horizon, also one that is denied.
    DenialsAreCommitted = "denials-are-committed",
    /// A request joins its queue at the front.
    QueueIsAStack = "queue-is-a-stack",
    /// A leaky bucket lets its burst pass at once.
    LeakyBucketBursts = "leaky-bucket-bursts",
    /// Receipts from before a handover give nothing back.
    HandoverVoidsReceipts = "handover-voids-receipts",
    /// Inline limits with different periods share a bucket.
    InlineLimitsShare = "inline-limits-share",
    /// All permits of a request expire with its shortest one.
    ShortestTtlForAll = "shortest-ttl-for-all",
    /// A renewal is acknowledged without extending the permit.
    RenewalIgnored = "renewal-ignored",
    /// A restart forgets what the node admitted without a quorum.
    RestartRefillsShare = "restart-refills-share",
    /// Each node without a quorum admits up to everything that it knew to be left.
    ShareIsAllThatIsLeft = "share-is-all-that-is-left",
    /// When a quorum returns, a node decides before its peers have charged their shares.
    ChargesNotAwaited = "charges-not-awaited",
    /// One tenant can take all buckets of a node.
    TenantsHaveNoShares = "tenants-have-no-shares",
    /// A clean restart voids the reservations of inline limits.
    RestartVoidsInline = "restart-voids-inline",
    /// A shadow limit that meets the holds of other requests is not decided again.
    ShadowSkipsHolds = "shadow-skips-holds",
    /// A request that is decided where it was read passes the queue of its bucket.
    DirectOvertakes = "direct-overtakes",
    /// A lasting hold is refunded when its time is over, although its request may have been admitted.
    LastingHoldRefunded = "lasting-hold-refunded",
    /// A new leader does not count an open allowance as spent.
    AllowanceForgotten = "allowance-forgotten",
    /// A bucket's allowance is renewed when its usage is proposed, before the commit.
    AllowanceRenewedEarly = "allowance-renewed-early",
    /// An allowance is used in windows that the committed one does not reach.
    AllowanceCarriedOver = "allowance-carried-over",
    /// A takeover ignores the horizon of an inline limit.
    InlineHorizonForgotten = "inline-horizon-forgotten",
    /// Every request passes. The simulation plants it only for seeds that 100 divides.
    Canary = "canary",
}
