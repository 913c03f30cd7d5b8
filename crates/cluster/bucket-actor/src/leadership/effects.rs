//! Executes the effects of a shard's step.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::task::AbortHandle;
use tollgate_limiter::{Applied, BucketId, Command};
use tollgate_peers::environment::Event;
use tollgate_peers::messaging::wire::Notice;
use tollgate_peers::shard::reply::Reply;
use tollgate_peers::span::duration;
use tollgate_raft::{Item, Operation, Outcome};
use tollgate_shard::{Effect, HOLD_NS, Milestone, ShardResponse};

use super::{BucketArgs, LOG_TARGET, Leadership, reply_to_all};
use crate::clock_recovery;
use crate::msg::BucketMsg;

impl Leadership {
    /// Executes an effect. Returns a response that could not be delivered.
    pub(super) fn execute(&mut self, effect: Effect<Reply>) -> Option<ShardResponse> {
        match effect {
            Effect::Reply(reply, response) => return reply.deliver(response),
            Effect::Propose(command) => self.propose(command),
            Effect::QueryReplicas { stamp, is_witnessed } => {
                let BucketArgs { shard, beat, peers, .. } = &self.args;
                let (shard, voters, peers) = (*shard, beat.proposer().group().voters(), Arc::clone(peers));
                let myself = self.myself.clone();
                tokio::spawn(async move {
                    let time = clock_recovery::query_replicas(shard, stamp, voters, &peers, is_witnessed).await;
                    drop(myself.cast(BucketMsg::Recovered(time)));
                });
            }
            Effect::WakeAfter(span_ns) => {
                let wake = self.myself.send_after(duration(span_ns), || BucketMsg::Wake).abort_handle();
                self.wake.replace(wake).iter().for_each(AbortHandle::abort);
            }
            Effect::AwaitBeat => {
                let (myself, slot) = (self.myself.clone(), Weak::clone(&self.slot));
                self.args.beat.request(Box::new(move || BucketMsg::Beat.deliver(&slot, &myself)));
            }
            Effect::InvalidateDenials(bucket) => self.invalidate_denials(bucket),
            Effect::Report(milestone) => {
                if matches!(milestone, Milestone::HandingOver) {
                    self.leave_confirmed_holds();
                }
                self.report(milestone);
            }
            Effect::HandedOver => {
                reply_to_all(&mut self.awaiting_handover);
                self.myself.stop(Some("handed over".to_owned()));
            }
            Effect::Stop(reason) => self.myself.stop(Some(reason.to_owned())),
        }

        None
    }

    fn propose(&mut self, command: Command) {
        tracing::trace!(target: LOG_TARGET, %command, "proposing command");
        self.args.environment.events.on(Event::Proposed { shard: self.args.shard });
        let item = Item { shard: self.args.shard, moves: self.args.moves, operation: Operation::Command(command) };
        let (myself, slot) = (self.myself.clone(), Weak::clone(&self.slot));
        self.args.beat.proposer().submit(item, move |outcome| {
            let message = BucketMsg::Completed(outcome.map(|outcome| match outcome {
                Outcome::Applied(applied) => applied,
                // The shard has left the group.
                Outcome::Resides(_) => Applied::Stale,
            }));

            // Handled here, the commit releases its responses and the shard's next command joins the next entry.
            message.deliver(&slot, &myself);
        });
    }

    /// Leaves the confirmed holds to the inbox, which outlasts this leadership, for as long as they can be released.
    fn leave_confirmed_holds(&mut self) {
        let inbox = Arc::clone(&self.args.inbox);
        inbox.set_confirmed_holds(self.shard.take_confirmed_holds());
        let lifetime = duration(HOLD_NS) + self.args.peers.timeouts().commit_timeout();
        tokio::spawn(async move {
            tokio::time::sleep(lifetime).await;
            inbox.set_confirmed_holds(BTreeMap::new());
        });
    }

    fn invalidate_denials(&self, bucket: BucketId) {
        let BucketArgs { shard, inbox, view, peers, .. } = &self.args;
        let notice = Notice::InvalidateDenial { shard: *shard, number: inbox.invalidate(), bucket };
        for node in view.load().nodes.keys().filter(|node| **node != peers.me()) {
            peers.notify(*node, &notice);
        }
    }

    fn report(&self, milestone: Milestone) {
        let shard = self.args.shard;
        self.args.environment.events.on(match milestone {
            Milestone::CalendarsCorrected => {
                // Other nodes notice the gap in the numbers, and forget all denials of the shard.
                self.args.inbox.invalidate();
                return tracing::info!(target: LOG_TARGET, "realigned calendar windows with the cluster's wall clock");
            }
            Milestone::ClockLate => Event::ClockLate { shard },
            Milestone::TookOver(leadership) => Event::TookOver { shard, leadership },
            Milestone::Committed(took_ns) => Event::Committed { shard, took_ns },
            Milestone::HandingOver => Event::HandingOver { shard },
            Milestone::HandedOver => Event::HandedOver { shard },
        });
    }
}
