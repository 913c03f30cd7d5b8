//! Stories: scripted runs for sequences of events that random faults rarely produce. The seed varies their details.

mod budget_failover;
mod busy_inline;
mod busy_quota;
mod cancelled_removal;
mod changing_limits;
mod clean_restarts;
mod corrections;
mod counters;
mod crash_costs;
mod crashed_grants;
mod credits;
mod distant_regions;
mod distant_replicas;
mod fast_buckets;
mod flooded_limits;
mod idle_advances;
mod interrupted_batches;
mod interrupted_moves;
mod job_driver;
mod large_cluster;
mod late_clocks;
mod local_slices;
mod lockouts;
mod lost_cluster;
mod lost_leaders;
mod lost_messages;
mod lost_releases;
mod mixed_limits;
mod moving_queues;
mod node_slices;
mod paused_disks;
mod plain_counters;
mod plans;
mod provider_batches;
mod queue_order;
mod rebalancing;
mod regional_limits;
mod replaced_node;
mod replacements;
mod replication;
mod shard_moves;
mod size_bounds;
mod spend_ledger;
mod stage;
mod stale_leases;
mod stalled_commits;
mod steady_load;
mod stray_refunds;
mod targeting;
mod total_partition;
mod traffic;
mod two_tenants;
mod usage_ledger;

use self::stage::{Layout, Stage};
use crate::oracles::Violation;
use crate::random::Random;
use crate::run::Outcome;
use crate::trace::Trace;

/// The stories repeat at this interval of seeds.
const INTERVAL: u64 = 50;

/// A sequence of steps with its own checks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Story {
    ReplacedNode,
    CrashedGrants,
    RegionalLimits,
    NodeSlices,
    LocalSlices,
    ZonesAdded,
    RegionsAdded,
    TotalPartition,
    MixedLimits,
    LostLeaders,
    LostMessages,
    StalledCommits,
    PausedDisks,
    InterruptedMoves,
    ShardMoves,
    StaleLeases,
    QueuesAndClocks,
    ChangingLimits,
    TwoTenants,
    SizeBounds,
    Replacements,
    CleanRestarts,
    BusyQuota,
    CrashCosts,
    IdleAdvances,
    BusyInline,
    Counters,
    PlainCounters,
    LostReleases,
    FastBuckets,
    FloodedLimits,
    BudgetFailover,
    InterruptedHandovers,
    SpendLedger,
    Credits,
    InterruptedBatches,
    ProviderBatches,
    DistantRegions,
    LostCluster,
    Replication,
    Corrections,
    Plans,
    Lockouts,
    UsageLedger,
    MovingQueues,
    StrayRefunds,
    DistantReplicas,
    LargeCluster { nodes: u64 },
}

