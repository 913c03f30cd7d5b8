//! Groups consecutive commands on counters into one step for each hash tag.
//!
//! The commands on a key are in one step, in their order. Steps share no key, so they can run concurrently.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tollgate_api_service::hash_tag;
use tollgate_counters::{Call, CounterCommand, Operation, ParseError, Reply, ScriptCall, Syntax};
use tollgate_scripts::bounds::MAX_REPLY_BYTES;

use crate::error::CommandError;
use crate::frames::Words;

/// Maximum commands in a step, which runs under its shard's lock. `MGET`, `EXISTS` and `DEL` count once for each key.
pub(crate) const MAX_STEP_CALLS: usize = 1_024;

/// Maximum scripts in a step. Each has its own bound on time.
pub(crate) const MAX_STEP_SCRIPTS: usize = 16;

/// Maximum scripts of a pipeline in one plan, so that a connection holds only a small part of the memory pool.
const MAX_PIPELINED_SCRIPTS: usize = 64;

/// The memory that is held for a script's reply and its encoding, because their size is unknown until it has run.
pub(crate) const SCRIPT_REPLY_BYTES: usize = 2 * MAX_REPLY_BYTES;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Commands and the steps that run them. The plan of `INCR` and `EXPIRE` on one key allocates only the calls.
#[derive(Default)]
pub(crate) struct Plan<'a> {
    /// The commands, in their order.
    pub(crate) commands: SmallVec<Planned<'a>, 2>,
    /// The calls of all steps, in the order of their commands.
    pub(crate) parts: SmallVec<Part<'a>, 2>,
    pub(crate) steps: SmallVec<Step<'a>, 1>,
    /// The number of scripts in all steps.
    pub(crate) scripts: usize,
    /// The position of each step but the last, by its tag.
    earlier_steps: BTreeMap<&'a [u8], usize>,
    /// The most calls and the most scripts in one step.
    largest: (usize, usize),
}

/// A command, and the source of its reply.
pub(crate) struct Planned<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) source: Source,
}

/// The source of a command's reply.
pub(crate) enum Source {
    /// The command needs no shard, or is invalid.
    Known(Box<Result<Reply, CommandError>>),
    /// The reply of the next part.
    Part,
    /// The sum of the replies of so many parts.
    Sum(usize),
    /// The replies of so many parts.
    List(usize),
}

/// A call of a step.
pub(crate) struct Part<'a> {
    /// The position of the step. Its replies are in the order of its parts.
    pub(crate) step: usize,
    /// The first key.
    pub(crate) key: &'a [u8],
    /// `None` for a script.
    pub(crate) syntax: Option<Syntax>,
}

/// The arguments of `ApiService::count`.
pub(crate) struct Step<'a> {
    tag: &'a [u8],
    pub(crate) names: SmallVec<&'a [u8], 2>,
    pub(crate) calls: Vec<Call>,
    scripts: usize,
}

impl<'a> Plan<'a> {
    /// Adds a command whose reply is known already.
    pub(crate) fn push_known(&mut self, name: &'a [u8], reply: Result<Reply, CommandError>) {
        self.commands.push(Planned { name, source: Source::Known(Box::new(reply)) });
    }

    /// Adds a command with at least one key. `MGET`, `EXISTS` and `DEL` become a call for each key, so they can span tags.
    pub(crate) fn push_command(&mut self, command: &'static CounterCommand, keys: Words<'a>) {
        let (name, count, syntax) = (command.name.as_bytes(), keys.len(), command.syntax);
        let (source, operation): (_, fn(u16) -> Operation) = match syntax {
            Syntax::GetEach => (Source::List(count), Operation::get),
            Syntax::Exists => (Source::Sum(count), Operation::exists),
            Syntax::Delete => (Source::Sum(count), Operation::delete),
            _ => {
                let source = match self.push_operation(command, &keys.collect::<SmallVec<_, 8>>()) {
                    Ok(()) => Source::Part,
                    Err(ParseError(reply)) => Source::Known(Box::new(Ok(reply))),
                };
                return self.commands.push(Planned { name, source });
            }
        };

        for key in keys {
            let step = self.step_of(key);
            let call = Call::Command(operation(self.steps[step].position(key)));
            self.push_call(Part { step, key, syntax: Some(syntax) }, call);
        }
        self.commands.push(Planned { name, source });
    }

