//! A request queue that is fair between users. A request's priority rises as it waits.
//!
//! Each priority uses self-clocked fair queueing (S. J. Golestani, "A self-clocked fair queueing scheme for broadband
//! applications", INFOCOM 1994).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Virtual time that one unit costs at weight 1.
const UNIT: u64 = 1_000_000;

/// Wait that raises a request by one priority level, which prevents starvation.
const AGEING: Duration = Duration::from_secs(10);

/// The priority that is served first.
pub const HIGHEST_PRIORITY: u8 = 1;
/// The priority that is served last.
pub const LOWEST_PRIORITY: u8 = 5;
/// The priority of a request that does not specify one.
pub const DEFAULT_PRIORITY: u8 = 3;

/// A queued request.
#[derive(Clone, Debug, PartialEq)]
pub struct Waiting<T> {
    /// Identifies the request in the queue.
    pub ticket: u64,
    /// [`HIGHEST_PRIORITY`] to [`LOWEST_PRIORITY`].
    pub priority: u8,
    /// Units requested.
    pub cost: u64,
    /// The user's weight. Weight 2 receives twice as many units as weight 1.
    pub weight: u64,
    /// When the request started waiting.
    pub since: Duration,
    /// When the request expires.
    pub until: Duration,
    /// The caller's handle for the request.
    pub waiter: T,
}

/// The requests of one user.
#[derive(Debug)]
struct UserQueue<T> {
    waiting: VecDeque<Waiting<T>>,
    /// Virtual time up to which the user has been served.
    served_until: u64,
    /// End of the backoff after the user's last denial.
    blocked_until: Duration,
    /// Sequence number of the user's last turn or arrival, used to break ties.
    turn: u64,
}

/// The turn in progress.
#[derive(Debug)]
struct Turn {
    user: String,
    cost: u64,
    weight: u64,
    /// Virtual start time.
    since: u64,
}

/// A bounded queue that serves users in turns, one request at a time.
///
/// A request holds its slot until its turn ends, because it may be denied and requeued. Only granted units count toward
/// a user's share.
#[derive(Debug)]
pub struct FairQueue<T> {
    users: BTreeMap<String, UserQueue<T>>,
    /// The user whose turn it is.
    served: Option<Turn>,
    /// Current virtual time, which advances as units are granted.
    now: u64,
    waiting: usize,
    places: usize,
    turns: u64,
}

impl<T> FairQueue<T> {
    /// Creates a queue that holds up to `places` requests.
    pub fn new(places: usize) -> Self {
        Self { users: BTreeMap::new(), served: None, now: 0, waiting: 0, places, turns: 0 }
    }

    /// Returns the number of requests, including the one being served.
    pub fn len(&self) -> usize {
        self.waiting + usize::from(self.served.is_some())
    }

    /// Returns whether no request is queued or being served.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether a request of this user is queued or being served.
    pub fn has(&self, user: &str) -> bool {
        self.users.contains_key(user) || self.is_served(user)
    }

    fn is_served(&self, user: &str) -> bool {
        self.served.as_ref().is_some_and(|turn| turn.user == user)
    }

    /// Appends a request to the user's queue. With `denied_until`, puts it first and blocks the user until then.
    ///
    /// # Errors
    /// Returns the request if the queue is full.
    pub fn push(&mut self, user: &str, request: Waiting<T>, denied_until: Option<Duration>) -> Result<(), Waiting<T>> {
        if self.len() >= self.places {
            return Err(request);
        }
        self.add(user, request, denied_until);
        Ok(())
    }

    /// Starts the next user's turn and dequeues their first request. Returns `None` during another turn, or if no user
    /// is ready.
    pub fn next(&mut self, now: Duration) -> Option<(String, Waiting<T>)> {
        // Concurrent turns would race for the same units.
        if self.served.is_some() {
            return None;
        }
        let ready = || self.users.iter().filter(|(_, queue)| queue.blocked_until <= now);
        let first = ready().map(|(_, queue)| queue.priority(now)).min()?;

        // Pick the earliest virtual finish time. Break ties by the longest wait for a turn.
        let of_first = ready().filter(|(_, queue)| queue.priority(now) == first);
        let (user, since) = of_first
            .map(|(user, queue)| (user, queue.begins_at(self.now)))
            .min_by_key(|(user, since)| (since.saturating_add(self.users[*user].length()), self.users[*user].turn))?;
        let user = user.clone();

        self.turns += 1;
        let queue = self.users.get_mut(&user)?;
        queue.turn = self.turns;
        let request = queue.waiting.pop_front()?;
        self.waiting -= 1;
        self.served = Some(Turn { user: user.clone(), cost: request.cost, weight: request.weight.max(1), since });
        self.forget_idle(&user);
        Some((user, request))
    }

    /// Ends a user's turn and frees the request's slot.
    pub fn end_turn(&mut self, user: &str) {
        self.finish_turn(user, 0);
        self.assert_consistent();
    }

    /// Ends a user's turn after a denial. Requeues the request at the front, and blocks the user until `denied_until`.
    pub fn put_back(&mut self, user: &str, request: Waiting<T>, denied_until: Duration) {
        self.finish_turn(user, request.cost);
        self.add(user, request, Some(denied_until));
    }

