//! Golden tests that script a shard's inputs and record its effects over a whole leadership.
//!
//! Each file in `tests/scripts` tests one behavior. After a change, regenerate them with `UPDATE_GOLDENFILES=1 cargo
//! test -p tollgate-shard` and review the diff.

mod bounds;
mod counting;
mod inspection;
mod standalone;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command as Line, Context as LineContext, Runner};
use parking_lot::Mutex;
use tollgate_limiter::{
    AcquireOrigin, Algorithm, ArrivalWitness, BucketId, BucketStatus, Budget, Calendar, CalendarUnit, ClockReading,
    Command, Consistency, Credit, Expiry, Key, LeaderOptions, Limit, LimitId, LimitName, Limits, OnUnavailable, Pace,
    Quota, Receipt, Settled, Settlement, SettlementId, ShardTime, State, TenantId,
};

use super::*;

type Output = Result<String, Box<dyn Error>>;

const SECOND_NS: i64 = 1_000_000_000;

/// Unix time at which every script begins, in nanoseconds.
const START_NS: i64 = 1_700_000_000 * SECOND_NS;

/// Deadline of a request that waits for a commit.
const DEADLINE_NS: i64 = SECOND_NS / 10;

/// A client in a script, by name.
#[derive(Clone, Debug)]
struct Client {
    name: String,
    is_remote: bool,
    /// The names of the clients that have disconnected.
    gone: Arc<Mutex<BTreeSet<String>>>,
}

impl Waiter for Client {
    fn requester(&self) -> Requester {
        let number = self.name.bytes().fold(0, |number, byte| number << 8 | u64::from(byte));
        if self.is_remote { Requester::Remote { incarnation: 1, number } } else { Requester::Local }
    }

    fn is_gone(&self) -> bool {
        !self.is_remote && self.gone.lock().contains(&self.name)
    }
}

/// A shard, its state, and the clients of a script.
struct Script {
    limits: Limits,
    state: State,
    shard: Option<Shard<Client>>,
    in_flight: Option<Command>,
    clocks: ClockReading,
    has_lease: bool,
    wall_lead_ns: Option<i64>,
    wake_ns: Option<i64>,
    beat_ns: Option<i64>,
    receipts: BTreeMap<String, Receipt>,
    /// Each client's last response.
    results: BTreeMap<String, BucketResult>,
    budget: Budget,
    /// Whether requests take the direct path instead of `step`.
    is_direct: bool,
    gone: Arc<Mutex<BTreeSet<String>>>,
}

impl Script {
    fn new() -> Self {
        Self {
            limits: Limits::default(),
            state: State::default(),
            shard: None,
            in_flight: None,
            clocks: ClockReading { mono_ns: 0, wall_ns: START_NS, boot: 1 },
            has_lease: true,
            wall_lead_ns: None,
            wake_ns: None,
            beat_ns: None,
            receipts: BTreeMap::new(),
            results: BTreeMap::new(),
            budget: Budget::new(0),
            is_direct: false,
            gone: Arc::default(),
        }
    }

    fn client(&self, name: &str, is_remote: bool) -> Client {
        Client { name: name.to_owned(), is_remote, gone: Arc::clone(&self.gone) }
    }

    /// Passes an input to the shard, and returns its effects as text.
    fn step(&mut self, input: Input<Client>) -> Output {
        let shard = self.shard.as_mut().ok_or("no leader")?;
        let context = Context {
            state: &self.state,
            clocks: self.clocks,
            limits: &self.limits,
            has_lease: self.has_lease,
            wall_lead_ns: self.wall_lead_ns,
        };
        let effects = shard.step(&context, input);
        self.execute(effects)
    }

