//! Golden tests that script the responses of shard leaders, and record the router's requests and results.
//!
//! Each file in `tests/scripts` tests one behavior. Output lines start with the milliseconds of paused time since the
//! command began. Regenerate them with `UPDATE_GOLDENFILES=1 cargo test -p tollgate-router`, and review the diff.

mod arguments;
mod calls;
mod leaders;
mod text;
mod world;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use goldenscript::{Command, Context, Runner};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use self::arguments::Arguments;
use self::calls::Client;

struct Script {
    client: Client,
    runtime: Runtime,
}

impl Runner for Script {
    type Command = Command;

    /// A command with `at=` takes effect during the following ones. A call with `cancel=` is dropped at that time.
    fn run(&mut self, line: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let (command, arguments, world) = (line.name.clone(), Arguments::of(line), Arc::clone(&self.client.world));
        let leaders = Arc::clone(&world.leaders);
        self.runtime.block_on(async {
            leaders.lock().begin_trace();
            if let Some(delay) = arguments.duration("at") {
                tokio::spawn(async move {
                    sleep(delay).await;
                    world.change(&command, &arguments);
                });
                return;
            }

            let cancel_after = arguments.duration("cancel").unwrap_or(Duration::from_secs(60));
            let result = timeout(cancel_after, self.client.call(&command, &arguments)).await;
            result
                .unwrap_or_else(|_| "cancelled".to_owned())
                .lines()
                .for_each(|line| leaders.lock().record(line.to_owned()));
            sleep(Duration::from_millis(1)).await;
        });
        Ok(leaders.lock().take_trace())
    }
}

#[test]
fn the_router_follows_its_scripts() {
    let scripts = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts")).expect("a folder");
    for path in scripts.map(|script| script.expect("a file").path()) {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let mut script = Script { client: runtime.block_on(Client::start()), runtime };
        goldenscript::run(&mut script, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