    /// Adds a script. One without keys runs at the shard of the empty key.
    pub(crate) fn push_script(&mut self, name: &'a [u8], keys: &[&'a [u8]], mut call: ScriptCall) {
        let key = keys.first().copied().unwrap_or_default();
        if keys.iter().any(|other| hash_tag(other) != hash_tag(key)) {
            return self.push_known(name, Ok(cross_slot()));
        }

        let step = self.step_of(key);
        self.scripts += 1;
        self.steps[step].scripts += 1;
        self.steps[step].position(key);
        for (key, (_, position)) in keys.iter().zip(&mut call.keys) {
            *position = self.steps[step].position(key);
        }
        self.push_call(Part { step, key, syntax: None }, Call::Script(call));
        self.commands.push(Planned { name, source: Source::Part });
    }

    /// Returns whether a further command of a pipeline might exceed the bounds of a step or of the plan.
    pub(crate) fn is_full(&self, arguments: usize) -> bool {
        self.largest.0 + arguments > MAX_STEP_CALLS
            || self.largest.1 >= MAX_STEP_SCRIPTS
            || self.scripts >= MAX_PIPELINED_SCRIPTS
    }

    /// Returns whether a step exceeds its bounds. Such a plan must neither grow nor run.
    pub(crate) fn is_too_large(&self) -> bool {
        self.largest.0 > MAX_STEP_CALLS || self.largest.1 > MAX_STEP_SCRIPTS
    }

    fn push_operation(&mut self, command: &CounterCommand, arguments: &[&'a [u8]]) -> Result<(), ParseError> {
        let (key, mut step) = (arguments[0], None);
        let operation = command.parse(arguments, &mut |name| match step {
            Some(_) if hash_tag(name) != hash_tag(key) => Err(ParseError(cross_slot())),
            _ => {
                let step = *step.get_or_insert_with(|| self.step_of(name));
                Ok(self.steps[step].position(name))
            }
        })?;
        let step = step.expect("a command with arguments has a key");
        self.push_call(Part { step, key, syntax: Some(command.syntax) }, Call::Command(operation));
        Ok(())
    }

    fn push_call(&mut self, part: Part<'a>, call: Call) {
        let step = &mut self.steps[part.step];
        step.calls.push(call);
        self.largest = (self.largest.0.max(step.calls.len()), self.largest.1.max(step.scripts));
        self.parts.push(part);
    }

    /// Finds or adds the step of a key. It stays without calls if the command turns out to be invalid.
    fn step_of(&mut self, key: &'a [u8]) -> usize {
        let (tag, count) = (hash_tag(key), self.steps.len());
        if let Some(last) = self.steps.last() {
            if last.tag == tag {
                return count - 1;
            }
            if let Some(step) = self.earlier_steps.get(tag) {
                return *step;
            }
            self.earlier_steps.insert(last.tag, count - 1);
        }
        self.steps.push(Step::new(tag));
        count
    }
}

impl<'a> Step<'a> {
    fn new(tag: &'a [u8]) -> Self {
        Self { tag, names: SmallVec::new(), calls: Vec::new(), scripts: 0 }
    }

    /// Returns a step with some of this step's calls, and only their keys. A leader reads every key of a step.
    pub(crate) fn with_calls(&self, calls: &[Call]) -> Self {
        let mut step = Self::new(self.tag);
        for mut call in calls.iter().cloned() {
            call.change_keys(|key| *key = step.position(self.names[usize::from(*key)]));
            step.calls.push(call);
        }
        // A script without keys still needs a shard.
        if step.names.is_empty() {
            step.names.push(self.names[0]);
        }
        step
    }

    /// Finds or adds a key.
    fn position(&mut self, name: &'a [u8]) -> u16 {
        let position = self.names.iter().position(|known| *known == name).unwrap_or_else(|| {
            self.names.push(name);
            self.names.len() - 1
        });
        u16::try_from(position).expect("the bounds of a step and of a command limit its keys")
    }
}

fn cross_slot() -> Reply {
    Reply::Error(format!("{CROSS_SLOT}: give them the same hash tag, as in {{user}}:a and {{user}}:b"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::Frames;

    /// Plans inline commands, and compares the keys and the number of calls of each step.
    #[track_caller]
    fn check(commands: &str, expected: &[(&str, usize)]) {
        let (mut input, mut frames) = (format!("{}\n", commands.replace(';', "\n")).into_bytes(), Frames::default());
        frames.parse(&mut input);
        let mut plan = Plan::default();
        for mut words in frames.iter(&input) {
            plan.push_command(words.next().and_then(CounterCommand::find).expect("a counter command"), words);
        }

        let steps: Vec<_> = plan.steps.iter().map(|step| (step.names.join(&b' '), step.calls.len())).collect();
        let expected: Vec<_> = expected.iter().map(|(names, calls)| (names.as_bytes().to_vec(), *calls)).collect();
        assert_eq!(steps, expected);
    }

    #[test]
    fn the_commands_of_a_tag_share_one_step() {
        check("INCR a; EXPIRE a 9", &[("a", 2)]);
        check("INCR a; INCR b; INCR c; TTL a; TTL c; TTL b", &[("a", 2), ("b", 2), ("c", 2)]);
        check("INCR {u}:a; INCR u; RENAME {u}:a {u}:b", &[("{u}:a u {u}:b", 3)]);
    }

    #[test]
    fn a_command_with_a_list_of_keys_is_split_by_tag() {
        check("MGET a {a}1 b a; DEL b c", &[("a {a}1", 3), ("b", 2), ("c", 1)]);
    }

    #[test]
    fn a_step_with_some_calls_has_only_their_keys() {
        let step = Step { names: [b"{u}a".as_slice(), b"{u}b", b"{u}c"].into(), ..Step::new(b"u") };
        let part = step.with_calls(&[Operation::get(2), Operation::Rename(1, 2)].map(Call::Command));
        assert_eq!(part.names.join(&b' '), b"{u}c {u}b");
        assert_eq!(part.calls, [Operation::get(0), Operation::Rename(1, 0)].map(Call::Command));
        assert_eq!(step.with_calls(&[Call::Command(Operation::Time)]).names.len(), 1);
    }

    #[test]
    fn an_invalid_command_adds_no_call() {
        check("INCRBY a x; SET b text; RENAME c d", &[("c", 0)]);
    }
}