    fn execute(&mut self, effects: Vec<Effect<Client>>) -> Output {
        let mut output = String::new();
        for effect in effects {
            match effect {
                Effect::Reply(client, response) => {
                    if let ShardResponse::Acquired(result) = response {
                        self.receipts.extend(result.receipt().map(|receipt| (client.name.clone(), receipt)));
                        self.results.insert(client.name.clone(), result);
                    }
                    writeln!(output, "{}: {}", client.name, response_text(&response))?;
                }
                Effect::Propose(command) => {
                    writeln!(output, "propose {command}")?;
                    self.in_flight = Some(command);
                }
                Effect::QueryReplicas { is_witnessed, .. } => {
                    writeln!(output, "ask the replicas{}", if is_witnessed { " once" } else { "" })?;
                }
                Effect::WakeAfter(span_ns) => {
                    self.wake_ns = Some(self.clocks.mono_ns + span_ns);
                    writeln!(output, "wake after {}", span(span_ns))?;
                }
                Effect::AwaitBeat => {
                    self.beat_ns = Some(self.clocks.mono_ns + SECOND_NS / 20);
                    writeln!(output, "await the beat")?;
                }
                Effect::InvalidateDenials(_) => writeln!(output, "invalidate cached denials")?,
                Effect::Report(milestone) => writeln!(output, "report {milestone:?}")?,
                Effect::HandedOver => writeln!(output, "handed over")?,
                Effect::Stop(reason) => writeln!(output, "stop: {reason}")?,
            }
        }
        Ok(output)
    }

    fn bucket(&self, arguments: &mut ArgumentConsumer<'_>) -> Result<BucketId, Box<dyn Error>> {
        let limit = arguments.take_key("limit").unwrap_or("limit");
        let (id, _) = self.limits.get(limit).ok_or("there is no such limit")?;
        let key = arguments.take_key("bucket").unwrap_or("1").parse()?;
        Ok(BucketId::new(id, Key::from_bits(key)))
    }

    fn send(&mut self, request: ShardRequest, client: Option<Client>) -> Output {
        if self.is_direct {
            return self.send_directly(&request, client);
        }
        self.step(Input::Requests(vec![ShardCall { request, waiter: client }]))
    }

    fn acquire(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let flags: Vec<&str> = std::iter::from_fn(|| arguments.next_pos()).collect();
        let (name, flags) = flags.split_first().ok_or("missing client")?;
        let bucket = self.bucket(&mut arguments)?;
        let inline = inline_limit(&mut arguments)?;
        let bucket = BucketId::new(inline.as_ref().map_or(bucket.limit, LimitId::inline), bucket.key);
        let hold = arguments.take_key("hold").map(str::parse).transpose()?;
        let acquire = Acquire {
            bucket,
            cost: arguments.take_key("cost").unwrap_or("1").parse()?,
            consistency: Consistency::Exact,
            max_wait_ns: nanos(arguments.take_key("patience"))?,
            version: self.limits.version() + u64::from(flags.contains(&"newer")) - u64::from(flags.contains(&"older")),
            is_part: hold.is_some(),
            hold: hold.map(|number| HoldId { incarnation: 1, number }),
            hold_wait_ns: nanos(arguments.take_key("hold_wait"))?,
            ttl_ns: None,
            claim: arguments.take_key("claim").unwrap_or("0").parse()?,
            inline,
            usable_ns: 0,
        };
        let origin =
            AcquireOrigin { tenant: arguments.take_key("tenant").map(TenantId::of), ..AcquireOrigin::default() };
        let also =
            arguments.take_key("also").map(|name| self.limits.get(name).map(|(id, _)| id).ok_or("no such limit"));
        let also = also.transpose()?;
        let seniority = arguments.take_key("waited").map(|waited| nanos(Some(waited))).transpose()?;
        let times = arguments.take_key("times").unwrap_or("1").parse()?;
        arguments.reject_next()?;

        // Of repeated requests, only the last one shows its effects.
        let mut output = String::new();
        for number in 0..times {
            let key = if flags.contains(&"spread") { spread(bucket.key.bits() + number) } else { bucket.key };
            let acquire = Acquire { bucket: BucketId::new(bucket.limit, key), ..acquire };
            let part = |limit| {
                let acquire = Acquire { bucket: BucketId::new(limit, key), ..acquire };
                RequestPart { acquire, origin, is_shadow: flags.contains(&"shadow") && Some(limit) == also }
            };
            let request = match also {
                Some(second) => ShardRequest::AcquireAll(vec![part(bucket.limit), part(second)]),
                None if let Some(waited_ns) = seniority => {
                    // Each client has its own router.
                    let ticket = Ticket { incarnation: name.bytes().map(u64::from).sum(), number: 0 };
                    ShardRequest::Acquire(acquire, origin, Some(Seniority { ticket, waited_ns }))
                }
                None if flags.contains(&"check") => ShardRequest::Check(acquire, origin),
                None => ShardRequest::Acquire(acquire, origin, None),
            };
            output = self.send(request, Some(self.client(name, flags.contains(&"remote"))))?;
        }
        Ok(output)
    }

