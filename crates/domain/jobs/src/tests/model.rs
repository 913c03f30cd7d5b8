//! Applies random changes, and checks the guarantees against an independent record of their effects.

use super::*;

/// The effects of a run's random changes.
#[derive(Default)]
struct Chance {
    batches: u64,
    /// Workers that were replaced.
    replaced: u64,
    /// Calls in flight, each with its cost.
    leased: Vec<(u64, LeasedMessage)>,
    ended: BTreeMap<MessageId, Outcome>,
    keys: BTreeMap<MessageId, String>,
    /// Limits have no room at present.
    is_limited: bool,
    /// Messages that were submitted under the extended rules, whose keys are strictly ordered.
    ordered: BTreeSet<MessageId>,
    /// Messages that were cancelled individually under the extended rules, which a resume must not run.
    withdrawn: BTreeSet<MessageId>,
    /// How much more the provider may charge for each batch that has a maximum cost.
    budgets: BTreeMap<BatchId, u64>,
}

impl Chance {
    /// Does something by chance.
    fn step(&mut self, random: &mut fastrand::Rng, group: &mut Group) {
        match random.u8(0..106) {
            0..15 => self.submit(random, group),
            15..45 => {
                let worker = self.replaced + random.u64(1..4);
                let leased = group.lease(worker, random.u32(1..6));
                leased.into_iter().for_each(|message| self.start(random, group, message));
            }
            45..80 if !self.leased.is_empty() => self.report(random, group),
            80..84 => {
                self.replaced += 1;
                group.make(Change::EndWorker(worker(self.replaced)));
            }
            84..86 if self.batches > 0 => {
                drop(group.make(Change::Cancel(batch(random.u64(1..=self.batches)))));
            }
            86..88 if self.batches > 0 => {
                let message = batch(random.u64(1..=self.batches)).message(random.u32(0..9));
                group.make(Change::CancelMessage(message));
                if !group.replays_base_log && self.ended.get(&message) != Some(&Outcome::Failed) {
                    self.withdrawn.insert(message);
                }
            }
            88..90 => {
                let redrive = Redrive { queue: queue("q"), selection: Selection::All, after: None };
                if let Applied::Redriven(1.., _) = group.make(Change::Redrive(redrive)) {
                    self.ended.retain(|_, outcome| *outcome != Outcome::Failed);
                }
            }
            90..92 => {
                let phase = random.choice([QueuePhase::Paused, QueuePhase::Running]).expect("there are two");
                group.make(Change::SetPhase(queue("q"), phase));
            }
            92..94 if self.batches > 0 => {
                let id = batch(random.u64(1..=self.batches));
                if group.make(Change::Delete(id)) == Applied::Done {
                    self.keys.retain(|message, _| message.batch != id);
                }
            }
            94 => self.is_limited = !self.is_limited,
            95..101 if self.batches > 0 && !group.replays_base_log => self.resume(random, group),
            _ => group.pass(random.i64(0..20_000)),
        }
    }

    /// Checks the order of a leased message's key, and starts its call if the batch can afford it.
    fn start(&mut self, random: &mut fastrand::Rng, group: &mut Group, leased: LeasedMessage) {
        self.check_order(leased.id);
        let cost = random.u64(0..4) * 10;
        if let Some(budget) = self.budgets.get_mut(&leased.id.batch) {
            if !group.reserve(leased, cost + random.u64(1..10)) {
                group.report(leased, wait(WaitCause::Provider));
                return;
            }
            *budget = budget.checked_sub(cost).expect("calls cost at most the batch's maximum");
        }
        self.leased.push((cost, leased));
    }

    fn report(&mut self, random: &mut fastrand::Rng, group: &mut Group) {
        let (cost, leased) = self.leased.swap_remove(random.usize(0..self.leased.len()));
        let (call, answer) = (costing(cost), Bytes::new());
        let result = match random.u8(0..11) {
            0.. if self.is_limited => CallResult::Postponed { wait_ms: 5_000, is_limited: true },
            0..6 => CallResult::Succeeded(call, answer),
            6 => CallResult::Failed { call, answer, retry_in_ms: None },
            7 => CallResult::Failed { call, answer, retry_in_ms: Some(random.i64(0..5_000)) },
            8 => wait(WaitCause::Account),
            _ => CallResult::Postponed { wait_ms: random.i64(0..5_000), is_limited: true },
        };
        if matches!(result, CallResult::Postponed { .. } | CallResult::Waiting { .. }) {
            self.budgets.entry(leased.id.batch).and_modify(|budget| *budget += cost);
        }
        group.report(leased, result);
    }