    /// Ends a user's turn. The `denied` units do not count toward the user's share.
    fn finish_turn(&mut self, user: &str, denied: u64) {
        let Some(Turn { cost, weight, since, .. }) = self.served.take_if(|turn| turn.user == user) else { return };
        let served_until = since.saturating_add(cost.saturating_sub(denied).saturating_mul(UNIT) / weight);
        if cost > denied {
            self.now = self.now.max(served_until);
        }
        if let Some(queue) = self.users.get_mut(user) {
            queue.served_until = served_until;
        }
    }

    /// Removes a request whose client has disconnected.
    pub fn remove(&mut self, ticket: u64) -> Option<Waiting<T>> {
        let found = self.users.iter().find_map(|(user, queue)| {
            let place = queue.waiting.iter().position(|request| request.ticket == ticket)?;
            Some((user.clone(), place))
        });
        let (user, place) = found?;
        let request = self.users.get_mut(&user)?.waiting.remove(place);
        self.waiting -= 1;
        self.forget_idle(&user);
        request
    }

    /// Removes and returns the expired requests.
    pub fn expired(&mut self, now: Duration) -> Vec<Waiting<T>> {
        let mut expired = Vec::new();
        for queue in self.users.values_mut() {
            let (over, waiting): (VecDeque<_>, _) =
                std::mem::take(&mut queue.waiting).into_iter().partition(|one| one.until <= now);
            queue.waiting = waiting;
            expired.extend(over);
        }
        self.users.retain(|_, queue| !queue.waiting.is_empty());
        self.waiting -= expired.len();
        self.assert_consistent();
        expired
    }

    /// Returns the next time at which a user becomes ready or a request expires.
    pub fn wakes_at(&self) -> Option<Duration> {
        let ends = self.users.values().flat_map(|queue| &queue.waiting).map(|request| request.until);
        ends.chain(self.users.values().map(|queue| queue.blocked_until)).min()
    }

    fn add(&mut self, user: &str, request: Waiting<T>, denied_until: Option<Duration>) {
        self.turns += 1;
        let turn = self.turns;
        let served_until = self.now;
        let new = || UserQueue { waiting: VecDeque::new(), served_until, blocked_until: Duration::ZERO, turn };
        let queue = self.users.entry(user.to_owned()).or_insert_with(new);
        match denied_until {
            Some(denied_until) => {
                queue.blocked_until = denied_until;
                queue.waiting.push_front(request);
            }
            None => queue.waiting.push_back(request),
        }
        self.waiting += 1;
        self.assert_consistent();
    }

    /// Drops a user without requests: idle time earns no turns.
    fn forget_idle(&mut self, user: &str) {
        if self.users.get(user).is_some_and(|queue| queue.waiting.is_empty()) {
            self.users.remove(user);
        }
        self.assert_consistent();
    }

    fn assert_consistent(&self) {
        debug_assert!(self.len() <= self.places, "{} of {} slots are in use", self.len(), self.places);
        debug_assert_eq!(self.waiting, self.users.values().map(|queue| queue.waiting.len()).sum::<usize>());
        debug_assert!(self.users.values().all(|queue| !queue.waiting.is_empty()), "a user's queue is empty");
    }
}

impl<T> UserQueue<T> {
    /// Returns the first request's priority after aging.
    fn priority(&self, now: Duration) -> u8 {
        let Some(first) = self.waiting.front() else { return LOWEST_PRIORITY };
        let raised = now.saturating_sub(first.since).as_secs() / AGEING.as_secs();
        first.priority.saturating_sub(u8::try_from(raised).unwrap_or(u8::MAX)).max(HIGHEST_PRIORITY)
    }

    /// Virtual time that the first request takes.
    fn length(&self) -> u64 {
        self.waiting.front().map_or(0, |first| first.cost.saturating_mul(UNIT) / first.weight.max(1))
    }