    fn credit(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let credit = Credit {
            key: self.bucket(&mut arguments)?.key,
            algorithm: inline_limit(&mut arguments)?.ok_or("missing inline limit")?,
            units: arguments.take_key("units").ok_or("missing units")?.parse()?,
        };
        let client = self.client("router", true);
        self.send(ShardRequest::Credit(credit), Some(client))
    }

    fn receipt(&self, name: &str) -> Result<Receipt, Box<dyn Error>> {
        self.receipts.get(name).copied().ok_or_else(|| format!("{name} has no receipt").into())
    }

    fn settle(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let name = arguments.next_pos().ok_or("missing client")?;
        let receipt = self.receipt(name)?;
        let request = arguments.take_key("request").unwrap_or("1").parse()?;
        let settlement = Settlement {
            id: SettlementId::new(arguments.take_key("id").unwrap_or("101").parse()?, receipt.bucket.key),
            receipt,
            actual: arguments.take_key("actual").ok_or("how much?")?.parse()?,
            expires: None,
            request,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        let client = self.client(name, false);
        self.send(ShardRequest::Settle(settlement), Some(client))
    }

    /// A node begins to lead.
    fn lead(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let leader = LeaderOptions {
            horizon_lead_ns: 2 * SECOND_NS,
            commit_ns: 1_000_000,
            budget: Budget::new(arguments.take_key("max_buckets").unwrap_or("1000").parse()?),
        };
        let node = arguments.take_key("node").unwrap_or("1").parse()?;
        let age_ns = arguments.take_key("witnessed").map(|age| nanos(Some(age))).transpose()?;
        let arrival = age_ns.map(|age_ns| ClockReading { mono_ns: self.clocks.mono_ns - age_ns, ..self.clocks });
        arguments.reject_next()?;
        self.budget = leader.budget.clone();
        let options = ShardOptions { node, leader, deadline_ns: DEADLINE_NS };
        self.shard = Some(Shard::new(options, &self.state, self.clocks));
        (self.in_flight, self.wake_ns, self.beat_ns) = (None, None, None);
        self.step(Input::CaughtUp(arrival.map(|at| ArrivalWitness { at, was_there: true, since: at })))
    }

    fn commit(&mut self) -> Output {
        let Some(command) = self.in_flight.take() else { return Ok("nothing is in flight\n".to_owned()) };
        let applied = self.state.apply(&command);
        self.step(Input::Committed(applied))
    }

    /// Advances the time, and fires the shard's timer and the beat on the way.
    fn pass(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let until_ns = self.clocks.mono_ns + nanos(arguments.next_pos())?;
        let mut output = String::new();
        while let Some(next_ns) = self.wake_ns.into_iter().chain(self.beat_ns).min().filter(|ns| *ns <= until_ns) {
            self.set_clocks(next_ns);
            let wake = self.wake_ns.take_if(|wake_ns| *wake_ns == next_ns);
            let input = if wake.is_some() { Input::Wake } else { Input::Beat };
            self.beat_ns = self.beat_ns.filter(|_| wake.is_some());
            output += &self.step(input)?;
        }
        self.set_clocks(until_ns);
        Ok(output)
    }

    fn set_clocks(&mut self, mono_ns: i64) {
        self.clocks.wall_ns += mono_ns - self.clocks.mono_ns;
        self.clocks.mono_ns = mono_ns;
    }

    fn limit(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let name = arguments.take_key("name").unwrap_or("limit");
        let kind = arguments.next_pos().ok_or("which algorithm?")?;
        let rate = arguments.take_key("rate").unwrap_or("1").parse()?;
        let per_ns = arguments.take_key("per").map_or(Ok(SECOND_NS), |per| nanos(Some(per)))?;
        let burst = arguments.take_key("burst").unwrap_or("10").parse()?;
        let algorithm = match kind {
            "token_bucket" => Algorithm::TokenBucket(Pace::new(rate, per_ns, burst)?),
            "leaky_bucket" => Algorithm::LeakyBucket(Pace::new(rate, per_ns, burst)?),
            "sliding_window" => Algorithm::SlidingWindow(Quota::new(rate, per_ns)?),
            "fixed_window" => Algorithm::FixedWindow(Quota::new(rate, per_ns)?, None),
            "day" => {
                Algorithm::FixedWindow(Quota::new(rate, 86_400 * SECOND_NS)?, Some(Calendar::utc(CalendarUnit::Day)))
            }
            "concurrency" => Algorithm::Concurrency { permits: burst, ttl_ns: per_ns },
            _ => return Err("an unknown algorithm".into()),
        };
        let permille = arguments.take_key("load").map(str::parse).transpose()?;
        arguments.reject_next()?;
        let limit = Limit {
            adaptive: permille.map(|_| algorithm.into()),
            on_unavailable: OnUnavailable::Deny,
            reservation_ttl_ns: SECOND_NS,
            ..Limit::new(LimitName::new(name)?, algorithm)
        };
        self.limits.put(limit.at_load(permille.unwrap_or(1_000)));
        if self.shard.is_some() { self.step(Input::LimitsChanged) } else { Ok(String::new()) }
    }

    fn recovered(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let time = match arguments.next_pos().ok_or("what did they see?")? {
            "nothing" => RecoveredTime::NoWitness,
            "unknown" => RecoveredTime::Unknown,
            since => {
                let stamp = self.state.stamp().ok_or("there is no stamp")?;
                RecoveredTime::Observed(stamp.at.plus(nanos(Some(since))?))
            }
        };
        self.step(Input::Recovered(time))
    }
}

impl Script {
    /// Requests other than those for units.
    fn run_request(&mut self, line: &Line) -> Output {
        let mut arguments = line.consume_args();
        match line.name.as_str() {
            // Units that a node has admitted without a quorum.
            "charge" => {
                let client = self.client(arguments.next_pos().ok_or("which node?")?, true);
                let bucket = self.bucket(&mut arguments)?;
                let mut receipt = Receipt::of_nothing(bucket.key);
                receipt.bucket = bucket;
                let actual = arguments.take_key("units").ok_or("how many units?")?.parse()?;
                let (id, max_debt) = (SettlementId::new(102, bucket.key), u64::MAX);
                let charge = Settlement {
                    id,
                    receipt,
                    actual,
                    expires: None,
                    request: 2,
                    follows: false,
                    max_debt,
                    inline: None,
                };
                self.send(ShardRequest::Settle(charge), Some(client))
            }
            "credit" => self.credit(arguments),
            "count" => self.count(arguments),
            "give_back" => {
                let receipt = self.receipt(arguments.next_pos().ok_or("missing client")?)?;
                self.send(ShardRequest::Refund(receipt), None)
            }
            "return" => {
                let name = arguments.next_pos().ok_or("missing client")?;
                let receipt = match arguments.take_key("claim") {
                    Some(claim) => Receipt::of_claim(self.bucket(&mut arguments)?, claim.parse()?),
                    None => self.receipt(name)?,
                };
                let client = self.client(name, false);
                self.send(ShardRequest::Return(receipt, None), Some(client))
            }
            "reset" => {
                let request = arguments.take_key("request").unwrap_or("1").parse()?;
                let (bucket, client) = (self.bucket(&mut arguments)?, self.client("operator", false));
                self.send(ShardRequest::Reset(bucket, request), Some(client))
            }
            "still_waits" => {
                let client = self.client(arguments.next_pos().ok_or("missing client")?, true);
                let bucket = self.bucket(&mut arguments)?;
                self.send(ShardRequest::StillWaits(bucket), Some(client))
            }

            // A local client disconnects, or another node says that one of its own did.
            "depart" => {
                let (name, is_remote) = (arguments.next_pos().ok_or("missing client")?, arguments.next_pos().is_some());
                self.gone.lock().insert(name.to_owned());
                let requester = self.client(name, is_remote).requester();
                let bucket = self.bucket(&mut arguments)?;
                self.send(ShardRequest::Departed(bucket, requester), None)
            }
            _ => self.run_inspection(line),
        }
    }
}

impl Runner for Script {
    type Command = Line;

