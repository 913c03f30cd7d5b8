//! Acquires units for as many batch items as fit, with as few acquire requests as possible.

use std::collections::BTreeSet;
use std::time::Duration;

use tollgate_limiter::{BucketStatus, Costs, Region, UnitCost};
use tollgate_node::{AcquireError, InlineLimit, Label, Node, Request, Verdict};

use crate::request::{BatchRequest, Hold};

/// Maximum denials in one pass over the items. Each denial blocks a different key.
const MAX_DENIALS: usize = 1_000;

/// Retry delay for the remaining items when the breaker admitted only a probe.
const NEXT_PROBE: Duration = Duration::from_millis(100);

/// Receives each decision on a group of items: their combined request, its verdict, and their number.
pub type ItemObserver = Box<dyn Fn(&Request<'_>, &Verdict, u64) + Send + Sync>;

/// A request's granted and pending items.
pub(crate) struct Items<'a> {
    request: &'a BatchRequest,
    /// The region of the node that has forwarded the request.
    region: Option<&'a Region>,
    observer: Option<&'a ItemObserver>,
    /// Indexes of the pending items, in ascending order.
    waiting: Vec<usize>,
    pub(crate) granted: Vec<usize>,
    /// The permit reservations of the granted items.
    pub(crate) permits: Vec<String>,
    /// Whether any limit fell back to its `on_unavailable` policy.
    pub(crate) is_degraded: bool,
}

/// An upper bound on the remaining capacity.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Capacity {
    /// The remaining capacity in the `requests` unit.
    cost: u64,
    items: usize,
}

/// Result of one pass over the items.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Pass {
    /// Why items are still pending, or `None` if all were granted.
    pub(crate) hold: Option<Hold>,
    /// Time until the next item fits, or `None` if waiting does not help.
    pub(crate) retry_after: Option<Duration>,
}

impl<'a> Items<'a> {
    pub(crate) fn new(
        request: &'a BatchRequest,
        region: Option<&'a Region>,
        observer: Option<&'a ItemObserver>,
    ) -> Self {
        Self {
            request,
            region,
            observer,
            waiting: (0..request.costs.items()).collect(),
            granted: Vec::new(),
            permits: Vec::new(),
            is_degraded: false,
        }
    }

    /// Returns the number of pending items.
    pub(crate) fn left(&self) -> usize {
        self.waiting.len()
    }

    /// Acquires units for as many pending items as fit now, up to `most`.
    ///
    /// # Errors
    /// Fails if the limits could not be checked and no item has been granted.
    pub(crate) async fn take(&mut self, node: &Node, most: usize) -> Result<Pass, AcquireError> {
        let most = self.granted.len().saturating_add(most);
        let (labels, inline) = (self.request.plain_labels(), self.request.inline_limits());
        let (mut capacity, mut pass) = (Capacity::UNKNOWN, Pass::default());
        let (mut blocked, mut denials) = (BTreeSet::new(), 0);

        // The denial of a group that is too large would start a block, so read what fits first.
        let free = self.request.cost_of(&[]);
        let peek = self.request.to_decide(&labels, &inline, &free);
        if peek.matching(&node.limits()).iter().any(|matched| matched.limit.lockout.is_some()) {
            capacity = Capacity::of(&node.router().acquire_in(self.region, &peek).await?, self.request);
        }

        // A repeated denial means that other requests compete for units, so the next group is halved.
        let mut is_contended = false;
        while denials < MAX_DENIALS && self.granted.len() < most {
            let left = most - self.granted.len();
            let group = self.group(Capacity { items: capacity.items.min(left), ..capacity }, &blocked);
            let Some(first) = group.first().copied() else { break };
            let costs = self.request.cost_of(&group);
            let request = self.request.to_decide(&labels, &inline, &costs);
            let decided = node.router().acquire_in(self.region, &request).await;

            // The denial of several items is not final, because a smaller group follows.
            if let Ok(verdict) = &decided
                && (verdict.allowed || group.len() == 1)
            {
                verdict.view(|verdict| node.meter().count(&request, verdict));
                self.observer.into_iter().for_each(|observe| observe(&request, verdict, group.len() as u64));
            }
            self.is_degraded |= decided.as_ref().is_ok_and(|verdict| verdict.degraded);
            let (is_single, wait) = (group.len() == 1, decided.as_ref().ok().and_then(retry_after));
            let never_fits = matches!(decided, Err(AcquireError::NeverFits { .. }));
            match decided {
                Ok(verdict) if verdict.allowed => {
                    let permit = verdict.holds_permit().then(|| node.recorded_reservation(&verdict, &request));
                    self.permits.extend(permit);
                    self.grant(&group);
                    (capacity, is_contended) = (Capacity::of(&verdict, self.request), false);
                    continue;
                }
                Ok(verdict) if !is_single => {
                    let most = if is_contended { group.len() / 2 } else { group.len() - 1 };
                    capacity = Capacity::of(&verdict, self.request);
                    capacity.items = capacity.items.min(most);
                    is_contended = true;
                    continue;
                }
                Err(AcquireError::NeverFits { .. }) if !is_single => {
                    capacity = Capacity { cost: u64::MAX, items: group.len() / 2 };
                    continue;
                }
                Ok(_) | Err(AcquireError::NeverFits { .. }) => {}
                Err(error) if self.granted.is_empty() => return Err(error),
                Err(_) => break,
            }

            // An item that does not fit blocks later items with its key, or all later items if there are no keys.
            denials += 1;
            pass.hold = Some(if never_fits { Hold::NeverFits } else { Hold::Limited });
            pass.retry_after = [pass.retry_after, wait].into_iter().flatten().min();
            let Some(key) = self.request.keys.get(first) else { break };
            blocked.insert(key.as_str());
            capacity = Capacity::UNKNOWN;
        }

        if self.waiting.is_empty() {
            return Ok(Pass::default());
        }
        if self.granted.len() >= most {
            return Ok(Pass { hold: Some(Hold::BreakerOpen), retry_after: Some(NEXT_PROBE) });
        }
        pass.hold.get_or_insert(Hold::Limited);
        Ok(pass)
    }