impl Story {
    /// The story of a seed; `None` for a run with random faults.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        match seed % INTERVAL {
            14 if seed / INTERVAL % 2 == 1 => Some(Self::CrashedGrants),
            14 => Some(Self::ReplacedNode),
            15 if seed / INTERVAL % 4 == 1 => Some(Self::Replacements),
            15 if seed / INTERVAL % 4 == 3 => Some(Self::DistantReplicas),
            15 => Some(Self::TotalPartition),
            16 if seed / INTERVAL % 2 == 1 => Some(Self::FastBuckets),
            16 => Some(Self::MixedLimits),
            17 if seed / INTERVAL % 2 == 1 => Some(Self::SizeBounds),
            17 => Some(Self::TwoTenants),
            39 if seed / INTERVAL % 4 == 3 => Some(Self::Credits),
            22 if seed / INTERVAL % 100 == 99 => Some(Self::LargeCluster { nodes: 50 }),
            22 if seed / INTERVAL % 10 == 9 => Some(Self::LargeCluster { nodes: 15 }),
            22 => Some(Self::DistantRegions),
            21 if seed / INTERVAL % 2 == 1 => Some(Self::RegionsAdded),
            21 => Some(Self::ZonesAdded),
            19 if (seed / INTERVAL).is_multiple_of(2) => Some(Self::PlainCounters),
            23 => Some(Self::RegionalLimits),
            24 if seed / INTERVAL % 2 == 1 => Some(Self::LocalSlices),
            24 => Some(Self::NodeSlices),
            28 if seed / INTERVAL % 2 == 1 => Some(Self::StrayRefunds),
            28 => Some(Self::CleanRestarts),
            30 => Some(Self::LostLeaders),
            31 => Some(Self::LostMessages),
            32 if seed / INTERVAL % 2 == 1 => Some(Self::PausedDisks),
            32 => Some(Self::StalledCommits),
            33 => Some(Self::InterruptedMoves),
            34 => Some(Self::StaleLeases),
            35 if seed / INTERVAL % 2 == 1 => Some(Self::MovingQueues),
            35 => Some(Self::QueuesAndClocks),
            36 => Some(Self::ChangingLimits),
            49 if seed / INTERVAL % 2 == 1 => Some(Self::IdleAdvances),
            29 if seed / INTERVAL % 2 == 1 => Some(Self::BusyQuota),
            29 => Some(Self::CrashCosts),
            39 => Some(Self::FloodedLimits),
            38 if seed / INTERVAL % 2 == 1 => Some(Self::Counters),
            38 => Some(Self::BusyInline),
            43 => Some(Self::ShardMoves),
            41 if seed / INTERVAL % 4 >= 2 => Some(Self::ProviderBatches),
            41 => Some(Self::SpendLedger),
            42 if seed / INTERVAL % 2 == 1 => Some(Self::InterruptedHandovers),
            42 => Some(Self::InterruptedBatches),
            48 if seed / INTERVAL % 2 == 1 => Some(Self::BudgetFailover),
            48 => Some(Self::LostReleases),
            45 if (seed / INTERVAL).is_multiple_of(4) => Some(Self::Plans),
            45 if seed / INTERVAL % 4 == 1 => Some(Self::UsageLedger),
            45 if seed / INTERVAL % 4 == 2 => Some(Self::Lockouts),
            46 => Some(Self::LostCluster),
            47 if seed / INTERVAL % 2 == 1 => Some(Self::Corrections),
            47 => Some(Self::Replication),
            _ => None,
        }
    }

    pub(crate) fn run(self, seed: u64, trace: &Trace) -> Outcome {
        type Steps = fn(&mut Stage, &mut Random) -> Result<(), Violation>;
        let (layout, steps): (Layout, Steps) = match self {
            Self::ReplacedNode => (Layout::local(1), replaced_node::run),
            Self::CrashedGrants => (Layout::local(1), crashed_grants::run),
            Self::ZonesAdded => (rebalancing::layout(), rebalancing::over_zones),
            Self::RegionsAdded => (rebalancing::layout(), rebalancing::over_regions),
            Self::TotalPartition => (Layout::local(3), total_partition::run),
            Self::LostMessages => {
                (Layout { shards: Some(lost_messages::SHARDS), ..Layout::local(3) }, lost_messages::run)
            }
            Self::LostLeaders => (Layout { shards: Some(4), ..Layout::local(3) }, lost_leaders::run),
            Self::StalledCommits => (Layout::local(3), stalled_commits::run),
            Self::PausedDisks => (Layout { shards: Some(4), ..Layout::local(3) }, paused_disks::run),
            Self::InterruptedMoves => (Layout::local(1), interrupted_moves::run),
            Self::ShardMoves => (shard_moves::layout(seed / INTERVAL), shard_moves::run),
            Self::StaleLeases => (Layout::local(3), stale_leases::run),
            Self::QueuesAndClocks => (Layout::local(3), |stage, random| {
                late_clocks::run(stage, random).and_then(|()| queue_order::run(stage, random))
            }),
            Self::ChangingLimits => (Layout::local(3), |stage, random| {
                changing_limits::run(stage, random).and_then(|()| cancelled_removal::run(stage, random))
            }),
            Self::MixedLimits => (Layout::local(3), mixed_limits::run),
            Self::TwoTenants => (Layout::local(3), two_tenants::run),
            Self::SizeBounds => (Layout::local(3), size_bounds::run),
            Self::Replacements => (Layout::local(3), replacements::run),
            Self::CleanRestarts => (Layout::local(3), clean_restarts::run),
            Self::BusyQuota => (Layout::local(3), busy_quota::run),
            Self::CrashCosts => (Layout::local(3), crash_costs::run),
            Self::IdleAdvances => (Layout::local(3), idle_advances::run),
            Self::Counters => (Layout::local(3), counters::run),
            Self::PlainCounters => (plain_counters::layout(seed / INTERVAL / 2), plain_counters::run),
            Self::BusyInline => (Layout::local(3), busy_inline::run),
            Self::LostReleases => (Layout::local(3), lost_releases::run),
            Self::FastBuckets => (Layout::local(3), fast_buckets::run),
            Self::FloodedLimits => (Layout { shards: Some(4), ..Layout::local(3) }, flooded_limits::run),
            Self::BudgetFailover => (Layout::local(3), budget_failover::run),
            Self::InterruptedHandovers => (Layout::local(3), budget_failover::interrupt_handovers),
            Self::DistantRegions => (distant_regions::layout(seed / INTERVAL), distant_regions::run),
            Self::LargeCluster { nodes } => (Layout::regions(nodes, 80, 32), large_cluster::run),
            Self::RegionalLimits => (Layout::regions(6, 80, 8), regional_limits::run),
            Self::NodeSlices => (Layout::regions(3, 80, 4), node_slices::run),
            Self::LocalSlices => (local_slices::layout(), local_slices::run),
            Self::Credits => (Layout::local(3), credits::run),
            Self::SpendLedger => (Layout::local(3), spend_ledger::run),
            Self::InterruptedBatches => (Layout::local(3), interrupted_batches::run),
            Self::ProviderBatches => (Layout::local(3), provider_batches::run),
            Self::LostCluster => (Layout::local(3), lost_cluster::run),
            Self::Replication => (Layout::local(5), replication::run),
            Self::Corrections => (Layout::local(3), corrections::run),
            Self::Plans => (Layout::local(3), plans::run),
            Self::Lockouts => (Layout::local(3), lockouts::run),
            Self::UsageLedger => (Layout::local(3), usage_ledger::run),
            Self::MovingQueues => (Layout { shards: Some(4), ..Layout::local(3) }, moving_queues::run),
            Self::StrayRefunds => (Layout { shards: Some(8), ..Layout::local(4) }, stray_refunds::run),
            Self::DistantReplicas => (Layout { shards: Some(16), ..Layout::local(5) }, distant_replicas::run),
        };
        let max_buckets = if matches!(self, Self::TwoTenants) { two_tenants::MAX_BUCKETS } else { 1_000_000 };
        let mut stage = Stage::new(seed, layout, max_buckets, trace);
        let result = stage.until_ready().and_then(|()| steps(&mut stage, &mut Random::new(seed, "story")));
        let undurable = stage.world.network.wiretap().durability.violation.take();
        stage.finish(undurable.or(result.err()))
    }
}
