//! A caller exceeds a limit with a lockout while leaders fail. The bucket refills within a second, so only a block can
//! deny it for longer. The oracle holds the cluster to every block that it has reported.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, Limit, LimitName, Lockout, OnUnavailable, Pace, Quota};
use tollgate_node::{InlineLimit, NodeId, Request};

use super::stage::{Stage, exactly, request};
use crate::kernel::Ms;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const PROMISE: &str = "a block lasts as long as it is stated";

const ATTEMPTS: u64 = 3;
const BLOCKS: [Ms; 2] = [20_000, 30_000];

const MS_NS: i64 = 1_000_000;

struct Caller {
    inline: Vec<InlineLimit>,
    shard: u32,
    /// The latest end of a reported block.
    blocked_until: Ms,
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut caller = Caller::new(stage, random)?;
    stage.pass(5_000);

    // The block of a leader that is cut off cannot commit, so it must not be reported.
    caller.attempt(stage, 1)?;
    stage.pass(2_000);
    let leader = stage.leader_of(caller.shard);
    (0..ATTEMPTS).try_for_each(|_| caller.attempt(stage, leader).map(drop))?;
    let links = stage.isolate(leader);
    caller.attempt(stage, leader)?;
    stage.world.lose_power(leader);
    stage.world.network.mend(&links);
    stage.world.start(leader);
    stage.until_ready().map(|()| stage.pass(6_000))?;
    caller.attempt(stage, leader % 3 + 1)?;
    caller.reset(stage)?;

    for duration in [BLOCKS[0], BLOCKS[1], BLOCKS[1]] {
        caller.exceed(stage, random, duration)?;
        stage.fail(stage.leader_of(caller.shard), random.within(0..=2))?;
        while stage.world.now < caller.blocked_until + 1_000 {
            if stage.world.now + 1_000 < caller.blocked_until {
                caller.attempt(stage, random.within(1..=3))?;
            }
            stage.pass(900);
        }
    }

    caller.exceed(stage, random, BLOCKS[1])?;
    caller.reset(stage)?;
    stage.fail(stage.leader_of(caller.shard), random.within(0..=2))?;
    caller.exceed(stage, random, BLOCKS[0])
}

impl Caller {
    fn new(stage: &mut Stage, random: &mut Random) -> Result<Self, Violation> {
        let algorithms = [
            Algorithm::TokenBucket(Pace::new(ATTEMPTS, 1_000 * MS_NS, ATTEMPTS).expect("a valid pace")),
            Algorithm::SlidingWindow(Quota::new(ATTEMPTS, 1_000 * MS_NS).expect("a valid quota")),
        ];
        let algorithm = *random.one_of(&algorithms);
        let lockout = Some(Lockout::new(&BLOCKS.map(|ms| ms as i64 * MS_NS)).expect("valid durations"));
        let mut inline = Vec::new();
        if random.happens(500_000) {
            inline.push(Limit { lockout, ..Limit::new(LimitName::inline(), algorithm) }.into());
        } else {
            stage.put_limit(&Limit {
                lockout,
                on_unavailable: OnUnavailable::Error,
                ..limit("login", &["login"], algorithm)
            })?;
        }
        Ok(Self { inline, shard: 0, blocked_until: 0 })
    }

    /// Sends one request, and returns the wait of a denial.
    fn attempt(&mut self, stage: &mut Stage, id: NodeId) -> Result<Option<Ms>, Violation> {
        let sent = stage.world.now;
        let Some((_, verdict)) = stage.decide_inline(id, request("login"), self.inline.clone(), vec![1]).pop() else {
            return Ok(None);
        };
        self.shard = verdict.limits[0].shard;
        if verdict.allowed && stage.world.now < self.blocked_until {
            let how = format!("admitted {} ms before the end of a block", self.blocked_until - stage.world.now);
            return Err(Violation { promise: PROMISE, how });
        }
        let wait = verdict.wait().as_millis() as Ms;
        self.blocked_until = self.blocked_until.max(sent + wait);
        Ok((!verdict.allowed).then_some(wait))
    }

    /// Sends requests until one is denied. The first must be admitted, and the denial must start a block of `duration`.
    fn exceed(&mut self, stage: &mut Stage, random: &mut Random, duration: Ms) -> Result<(), Violation> {
        for attempt in 0..20 * ATTEMPTS {
            if let Some(wait) = self.attempt(stage, random.within(1..=3))? {
                exactly(PROMISE, "requests that were admitted after a block", attempt.min(1), 1)?;
                return exactly(PROMISE, "seconds of a new block", wait.div_ceil(1_000), duration / 1_000);
            }
        }
        Err(Violation { promise: "never more than the limit", how: "no attempt was denied".to_owned() })
    }

    fn reset(&mut self, stage: &mut Stage) -> Result<(), Violation> {
        self.blocked_until = 0;
        stage.until("the bucket is reset", |stage| {
            let inline = self.inline.clone();
            let is_reset = stage.call(1, async move |node| {
                if inline.is_empty() {
                    let labels = BTreeMap::from([("user".to_owned(), "1".to_owned())]);
                    return node.buckets().reset("login", "app", &labels).await.is_ok();
                }
                let labels = [("user".into(), "1".into())];
                node.buckets()
                    .reset_inline(&Request { labels: &labels, inline: &inline, ..request("login") })
                    .await
                    .is_ok()
            });
            is_reset == Some(true)
        })
    }
}
