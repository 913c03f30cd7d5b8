//! A Luau machine that runs one script at a time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState};
use smallvec::SmallVec;
use tollgate_counters::{Reply, ScriptCall, Slot, StepClock};

use crate::bounds::{MAX_MEMORY_BYTES, MAX_VALUES, exceeded};
use crate::commands::{Commands, error};
use crate::program::{JOINER, Program};
use crate::watchdog::{Probations, Watchdog};
use crate::{Digest, numbers, values};

/// Maximum bytecode and source of a machine's loaded scripts. Beyond it, all are compiled again at their next call.
const MAX_LOADED_BYTES: usize = 1 << 20;

/// Approximate memory of a loaded script beside its code.
const FUNCTION_BYTES: usize = 512;

/// Maximum bytes of a script's text in an error or in the log.
const MAX_MESSAGE_BYTES: usize = 1_024;

pub(crate) struct Machine {
    lua: Lua,
    /// The globals of scripts.
    environment: Table,
    /// The function `run` of `library.luau`.
    run: Function,
    running: Shared,
    /// The compiled scripts, by source.
    loaded: BTreeMap<Bytes, Rc<Loaded>>,
    loaded_bytes: usize,
}

/// The call in progress, which the machine shares with the functions that Lua calls.
type Shared = Rc<RefCell<Option<Running>>>;

struct Running {
    commands: Commands,
    watchdog: Watchdog,
    is_resp3: bool,
    /// The script's reply, once it is aborted. Every further step then fails, so `pcall` cannot keep it running.
    abort: Option<Reply>,
}

/// A [`Program`] in a machine.
struct Loaded {
    function: Function,
    declares_writes: Option<bool>,
    max_string_bytes: usize,
    probations: RefCell<Probations>,
}

impl Machine {
    pub(crate) fn new() -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::BIT | StdLib::DEBUG;
        let (lua, running) = (Lua::new_with(libraries, LuaOptions::new())?, Shared::default());

        // Only the library sees the real globals. It never changes them, so Luau may inline their functions.
        lua.globals().set_safeenv(true);
        let library = lua.load(include_str!("library.luau")).set_name("=library");
        let (environment, run) = library.call(host(&lua, &running)?)?;

        let shared = Rc::clone(&running);
        lua.set_interrupt(move |_| {
            if let Some(running) = &mut *shared.borrow_mut() {
                if running.abort.is_some() {
                    return Err(aborted());
                }
                running.watchdog.step().map_err(|reply| running.abort(reply))?;
            }
            Ok(VmState::Continue)
        });
        Ok(Self { lua, environment, run, running, loaded: BTreeMap::new(), loaded_bytes: 0 })
    }

    /// Runs a script. Its errors are replies, so this fails only if the machine does.
    pub(crate) fn run(&mut self, call: &ScriptCall, slots: &mut [Slot], clock: StepClock) -> mlua::Result<Reply> {
        let script = match self.load(&call.script.source)? {
            Ok(script) => script,
            Err(reply) => return Ok(reply),
        };
        if let Some(rejection) = script.reject(call) {
            return Ok(rejection);
        }

        let keys = self.lua.create_sequence_from(call.keys.iter().map(|(name, _)| LuaString::wrap(name)))?;
        let arguments = self.lua.create_sequence_from(call.arguments.iter().map(LuaString::wrap))?;
        let seed = clock.now_ns.wrapping_add(clock.wall_ns) as i32;
        let inputs = (&script.function, keys, arguments, script.max_string_bytes, seed);
        let is_read_only = call.is_read_only || script.declares_writes == Some(false);
        let commands = Commands { keys: call.keys.clone(), slots: slots.to_vec(), clock, is_read_only };

        self.lua.set_memory_limit(self.lua.used_memory() + MAX_MEMORY_BYTES)?;
        let first_key = call.keys.first().map_or(&[][..], |(name, _)| name);
        let watchdog = script.probations.borrow_mut().watch(first_key);
        self.running.replace(Some(Running { commands, watchdog, is_resp3: false, abort: None }));
        let outcome = self.run.call::<(Value, Option<u32>)>(inputs);
        let running = self.running.take().ok_or_else(aborted)?;
        self.lua.set_memory_limit(0)?;
        script.probations.borrow_mut().record(first_key, &running.watchdog);

        let reply = match (running.abort, outcome) {
            (Some(reply), _) => Err(reply),
            (None, Ok((result, None))) => values::to_reply(&result, running.is_resp3),
            (None, Ok((message, Some(line)))) => Ok(failure(&message, line, &call.script.source)),
            (None, Err(mlua::Error::MemoryError(_))) => Err(out_of_memory()),
            (None, Err(error)) => return Err(error),
        };
        Ok(reply.inspect(|_| slots.clone_from_slice(&running.commands.slots)).unwrap_or_else(|abort| abort))
    }

    #[cfg(test)]
    pub(crate) fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }

    /// Returns the compiled script, or the reply to one that does not compile.
    fn load(&mut self, source: &Bytes) -> mlua::Result<Result<Rc<Loaded>, Reply>> {
        if let Some(script) = self.loaded.get(source) {
            return Ok(Ok(Rc::clone(script)));
        }
        let Program { bytecode, declares_writes, max_string_bytes } = match Program::compile(source) {
            Ok(program) => program,
            Err(error) => return Ok(Err(Reply::ScriptFailed(format!("ERR {error}")))),
        };

        let bytes = source.len() + bytecode.len() + FUNCTION_BYTES;
        if self.loaded_bytes + bytes > MAX_LOADED_BYTES {
            (self.loaded, self.loaded_bytes) = (BTreeMap::new(), 0);
        }
        let chunk = self.lua.load(bytecode).set_name("=user_script").set_mode(ChunkMode::Binary);
        let function = chunk.set_environment(self.environment.clone()).into_function()?;
        let script = Rc::new(Loaded { function, declares_writes, max_string_bytes, probations: RefCell::default() });
        self.loaded.insert(Bytes::copy_from_slice(source), Rc::clone(&script));
        self.loaded_bytes += bytes;
        Ok(Ok(script))
    }
}

