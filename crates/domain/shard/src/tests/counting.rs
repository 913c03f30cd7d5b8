//! The script command for steps on counters.

use tollgate_counters::{Call, CounterStep, Operation, Reply, StepKey, Window};

use super::*;

impl Script {
    /// `count CLIENT "INCR 1" "GET 2"`: keys are numbers, as those of buckets are. `distant` gives the first key a window
    /// with this count in another shard.
    pub(super) fn count(&mut self, mut arguments: ArgumentConsumer<'_>) -> Output {
        let client = self.client(arguments.next_pos().ok_or("missing client")?, false);
        let tenant = arguments.take_key("tenant").map(TenantId::of);
        let mut step = CounterStep { keys: Vec::new(), tenant, database: Default::default(), calls: Vec::new() };
        while let Some(command) = arguments.next_pos() {
            let mut position = |name: &[u8]| {
                let key = Key::from_bits(String::from_utf8_lossy(name).parse().expect("a key is a number"));
                let known = step.keys.iter().position(|known| known.key == key);
                step.keys.extend(known.is_none().then_some(StepKey { key, distant_window: None }));
                Ok(known.unwrap_or(step.keys.len() - 1) as u16)
            };
            let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
            let operation = Operation::parse(&words, &mut position).and_then(Result::ok).ok_or("invalid command")?;
            step.calls.push(Call::Command(operation));
        }
        if let Some(count) = arguments.take_key("distant") {
            step.keys[0].distant_window = Some(Window { count: count.parse()?, ttl_ms: 1_000 });
        }
        arguments.reject_next()?;

        if !self.is_direct {
            return self.send(ShardRequest::Count(Arc::new(step)), Some(client));
        }
        let counted = self.shard.as_mut().ok_or("no leader")?.count_directly(&self.state, self.clocks, &step, client);
        Ok(counted.map_or("not ready".to_owned(), |needs_step| format!("needs a step: {needs_step}")))
    }
}

pub(super) fn reply_text(reply: &Reply) -> String {
    match reply {
        Reply::Integer(integer) => integer.to_string(),
        Reply::Bulk(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
        Reply::Status(line) | Reply::Error(line) => line.split(' ').take(1).collect(),
        other => format!("{other:?}").to_lowercase(),
    }
}
