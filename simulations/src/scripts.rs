//! Scripted clients. Each makes a sequence of calls, chooses a node for each call, and checks the responses as they
//! arrive.

mod crowd;
mod editor;
mod remote;

use futures::FutureExt;
use futures::future::LocalBoxFuture;

use crate::kernel::World;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, Profile, Scenario};
use remote::Remote;

/// The scripts of a run.
pub(crate) struct Scripts {
    remote: Remote,
    random: Random,
    running: Vec<LocalBoxFuture<'static, Result<(), Violation>>>,
    pub(crate) violations: Vec<Violation>,
}

impl Scripts {
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let (remote, mut random, mut running) = (Remote::default(), Random::new(seed, "scripts"), Vec::new());
        let has_any = !scenario.is_short_of_room() && scenario.profile != Profile::Freezes;
        if has_any && random.happens(250_000) {
            running.push(editor::edit(remote.clone(), Random::new(seed, "editor")).boxed_local());
        }
        if has_any && scenario.shards == 1 && random.happens(200_000) {
            running.push(crowd::spend(remote.clone()).boxed_local());
        }
        Self { remote, random, running, violations: Vec::new() }
    }

    /// Lets each script go on. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World) {
        if world.now < CLIENTS_BEGIN {
            return;
        }
        self.running
            .retain_mut(|script| script.now_or_never().map(|ended| self.violations.extend(ended.err())).is_none());
        self.remote.send(world, &mut self.random);
    }
}