    /// Selects the next items to acquire together. Includes at least one if any unblocked item is pending.
    fn group(&self, capacity: Capacity, blocked: &BTreeSet<&str>) -> Vec<usize> {
        let is_blocked = |place: usize| self.request.keys.get(place).is_some_and(|key| blocked.contains(key.as_str()));
        let mut cost: u64 = 0;
        let mut group = Vec::new();
        for place in self.waiting.iter().copied().filter(|place| !is_blocked(*place)) {
            cost = cost.saturating_add(self.request.costs.of(place));
            if !group.is_empty() && (cost > capacity.cost || group.len() >= capacity.items) {
                break;
            }
            group.push(place);
        }
        group
    }

    fn grant(&mut self, group: &[usize]) {
        // `group` and `waiting` are both in ascending order.
        let mut group = group.iter().copied().peekable();
        let granted = &mut self.granted;
        self.waiting.retain(|place| {
            let is_granted = group.next_if_eq(place).is_some();
            if is_granted {
                granted.push(*place);
            }
            !is_granted
        });
        debug_assert!(group.peek().is_none(), "granted an item that was not waiting");
    }
}

impl Capacity {
    const UNKNOWN: Self = Self { cost: u64::MAX, items: usize::MAX };

    /// Computes the remaining capacity from a verdict's limits.
    fn of(verdict: &Verdict, request: &BatchRequest) -> Self {
        let mut capacity = Self::UNKNOWN;
        for limit in verdict.limits.iter().filter(|limit| !limit.limit.shadow) {
            let left = limit.status.remaining;
            let unit_cost = request.unit_costs.iter().find(|(unit, _)| unit == limit.limit.unit.as_str());
            match unit_cost {
                Some((_, cost)) if *cost > 0 => {
                    capacity.items = capacity.items.min(usize::try_from(left / cost).unwrap_or(usize::MAX));
                }
                Some(_) => {}
                None => capacity.cost = capacity.cost.min(left),
            }
        }
        capacity
    }
}

impl BatchRequest {
    /// Returns whether a limit that the items match has lost its quorum.
    pub(crate) fn lacks_quorum(&self, node: &Node) -> bool {
        if !node.lacks_any_quorum() {
            return false;
        }
        let (labels, inline, costs) = (self.plain_labels(), self.inline_limits(), self.cost_of(&[0]));
        let matched = self.to_decide(&labels, &inline, &costs).matching(&node.limits());
        matched.iter().any(|matched| node.lacks_quorum_for(matched.bucket.key))
    }

    fn inline_limits(&self) -> Vec<InlineLimit> {
        self.inline.iter().cloned().map(InlineLimit::from).collect()
    }

    /// Builds the acquire request for a group of items with these costs.
    fn to_decide<'a>(
        &'a self,
        labels: &'a [Label<'_>],
        inline: &'a [InlineLimit],
        (cost, others): &'a (u64, Vec<UnitCost<'_>>),
    ) -> Request<'a> {
        Request {
            prefix: &self.lane.prefix,
            endpoint: &self.lane.endpoint,
            labels,
            costs: Costs::new(Some(*cost), others),
            inline,
            keyed: &[],
            alias: None,
            tenant: Some(self.owner()),
            max_wait: Duration::ZERO,
            reserve: None,
        }
    }

    /// Costs of these items, in requests and in other units.
    fn cost_of(&self, group: &[usize]) -> (u64, Vec<UnitCost<'_>>) {
        let cost = group.iter().fold(0_u64, |sum, place| sum.saturating_add(self.costs.of(*place)));
        let of_group = self
            .unit_costs
            .iter()
            .map(|(unit, cost)| -> UnitCost<'_> { (unit.as_str().into(), cost.saturating_mul(group.len() as u64)) });
        (cost, of_group.collect())
    }
}

/// Returns the retry delay of a denied request, or `None` if it is banned.
fn retry_after(verdict: &Verdict) -> Option<Duration> {
    let wait_ns = verdict.denying().map(|limit| limit.status.retry_after_ns).max()?;
    (wait_ns != BucketStatus::NEVER).then(|| Duration::from_nanos(wait_ns.unsigned_abs()))
}