    fn resume(&mut self, random: &mut fastrand::Rng, group: &mut Group) {
        let number = random.u64(1..=self.batches);
        if group.resume(number, None) == Applied::Done {
            self.ended.retain(|id, outcome| {
                let has_run = matches!(outcome, Outcome::Succeeded | Outcome::Failed);
                id.batch != batch(number) || has_run || self.withdrawn.contains(id)
            });
        }
    }

    fn check_order(&self, started: MessageId) {
        let key = &self.keys[&started];
        let overtaken = self.ordered.iter().find(|id| {
            position(**id) < position(started) && self.keys.get(id) == Some(key) && !self.ended.contains_key(id)
        });
        assert!(key.is_empty() || overtaken.is_none(), "{started} started before {overtaken:?}");
    }

    fn submit(&mut self, random: &mut fastrand::Rng, group: &mut Group) {
        self.batches += 1;
        let tenant = random.choice(["ann", "bob", "eve"]).unwrap_or_default();
        let max_cost_micros = (!group.replays_base_log && random.u8(0..3) == 0).then(|| random.u64(0..150));
        self.budgets.extend(max_cost_micros.map(|micros| (batch(self.batches), micros)));
        let new = NewBatch {
            options: BatchOptions { max_cost_micros, ..BatchOptions::default() },
            priority: random.u8(1..=5),
            delay_ms: if random.bool() { 0 } else { random.i64(0..9_000) },
            expires_in_ms: random.bool().then(|| random.i64(0..200_000)),
            ..new_batch(self.batches, tenant)
        };
        let most = random.choice([9, 9, 9, 30]).unwrap_or_default();
        let messages: Vec<_> = messages(random.usize(0..most))
            .into_iter()
            .map(|message| NewMessage {
                key: random.choice(["", "", "a", "b"]).unwrap_or_default().to_owned(),
                priority: random.bool().then(|| random.u8(1..=5)),
                delay_ms: if random.bool() { 0 } else { random.i64(0..12_000) },
                tokens: random.u32(1..1_000),
                ..message
            })
            .collect();
        let name = |key: &str| if key.is_empty() { String::new() } else { format!("{key} of {tenant}") };
        self.keys.extend((0..).zip(&messages).map(|(index, message)| (new.id.message(index), name(&message.key))));
        if !group.replays_base_log {
            self.ordered.extend((0..messages.len() as u32).map(|index| new.id.message(index)));
        }
        group.submit(new, messages);
    }

    /// An ended message stays as it ended, and no two of a key are run at once.
    fn check(&mut self, group: &Group) {
        let mut running = BTreeSet::new();
        for (id, key) in &self.keys {
            let message = views::message(&group.store, *id).expect("memory").expect("it was submitted");
            let has_ended = matches!(message.phase, MessagePhase::Ended(_));
            assert!(has_ended || !self.ended.contains_key(id), "{id} runs again after it ended");
            match message.phase {
                MessagePhase::Ended(end) => {
                    let before = *self.ended.entry(*id).or_insert(end.outcome);
                    assert_eq!(before, end.outcome, "{id} has ended twice");
                }
                MessagePhase::Leased(_) => assert!(key.is_empty() || running.insert(key), "two of {key} are run"),
                MessagePhase::Waiting | MessagePhase::Delayed(_) => {}
            }
        }
    }
}

#[test]
fn whatever_happens_each_message_ends_once_and_numbers_are_right() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut group = Group::new(QueueSettings { attempts: 3, ..QueueSettings::default() });
        let mut chance = Chance::default();
        // A quarter of the runs begin under the base rules.
        for step in 0..150 {
            group.replays_base_log = seed % 4 == 0 && step < 75;
            chance.step(&mut random, &mut group);
            chance.check(&group);
        }

        // Once workers only succeed, all ends.
        group.make(Change::SetPhase(queue("q"), QueuePhase::Running));
        for number in 1..4 {
            group.make(Change::EndWorker(worker(chance.replaced + number)));
        }
        loop {
            group.pass(10_000);
            let leased = group.lease(999, 50);
            let load = views::queue(&group.store, &queue("q")).expect("memory").expect("it is there").1;
            if leased.is_empty() && load.open_batches == 0 {
                break;
            }
            leased.into_iter().for_each(|message| assert!(group.report(message, succeeded())));
            assert!(group.now_ms < DAY, "seed {seed}: {load:?} is left");
        }
    }
}
