//! The script commands that call the router. `a.b` is a request that matches the limits `a` and `b`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tollgate_counters::{Call, CounterStep, Operation, StepKey};
use tollgate_limiter::{Costs, Key, Limits, Matched, Region, TenantId, UnitCost};
use tollgate_router::outage::charges::ChargeTask;
use tollgate_router::refunds::release_task::ReleaseTask;
use tollgate_router::request::{InlineLimit, KeyedBucket, Label, Request, ReserveOptions};
use tollgate_router::reservation::Reservation;
use tollgate_router::slices::prefetcher::PrefetchTask;

use super::arguments::Arguments;
use super::text;
use super::world::{SHARDS, World};
use crate::harness::request;

pub(super) struct Client {
    pub(super) world: Arc<World>,
    buckets: BTreeMap<String, (Selection, Matched)>,
    /// The reservation of the last admitted request.
    reservation: Option<Reservation>,
    background: Option<(ChargeTask, ReleaseTask, PrefetchTask)>,
}

/// The fields of a request that select its buckets.
#[derive(Default)]
struct Selection {
    labels: Vec<Label<'static>>,
    inline: Vec<InlineLimit>,
    keyed: Vec<KeyedBucket<'static>>,
}

impl Selection {
    fn request<'a>(&'a self, costs: Costs<'a>) -> Request<'a> {
        Request { inline: &self.inline, keyed: &self.keyed, costs, ..request(&self.labels, 1) }
    }
}

impl Client {
    pub(super) async fn start() -> Self {
        let world = World::start().await;
        let background = (
            ChargeTask::start(world.router.charges()),
            ReleaseTask::start(world.router.refunds()),
            world.router.start_prefetching(),
        );
        Self { world, buckets: BTreeMap::new(), reservation: None, background: Some(background) }
    }

    pub(super) async fn call(&mut self, command: &str, arguments: &Arguments) -> String {
        let (router, cost) = (&self.world.router, arguments.number("cost").unwrap_or(1));
        let bucket = || Matched { cost, ..self.buckets[&arguments.words[0]].1.clone() };
        let others: Vec<UnitCost<'_>> =
            arguments.number("tokens").map(|cost| ("tokens".into(), cost)).into_iter().collect();
        let (costs, reservation) =
            (Costs::new(Some(cost), &others), || self.reservation.as_ref().expect("a reservation"));
        match command {
            "acquire" => self.acquire(arguments, costs).await,
            "settle" => match router.settle(reservation(), &reservation().spent(costs), None).await {
                Ok(units) => units
                    .iter()
                    .map(|of| format!("{}: {} refunded, {} charged\n", of.unit, of.returned, of.charged))
                    .collect(),
                Err(error) => error.to_string(),
            },
            "settle_own" => match router.settle_own(reservation(), costs).await {
                Ok(parts) => format!(
                    "unrefunded: {:?}",
                    parts.iter().map(|part| if part.is_expired { "expired" } else { "void" }).collect::<Vec<_>>()
                ),
                Err(error) => error.to_string(),
            },
            "renew" => format!("{:?}", router.renew(reservation()).await),
            "peek" => format!(
                "{:?}",
                router.peek(Matched { cost: 0, ..bucket() }).await.map(|status| Some(status?.remaining))
            ),
            "charge" => format!("{:?}", router.charge(bucket(), cost).await),
            "charge_up_to" => format!("{:?}", router.charge_up_to(bucket(), cost).await),
            "credit" => format!("{:?}", router.credit(&bucket()).await.map(|credited| credited.status.remaining)),
            "count" => {
                let operation = if arguments.has("read") { Operation::get(0) } else { Operation::increment(0, 1) };
                let keys = vec![StepKey { key: bucket().bucket.key, distant_window: None }];
                let step = CounterStep {
                    keys,
                    tenant: None,
                    database: Default::default(),
                    calls: vec![Call::Command(operation)],
                };
                format!("{:?}", router.count(step, (Instant::now() + router.max_count_wait()).into()).await)
            }
            "reset" => format!("{:?}", router.reset(&bucket()).await),
            "leader" => {
                let (key, region) = (bucket().bucket.key, router.region().map(Region::name));
                format!(
                    "{:?}, distant from {region:?}: {}",
                    router.leader_of(key),
                    router.is_distant(key.shard(SHARDS))
                )
            }
            "debts" => {
                let (shards, charges) = (self.world.census.owed_shards(), router.charges());
                let (any, waits) = (charges.is_any_owed(), charges.barrier.is_waiting());
                format!(
                    "owes {shards:?}, any owed: {any}, awaits peers: {waits}, unsaved: {}",
                    charges.degraded.local.has_changes()
                )
            }
            _ => {
                match command {
                    "limit" => self.define(arguments),
                    "pass" => sleep(Duration::from_millis(arguments.words[0].parse().expect("a number"))).await,
                    "stop_background" => drop(self.background.take()),
                    _ => self.world.change(command, arguments),
                }
                String::new()
            }
        }
    }

