//! Script commands for the direct path, for follow-ups to a response, and for the shard's gauges.

use tollgate_limiter::{Decision, DecisionMode};

use super::*;

impl Script {
    /// Serves a command with the prefix `direct:`.
    pub(super) fn send_directly(&mut self, request: &ShardRequest, client: Option<Client>) -> Output {
        let client = client.unwrap_or_else(|| self.client("router", true));
        let shard = self.shard.as_mut().ok_or("no leader")?;
        let Some(now) = shard.direct_time(&self.state, self.clocks.mono_ns, self.limits.version()) else {
            return Ok("not ready".to_owned());
        };
        let ShardRequest::Acquire(acquire, ..) = request else { return Err("only an acquire can be direct".into()) };
        let (input, origin) = (acquire.input(), AcquireOrigin::default());
        let charge = shard.decide_directly(DecisionMode::Take, &self.state, now, &input, origin);
        let outcome = match charge.decision {
            Decision::Admitted(status, receipt) => Outcome::Admitted(status, Some(receipt)),
            Decision::Denied(status) => Outcome::Denied(status),
            Decision::Wait | Decision::Refused(_) => return Ok(format!("{}: deferred", client.name)),
        };
        if charge.awaits_commit {
            let charged = format!("{}: {}, once committed", client.name, outcome_text(&outcome));
            shard.await_commit(now, client);
            return Ok(charged);
        }
        self.execute(vec![Effect::Reply(client, BucketResult::decided(outcome, now).into())])
    }

    pub(super) fn run_inspection(&mut self, line: &Line) -> Output {
        let mut arguments = line.consume_args();
        let bucket = self.bucket(&mut arguments)?;
        let shard = self.shard.as_mut().ok_or("no leader")?;
        let now = shard.clock.now(self.clocks.mono_ns);
        Ok(match line.name.as_str() {
            "warm" => match shard.admit_warm(DecisionMode::Take, &self.state, now, bucket, 1) {
                Some(status) => format!("warm, {} left", status.remaining),
                None => "not warm".to_owned(),
            },
            "needs_step" => format!("needs a step: {}", shard.needs_step(&self.state, now)),
            "round_trip" => {
                let round_trip_ns = nanos(arguments.next_pos())?;
                shard.set_timing(ShardTiming {
                    round_trip_ns,
                    deadline_ns: DEADLINE_NS + round_trip_ns,
                    commit_timeout_ns: DEADLINE_NS + round_trip_ns,
                    write_timeout_ns: DEADLINE_NS + round_trip_ns,
                    hold_extension_ns: round_trip_ns,
                });
                String::new()
            }
            "write_timeout" => {
                shard.write_timeout_ns = nanos(arguments.next_pos())?;
                String::new()
            }
            "commit_timeout" => {
                shard.commit_timeout_ns = nanos(arguments.next_pos())?;
                String::new()
            }
            "decided" => self.step(Input::Decided)?,
            "queues" => format!("longest queue {}, now {}", shard.take_longest_queue(), shard.current_longest_queue()),
            "buckets" => format!("{} buckets in memory", self.budget.held()),
            "latency" => format!("commits take {}", span(shard.commit_ns)),
            "clock" => format!("the clock is {} late", span(ShardTime::from_nanos(self.clocks.wall_ns).since(now))),
            // Time passes, but the timer does not fire.
            "stall" => {
                self.set_clocks(self.clocks.mono_ns + nanos(arguments.next_pos())?);
                String::new()
            }
            // A client disconnects, and the shard is not notified.
            "vanish" => {
                self.gone.lock().extend(arguments.next_pos().map(str::to_owned));
                String::new()
            }
            _ => self.follow_up(&line.name, arguments)?,
        })
    }

    fn follow_up(&mut self, command: &str, mut arguments: ArgumentConsumer<'_>) -> Output {
        let name = arguments.next_pos().ok_or("missing client")?;
        let result = *self.results.get(name).ok_or("the client has no response")?;
        match command {
            "undo" => result.undo().map_or(Ok("nothing to undo".to_owned()), |request| self.send(request, None)),
            "renew" => {
                let request = ShardRequest::Renew(self.receipt(name)?, nanos(arguments.next_pos())?);
                self.send(request, Some(self.client(name, false)))
            }
            "describe" => {
                let hold = result.held.map(|held| format!(", before: {:?}", held.before));
                let (is_decision, denied) = (result.is_decision(), outcome_text(&result.denied().outcome));
                Ok(format!("{name}: decided: {is_decision}, as a denial: {denied}{}", hold.unwrap_or_default()))
            }
            _ => Err(format!("unknown command {command}").into()),
        }
    }
}