impl Loaded {
    /// Returns the reply to a call that must not start.
    fn reject(&self, call: &ScriptCall) -> Option<Reply> {
        let mut strings = call.keys.iter().map(|(name, _)| name).chain(&call.arguments);
        if call.is_read_only && self.declares_writes == Some(true) {
            Some(Reply::ScriptFailed("ERR Can not execute a script with write flag using *_ro command.".to_owned()))
        } else if call.keys.len().max(call.arguments.len()) > MAX_VALUES {
            Some(exceeded(&format!("{MAX_VALUES} keys or arguments")))
        } else if strings.any(|string| string.len() > self.max_string_bytes) {
            Some(exceeded(&format!("{} bytes in a string", self.max_string_bytes)))
        } else {
            None
        }
    }
}

impl Running {
    /// Records the first reason to abort, and returns the error that unwinds the script.
    fn abort(&mut self, reply: Reply) -> mlua::Error {
        self.abort.get_or_insert(reply);
        aborted()
    }

    /// Runs a command whose words are Lua values.
    fn command(&mut self, values: &MultiValue) -> mlua::Result<Reply> {
        let (mut text, mut ranges) = (Vec::with_capacity(128), SmallVec::<Range<usize>, 8>::new());
        for value in values {
            let start = text.len();
            match value {
                Value::String(word) => text.extend_from_slice(&word.as_bytes()),
                Value::Integer(integer) if integer.unsigned_abs() <= 1 << 62 => write!(text, "{integer}")?,
                other => match values::number(other) {
                    Some(number) => text.extend_from_slice(numbers::text(number).as_bytes()),
                    None => return Ok(error("Lua redis lib command arguments must be strings or integers")),
                },
            }
            if text.len() > MAX_MEMORY_BYTES {
                return Err(self.abort(out_of_memory()));
            }
            ranges.push(start..text.len());
        }

        let words: SmallVec<&[u8], 8> = ranges.into_iter().map(|range| &text[range]).collect();
        match self.commands.run(&words) {
            reply @ (Reply::Unsupported { .. } | Reply::ScriptFailed(_)) => Err(self.abort(reply)),
            reply => Ok(reply),
        }
    }
}

/// Creates the table of functions and constants on which `library.luau` builds.
fn host(lua: &Lua, running: &Shared) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    host.set("JOINER", JOINER)?;
    host.set("MAX_VALUES", MAX_VALUES)?;

    let shared = Rc::clone(running);
    let command = move |lua: &Lua, words: MultiValue| {
        let (reply, is_resp3) = with(&shared, |running| Ok((running.command(&words)?, running.is_resp3)))?;
        let is_error = matches!(reply, Reply::Error(_));
        let value = values::to_lua(lua, reply, is_resp3);
        Ok((value.or_else(|_| with(&shared, |running| Err(running.abort(out_of_memory()))))?, is_error))
    };
    host.set("command", lua.create_function(command)?)?;

    let shared = Rc::clone(running);
    let abort = move |_: &Lua, bound: Option<String>| {
        with::<()>(&shared, |running| Err(running.abort(bound.as_deref().map_or_else(out_of_memory, exceeded))))
    };
    host.set("abort", lua.create_function(abort)?)?;

    let shared = Rc::clone(running);
    let lack = move |_: &Lua, feature: String| {
        let message = format!("ERR the script needs {feature}, which Tollgate lacks, and changed nothing");
        with::<()>(&shared, |running| Err(running.abort(Reply::ScriptFailed(message))))
    };
    host.set("lack", lua.create_function(lack)?)?;

    let shared = Rc::clone(running);
    let set_resp3 = move |_: &Lua, is_resp3: bool| {
        with(&shared, |running| {
            running.is_resp3 = is_resp3;
            Ok(())
        })
    };
    host.set("set_resp3", lua.create_function(set_resp3)?)?;

    host.set("sha1hex", lua.create_function(|_, text: LuaString| Ok(Digest::of(&text.as_bytes()).to_string()))?)?;
    let log = |_: &Lua, (level, text): (i32, LuaString)| {
        tracing::debug!(level, text = shortened(&text), "script logged a message");
        Ok(())
    };
    host.set("log", lua.create_function(log)?)?;
    Ok(host)
}

fn with<T>(shared: &Shared, act: impl FnOnce(&mut Running) -> mlua::Result<T>) -> mlua::Result<T> {
    act(shared.borrow_mut().as_mut().ok_or_else(aborted)?)
}

/// The reply to an error that the script did not catch.
#[cold]
fn failure(message: &Value, line: u32, source: &[u8]) -> Reply {
    let message = message.as_string().map(shortened).unwrap_or_default();
    Reply::ScriptFailed(format!("{message} script: {}, on @user_script:{line}.", Digest::of(source)))
}

fn shortened(text: &LuaString) -> String {
    let bytes = text.as_bytes();
    values::line(&bytes[..bytes.len().min(MAX_MESSAGE_BYTES)])
}

fn out_of_memory() -> Reply {
    exceeded(&format!("{MAX_MEMORY_BYTES} bytes of memory"))
}

fn aborted() -> mlua::Error {
    mlua::Error::runtime("the script was aborted")
}