    /// Virtual start time of the first request. A user who was blocked for long catches up by at most that request.
    fn begins_at(&self, now: u64) -> u64 {
        let most = self.waiting.front().map_or(0, |first| first.cost.saturating_mul(UNIT));
        self.served_until.max(now.saturating_sub(most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn request(ticket: u64, priority: u8, cost: u64) -> Waiting<()> {
        Waiting { ticket, priority, cost, weight: 1, since: at(0), until: at(1_000), waiter: () }
    }

    /// Requests by their users, priorities and costs; their tickets count from 0.
    fn queue(requests: &[(&str, u8, u64)]) -> FairQueue<()> {
        let mut queue = FairQueue::new(100);
        for (ticket, (user, priority, cost)) in requests.iter().enumerate() {
            queue.push(user, request(ticket as u64, *priority, *cost), None).expect("there is room");
        }
        queue
    }

    /// Tickets in the order in which they are served, each turn over before the next.
    fn served(queue: &mut FairQueue<()>, now: Duration) -> Vec<u64> {
        let serve = || {
            let (user, request) = queue.next(now)?;
            queue.end_turn(&user);
            Some(request.ticket)
        };
        std::iter::from_fn(serve).collect()
    }

    #[test]
    fn users_take_turns_by_what_they_ask_for() {
        for (claim, requests, expected) in [
            ("one user's in their order", &[("a", 3, 1), ("a", 3, 1), ("a", 3, 1)][..], &[0, 1, 2][..]),
            ("who asks often waits for who asks once", &[("a", 3, 1), ("a", 3, 1), ("b", 3, 1)], &[0, 2, 1]),
            (
                "who asks for much waits for who asks for little",
                &[("a", 3, 10), ("a", 3, 10), ("b", 3, 5), ("b", 3, 5), ("b", 3, 5)],
                &[2, 0, 3, 4, 1],
            ),
            ("the higher priority is first", &[("a", 5, 1), ("b", 1, 1), ("c", 3, 1)], &[1, 2, 0]),
        ] {
            assert_eq!(served(&mut queue(requests), at(0)), expected, "{claim}");
        }
    }

    #[test]
    fn a_user_of_twice_the_weight_is_served_twice_as_much() {
        let mut queue = FairQueue::new(100);
        for ticket in 0..12 {
            let (user, weight) = if ticket < 6 { ("a", 1) } else { ("b", 2) };
            queue.push(user, Waiting { weight, ..request(ticket, 3, 10) }, None).expect("there is room");
        }
        let first: Vec<u64> = served(&mut queue, at(0)).into_iter().take(9).collect();
        assert_eq!(first.iter().filter(|ticket| **ticket >= 6).count(), 6, "{first:?}");
    }

    #[test]
    fn waiting_raises_the_priority() {
        let mut queue = queue(&[("a", 5, 1)]);
        let late = Waiting { since: at(35), ..request(1, 3, 1) };
        queue.push("b", late, None).expect("there is room");
        assert_eq!(served(&mut queue, at(40)), [0, 1]);
    }

    #[test]
    fn who_was_denied_does_not_hold_up_others() {
        let mut queue = queue(&[("a", 3, 1), ("a", 3, 1), ("b", 3, 1)]);
        let (user, denied) = queue.next(at(0)).expect("somebody waits");
        queue.put_back(&user, denied, at(60));
        assert_eq!(served(&mut queue, at(1)), [2]);
        assert_eq!((queue.len(), queue.wakes_at()), (2, Some(at(60))));
        assert_eq!(served(&mut queue, at(60)), [0, 1]);
    }

    /// Users who ask again and again, and a unit every 100 ms that they all wait for.
    #[test]
    fn users_share_the_units_of_one_limit_by_their_weights() {
        for (weights, expected) in [([1, 1, 1], [40, 40, 40]), ([3, 1, 2], [60, 20, 40])] {
            let (mut queue, mut served) = (FairQueue::new(100), [0; 3]);
            let users = ["a", "b", "c"];
            for ticket in 0..6 {
                let weight = weights[ticket as usize % 3];
                queue
                    .push(users[ticket as usize % 3], Waiting { weight, ..request(ticket, 3, 1) }, None)
                    .expect("room");
            }
            let at = |tick: u32| Duration::from_millis(100) * tick;
            for tick in 0..120 {
                let mut units = 1;
                while let Some((user, asked)) = queue.next(at(tick)) {
                    if units == 0 {
                        queue.put_back(&user, asked, at(tick + 1));
                        continue;
                    }
                    units = 0;
                    served[users.iter().position(|known| *known == user).expect("it is one of them")] += 1;
                    queue.end_turn(&user);
                    queue.push(&user, Waiting { since: at(tick), ..asked }, None).expect("there is room");
                }
            }
            let is_near = |(served, expected): (i32, i32)| (served - expected).abs() <= 2;
            assert!(served.into_iter().zip(expected).all(is_near), "{served:?} by weights {weights:?}");
        }
    }

    #[test]
    fn a_request_keeps_its_place_while_it_is_served() {
        let mut queue = queue(&[("a", 3, 1), ("a", 3, 1)]);
        queue.places = 2;
        let (user, denied) = queue.next(at(0)).expect("somebody waits");
        assert!(queue.next(at(0)).is_none(), "one of a user after the other");
        assert!(queue.push("b", request(2, 3, 1), None).is_err(), "there is no place");
        queue.put_back(&user, denied, at(5));
        assert_eq!((queue.len(), served(&mut queue, at(5))), (2, vec![0, 1]));
        assert!(queue.is_empty());
    }

    #[test]
    fn who_leaves_or_waits_too_long_is_taken_out_and_a_full_queue_takes_nobody() {
        let mut queue = FairQueue::new(2);
        for ticket in 0..2 {
            queue.push("a", Waiting { until: at(ticket + 1), ..request(ticket, 3, 1) }, None).expect("there is room");
        }
        assert_eq!(queue.push("b", request(2, 1, 1), None), Err(request(2, 1, 1)));
        assert_eq!(queue.expired(at(1)).len(), 1);
        assert!(queue.remove(1).is_some() && queue.remove(1).is_none());
        assert!(queue.is_empty() && !queue.has("a"));
    }
}
