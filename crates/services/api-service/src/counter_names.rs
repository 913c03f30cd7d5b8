//! Derives what reports show of a counter, from the steps of clients and from an operator's lookup.

use std::collections::BTreeMap;

use tollgate_counters::{Call, CounterStep};
use tollgate_telemetry::{CounterAddress, CounterName, ShownCounter};

use crate::{ApiService, KeySpace, Permissions};

impl ApiService {
    /// Counts each command and script of a step for the counters that it names.
    pub(crate) fn record_commands(&self, space: &KeySpace, names: &[&[u8]], step: &CounterStep) {
        let writer = self.telemetry.counter_traffic().writer();
        let record = |position: u16| {
            let position = usize::from(position);
            if let (Some(key), Some(name)) = (step.keys.get(position), names.get(position)) {
                writer.command(|| key.key, |slot| space.write_redis_key(name, slot));
            }
        };
        for call in &step.calls {
            match call {
                Call::Command(operation) => {
                    operation.any_key(|position| {
                        record(position);
                        false
                    });
                }
                Call::Script(call) => call.keys.iter().for_each(|(_, position)| record(*position)),
                // Its name is a hash, so the caller records its endpoint and labels.
                Call::Tally(_) | Call::Scan(_) => {}
            }
        }
    }
}

impl KeySpace {
    /// Writes all that identifies the counter `name` into `slot`, except the text of that name.
    pub(crate) fn write_address(&self, name: &[u8], slot: &mut CounterName) {
        slot.address = CounterAddress { key: self.counter_key(name), name_hash: self.name_hash(name) };
        (*self.prefix).clone_into(&mut slot.prefix);
        slot.token.clone_from(&self.token);
    }

    fn write_redis_key(&self, key: &[u8], slot: &mut CounterName) {
        self.write_address(key, slot);
        slot.set_redis_key(self.database.0, key);
    }
}

/// Returns the counter that Redis clients reach under `key` in a database, if their token has this prefix and binds
/// these labels.
pub fn redis_counter(prefix: &str, labels: BTreeMap<String, String>, database: u8, key: &[u8]) -> ShownCounter {
    let parts = labels.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
    let space = KeySpace::within(&Permissions::default(), crate::counting::NAMESPACE, prefix, parts);
    let mut name = CounterName::default();
    space.partition(database).write_redis_key(key, &mut name);
    ShownCounter { labels, ..name.shown() }
}