    fn run(&mut self, line: &Line, context: &LineContext) -> Output {
        let mut arguments = line.consume_args();
        self.is_direct = context.prefix.as_deref() == Some("direct");
        match line.name.as_str() {
            "limit" => self.limit(arguments),
            "remove" => {
                let name = LimitName::new(arguments.next_pos().ok_or("which limit?")?)?;
                self.limits.remove(&name);
                self.step(Input::LimitsChanged)
            }
            "lead" => self.lead(arguments),
            "recovered" => self.recovered(arguments),
            "commit" => self.commit(),
            "pass" => self.pass(arguments),
            "tick" => self.step(Input::Tick),
            "sweep" => self.step(Input::Sweep),
            "hand_over" => self.step(Input::HandOver),
            "acquire" => self.acquire(arguments),
            "settle" => self.settle(arguments),
            "confirm" | "release" => {
                let number = arguments.next_pos().ok_or("which hold?")?.parse()?;
                let hold = HoldId { incarnation: 1, number };
                let client = self.client("router", true);
                match line.name.as_str() {
                    "confirm" => self.send(ShardRequest::Confirm(hold), Some(client)),
                    _ => self.send(ShardRequest::Release(hold), None),
                }
            }
            "idle_limits" => {
                for number in 0..arguments.next_pos().ok_or("how many?")?.parse::<u32>()? {
                    let algorithm = Algorithm::Concurrency { permits: 1, ttl_ns: SECOND_NS };
                    self.limits.put(Limit::new(LimitName::new(format!("idle{number}").as_str())?, algorithm));
                }
                Ok(String::new())
            }
            // The wall clocks of all nodes are ahead by this much.
            "agree" => {
                self.wall_lead_ns = Some(START_NS + nanos(arguments.next_pos())?);
                Ok(String::new())
            }
            "lose_node" => {
                self.wall_lead_ns = None;
                Ok(String::new())
            }
            "lose_lease" => {
                self.has_lease = false;
                Ok(String::new())
            }

            // A reboot invalidates earlier readings of the monotonic clock.
            "reboot" => {
                self.clocks = ClockReading { mono_ns: 0, boot: self.clocks.boot + 1, ..self.clocks };
                Ok(String::new())
            }

            // Another node leads, which this one does not know yet.
            "depose" => {
                let stamp = self.state.stamp().ok_or("no leader")?;
                self.state.apply(&Command::TakeOver { stamp, node: 2 });
                Ok(String::new())
            }
            "stop" => {
                let effects = self.shard.take().ok_or("no leader")?.fail_waiters(self.clocks);
                (self.in_flight, self.wake_ns, self.beat_ns) = (None, None, None);
                self.execute(effects)
            }
            _ => self.run_request(line),
        }
    }
}

/// Returns a key that is distributed like a hash.
fn spread(number: u128) -> Key {
    Key::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// `inline` is the burst of an [`hourly`] token bucket, `window` the bound of a minute of `INCREX`, and `daily` a quota.
fn inline_limit(arguments: &mut ArgumentConsumer<'_>) -> Result<Option<Algorithm>, Box<dyn Error>> {
    if let Some(bound) = arguments.take_key("window") {
        return Ok(Some(Algorithm::counter(Quota::new(bound.parse()?, 60 * SECOND_NS)?, Expiry::FromFirstHit)));
    }
    if let Some(rate) = arguments.take_key("daily") {
        return Ok(Some(Algorithm::SlidingWindow(Quota::new(rate.parse()?, 86_400 * SECOND_NS)?)));
    }
    arguments.take_key("inline").map(hourly).transpose()
}

/// A token bucket with this burst that refills one unit per hour.
fn hourly(burst: &str) -> Result<Algorithm, Box<dyn Error>> {
    Ok(Algorithm::TokenBucket(Pace::new(1, 3_600 * SECOND_NS, burst.parse()?)?))
}

/// A span such as `1s` or `100ms`, in nanoseconds; 0 for none.
fn nanos(text: Option<&str>) -> Result<i64, Box<dyn Error>> {
    let Some(text) = text else { return Ok(0) };
    let (number, unit_ns) = match text.strip_suffix("ms") {
        Some(number) => (number, 1_000_000),
        None => (text.strip_suffix('s').ok_or("a span such as 1s or 100ms is missing its unit")?, SECOND_NS),
    };
    Ok(number.parse::<i64>()? * unit_ns)
}

fn span(span_ns: i64) -> String {
    format!("{:?}", Duration::from_nanos(span_ns.max(0).unsigned_abs()))
}

fn response_text(response: &ShardResponse) -> String {
    match response {
        ShardResponse::AcquiredAll(results) => {
            format!("[{}]", results.iter().map(|result| outcome_text(&result.outcome)).collect::<Vec<_>>().join("; "))
        }
        ShardResponse::Acquired(result) => {
            let text = outcome_text(&result.outcome);
            result.held.map_or(text.clone(), |held| format!("{text}, held as {}", held.id.number))
        }
        ShardResponse::Credited { status, has_stale_denials } => {
            let stale = if *has_stale_denials { ", stale denials" } else { "" };
            format!("credited, {} of {} left{stale}", status.remaining, status.limit)
        }
        ShardResponse::Counted(Ok(replies)) => replies.iter().map(counting::reply_text).collect::<Vec<_>>().join(", "),
        ShardResponse::Counted(Err(failure)) => format!("{failure:?}").to_lowercase(),
        ShardResponse::Confirmed(true) => "confirmed".to_owned(),
        ShardResponse::Confirmed(false) => "not held any more".to_owned(),
        ShardResponse::Settled(Ok(Settled { returned, charged })) => {
            format!("settled, {returned} back, {charged} more")
        }
        ShardResponse::Settled(Err(error)) => format!("not settled: {error}"),
        ShardResponse::Done(Ok(())) => "done".to_owned(),
        ShardResponse::Done(Err(error)) => format!("not done: {error}"),
    }
}

fn outcome_text(outcome: &Outcome) -> String {
    let left = |status: &BucketStatus| format!("{} of {} left", status.remaining, status.limit);
    match outcome {
        Outcome::Admitted(status, _) => format!("admitted, {}", left(status)),
        Outcome::Denied(status) => {
            format!("denied, {}, retry after {}", left(status), span(status.retry_after_ns))
        }
        Outcome::Contended(status) => format!("contended, {}", left(status)),
        Outcome::Refused(refusal) => format!("refused: {refusal}"),
        Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
            format!("{outcome:?}").to_lowercase()
        }
    }
}

#[test]
fn a_shard_follows_its_golden_scripts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let scripts = std::fs::read_dir(folder).expect("the scripts are there");
    let mut paths: Vec<_> = scripts.map(|script| script.expect("a file").path()).collect();
    paths.sort();
    for path in paths {
        goldenscript::run(&mut Script::new(), &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