    /// Defines a limit, and finds a bucket of it in the requested shard.
    fn define(&mut self, arguments: &Arguments) {
        let (name, limit, mut limits) =
            (&arguments.words[0], arguments.limit(), Limits::clone(&self.world.limits.load()));
        let inline: &InlineLimit = Box::leak(Box::new(InlineLimit::from(limit.clone())));
        if !arguments.has("inline") && !arguments.has("keyed") {
            limits.put(limit);
        }

        let candidates = (1..1_000_u128).map(|number| {
            let keyed = KeyedBucket::new(inline, number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835), 1);
            let selection = Selection {
                labels: vec![(name.clone().into(), format!("key{number}").into())],
                inline: arguments.has("inline").then(|| inline.clone()).into_iter().collect(),
                keyed: arguments.has("keyed").then_some(keyed).into_iter().collect(),
            };
            let matched = selection.request(Costs::new(Some(1), &[("tokens".into(), 1)])).matching(&limits).remove(0);
            (selection, matched)
        });
        let (shard, names) = (arguments.number("shard").unwrap_or(2) as u32, &mut self.world.leaders.lock().names);
        let mut unused = candidates.filter(|(_, matched)| !names.contains_key(&matched.bucket));
        let found = unused
            .find(|(_, matched)| matched.bucket.key == Key::UNPLACED || matched.bucket.key.shard(SHARDS) == shard)
            .expect("keys are spread");
        names.insert(found.1.bucket, name.clone());
        self.buckets.insert(name.clone(), found);
        self.world.limits.store(Arc::new(limits));
    }

    fn select(&self, names: &str) -> Selection {
        let mut all = Selection::default();
        for (one, _) in names.split('.').filter(|name| *name != "nothing").map(|name| &self.buckets[name]) {
            all.labels.extend_from_slice(&one.labels);
            all.inline.extend_from_slice(&one.inline);
            all.keyed.extend_from_slice(&one.keyed);
        }
        all
    }

    async fn acquire(&mut self, arguments: &Arguments, costs: Costs<'_>) -> String {
        let selections: Vec<_> = arguments.words.iter().map(|names| self.select(names)).collect();
        let usable = arguments.duration("usable").unwrap_or_default();
        let requests = selections.iter().map(|selection| Request {
            tenant: arguments.text("tenant").map(TenantId::of),
            max_wait: arguments.duration("wait").unwrap_or_default(),
            reserve: arguments.duration("reserve").map(|ttl| ReserveOptions { ttl: Some(ttl), usable, only: None }),
            ..selection.request(costs)
        });
        let region =
            arguments.text("region").and_then(|name| Region::new(name, &[if name == "east" { 0 } else { 3 }], SHARDS));
        let results = match requests.collect::<Vec<_>>().as_slice() {
            [only] => vec![self.world.router.acquire_in(region.as_ref(), only).await],
            requests => self.world.router.acquire_many(requests).await,
        };
        if let Some(verdict) = results.iter().flatten().find(|verdict| !verdict.parts.is_empty()) {
            self.reservation = Some(verdict.reservation(1, costs));
        }
        results.iter().map(|result| text::verdict(result) + "\n").collect()
    }
}
