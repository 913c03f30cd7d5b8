//! Tests of the sandbox and its bounds. The end-to-end tests compare the conversions with Redis.

use bytes::Bytes;
use tollgate_counters::{Call, CounterStep, Script, Window};

use super::*;
use crate::bounds::{MAX_REPLY_DEPTH, MAX_SOURCE_BYTES, MAX_VALUES};

const CLOCK: StepClock = StepClock { now_ns: 5_000_000_000, wall_ns: 1_700_000_000_000_000_000 };

/// A call whose only key is `k`.
fn call(source: &str) -> ScriptCall {
    let script = Script { source: Bytes::copy_from_slice(source.as_bytes()) };
    ScriptCall { script, keys: vec![("k".into(), 0)], arguments: vec!["7".into()], is_read_only: false }
}

/// Returns the reply, and whether the key exists afterwards.
fn run_call(call: &ScriptCall) -> (Reply, bool) {
    let mut slots = [Slot::Absent];
    (Interpreter.run(call, &mut slots, CLOCK), slots != [Slot::Absent])
}

fn run(source: &str) -> Reply {
    run_call(&call(source)).0
}

fn text(text: &str) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()))
}

#[track_caller]
fn assert_fails(source: &str, part: &str) {
    let reply = run(source);
    assert!(matches!(&reply, Reply::ScriptFailed(message) if message.contains(part)), "{source:.200}: {reply:?}");
}

/// Checks that a script is aborted after a write, also within `pcall`, and that the next script is unaffected.
#[track_caller]
fn assert_aborted(body: &str, part: &str) {
    for body in [body.to_owned(), format!("pcall(function() {body} end) return 1")] {
        let (reply, has_written) = run_call(&call(&format!("redis.call('incr', KEYS[1]) {body}")));
        assert!(matches!(&reply, Reply::ScriptFailed(message) if message.contains(part)), "{body:.200}: {reply:?}");
        assert!(!has_written, "{body:.200}");
        assert_eq!(run_call(&call("return redis.call('incrby', KEYS[1], ARGV[1])")), (Reply::Integer(7), true));
    }
}

#[test]
fn a_script_that_never_ends_is_aborted() {
    let endless = [
        "while true do end",
        "repeat until false",
        "for i = 1, math.huge do end",
        "while true do pcall(function() while true do end end) end",
        "while true do pcall(error) end",
        "local function f() while true do xpcall(f, f) end end f()",
        "local function f() return 1 + f() end f()",
        "local function f() return f() end f()",
        "local function f() pcall(f) f() end f()",
        "table.sort({3, 2, 1}, function() while true do end end)",
        "string.find(string.rep('a', 40), string.rep('a*', 20) .. 'b')",
        "string.gsub('a', '.', function() while true do end end)",
        "while true do redis.call('incr', KEYS[1]) end",
        "table.concat({}, '', 1, 2^31)",
        "local s = string.rep('1', 100000) while true do local n = s + s end",
    ];
    for body in endless {
        assert_aborted(body, "exceeded its limit");
    }
}

#[test]
fn a_repeated_runaway_is_put_on_probation_and_short_calls_and_other_keys_still_work() {
    let looping =
        |times: &'static str| ScriptCall { arguments: vec![times.into()], ..call("for i = 1, ARGV[1] do end") };
    let is_on_probation = |reply| matches!(reply, Reply::ScriptFailed(message) if message.contains("on probation"));
    assert!(!is_on_probation(run_call(&looping("1e9")).0));
    assert!((0..100).any(|_| is_on_probation(run_call(&looping("1e9")).0)));
    assert_eq!(run_call(&looping("3")).0, Reply::Null);
    assert_eq!(run_call(&ScriptCall { keys: vec![("other".into(), 0)], ..looping("400") }).0, Reply::Null);
}

#[test]
fn a_script_that_allocates_without_end_is_aborted() {
    assert_aborted("local s = 'x' while true do s = s .. s end", "exceeded its limit");
    assert_aborted("string.rep('x', 2^30)", "bytes of memory");
    assert_aborted("local t = {} for i = 1, 1000 do t[i] = string.rep('x', 100000 + i) end", "exceeded its limit");
    assert_fails("unpack({}, 1, 900000)", "too many results");
    assert_aborted("unpack({}, 1, 2000)", "1024 results");
}

#[test]
fn work_that_luau_cannot_interrupt_is_bounded_in_advance() {
    let sum = format!("local n{}", " n = s + s".repeat(499));
    for source in ["string.rep('1', 5000)", "string.rep('1', 4000) .. string.rep('1', 4000)"] {
        assert_aborted(&format!("local s = {source} {sum}"), "4202 bytes in a string");
    }
    assert_fails(&format!("local s = '{}' {sum}", "1".repeat(5_000)), "4202 bytes in a string");
    let long_argument = ScriptCall { arguments: vec![vec![b'1'; 5_000].into()], ..call(&format!("local s = 1 {sum}")) };
    assert!(matches!(run_call(&long_argument).0, Reply::ScriptFailed(message) if message.contains("in a string")));

    assert_aborted("local s = string.rep('a', 5000); s:find(s .. 'b', 1, true)", "that of a pattern");
}

#[test]
fn recursion_through_built_in_functions_does_not_overflow_the_native_stack() {
    assert_fails("local function f() string.gsub('a', '.', f) end f()", "ERR");
    assert_fails("local function f() table.sort({1, 2}, f) end f()", "ERR");
}

#[test]
fn deep_nesting_does_not_overflow_the_native_stack() {
    let nestings = [
        ("return ", "(", "1", ")"),
        ("return ", "{", "", "}"),
        ("return ", "- ", "1", ""),
        ("return ", "2^", "1", ""),
        ("return ", "", "1", "+1"),
        ("return ", "", "1", " ..1"),
        ("return ", "", "KEYS", ".a"),
        ("return ", "type(", "1", ")"),
        ("return ", "function()return ", "1", " end"),
        ("", "do ", "", "end "),
        ("local a:", "{", "b", "}"),
    ];
    for (start, open, middle, close) in nestings {
        let deepest = (MAX_SOURCE_BYTES - 16) / (open.len() + close.len());
        let source = |depth| format!("{start}{}{middle}{}", open.repeat(depth), close.repeat(depth));
        // Some of these depths are just within the parser's limit, and reach the compiler.
        for depth in [240, 330, 490, 990] {
            run(&source(depth.min(deepest)));
        }
        assert_fails(&source(deepest), "Error compiling script");
    }
}

#[test]
fn sources_replies_and_arguments_are_bounded() {
    assert_eq!(run(&format!("return 1{}", " ".repeat(MAX_SOURCE_BYTES - 8))), Reply::Integer(1));
    assert_fails(&" ".repeat(MAX_SOURCE_BYTES + 1), "16384 bytes");

    let nested = |depth| format!("return {}{}", "{".repeat(depth), "}".repeat(depth));
    assert!(matches!(run(&nested(MAX_REPLY_DEPTH)), Reply::Array(_)));
    assert_fails(&nested(MAX_REPLY_DEPTH + 1), "16 nested tables");
    assert_fails("local t = {} t[1] = t return t", "16 nested tables");
    assert_fails("local t = {} for i = 1, 15 do t = {t, t, t, t} end return t", "bytes in a reply");
    assert_fails("return string.rep('x', 70000)", "bytes in a reply");

    let many = ScriptCall { arguments: vec![Bytes::new(); MAX_VALUES + 1], ..call("return 1") };
    assert!(matches!(run_call(&many).0, Reply::ScriptFailed(message) if message.contains("keys or arguments")));
}

#[test]
fn writes_before_an_ordinary_error_stay() {
    let source = "redis.call('incr', KEYS[1])\nerror('boom')";
    let expected = format!("ERR user_script:2: boom script: {}, on @user_script:2.", Digest::of(source.as_bytes()));
    assert_eq!(run_call(&call(source)), (Reply::ScriptFailed(expected), true));
}

#[test]
fn a_script_cannot_hide_an_unsupported_command_or_an_undeclared_key() {
    for attempt in ["redis.call('zadd', KEYS[1])", "redis.pcall('zadd', KEYS[1])", "pcall(redis.call, 'zadd')"] {
        let (reply, has_written) = run_call(&call(&format!("redis.call('incr', KEYS[1]) {attempt} return 1")));
        assert!(matches!(&reply, Reply::Unsupported { command, .. } if command == "ZADD"), "{attempt}: {reply:?}");
        assert!(!has_written);
    }
    assert!(matches!(run("redis.pcall('set', KEYS[1], 'text')"), Reply::Unsupported { .. }));
    assert_aborted("redis.pcall('get', 'other')", "not in KEYS");
    assert_aborted("KEYS[1] = 'other' redis.pcall('get', KEYS[1])", "not in KEYS");
}

#[test]
fn a_script_cannot_hide_that_its_key_is_a_window() {
    let mut slots = [Slot::Window(Window { count: 1, ttl_ms: 1_000 })];
    let reply = Interpreter.run(&call("redis.pcall('incr', KEYS[1]) return 1"), &mut slots, CLOCK);
    assert!(matches!(&reply, Reply::ScriptFailed(message) if message.starts_with("WRONGTYPE")), "{reply:?}");
}

#[test]
fn an_expiry_that_is_computed_from_time_lasts_as_long_on_a_late_shard_clock() {
    let source = "redis.call('set', KEYS[1], 1, 'exat', redis.call('time')[1] + 60) return redis.call('ttl', KEYS[1])";
    assert_eq!(run(source), Reply::Integer(60));
}

#[test]
fn the_scripts_of_one_step_get_different_random_numbers() {
    let calls = vec![Call::Script(call("return math.random(1, 9999999999)")); 2];
    let replies = CounterStep { keys: Vec::new(), tenant: None, database: Default::default(), calls }.run(
        &mut [],
        CLOCK,
        Some(&Interpreter),
    );
    assert!(matches!(replies[..], [Reply::Integer(a @ 1..), Reply::Integer(b @ 1..)] if a != b), "{replies:?}");
}

#[test]
fn no_state_survives_a_call() {
    let changes = [
        "x = 1",
        "_G.x = 1",
        "rawset(_G, 'x', 1)",
        "KEYS = {}",
        "redis.call = nil",
        "server.x = 1",
        "string.x = 1",
        "table.insert(math, 1)",
        "rawset(bit, 'x', 1)",
        "rawset(table, 'x', 1)",
        "_G['__tollgate' .. '_joiner'].x = 1",
    ];
    for source in changes {
        assert_fails(source, "readonly table");
    }
    for _ in 0..2 {
        assert_eq!(run("ARGV[#ARGV + 1] = 1 redis.setresp(3) return #ARGV"), Reply::Integer(2));
        assert_eq!(run("return redis.call('get', KEYS[1]) == false"), Reply::Integer(1));
    }
}

#[test]
fn random_numbers_depend_only_on_the_step() {
    let random = call("return math.random(1e9)");
    let first = run_call(&random).0;
    assert!(matches!(first, Reply::Integer(_)));
    run("math.randomseed(1) math.random()");
    assert_eq!(run_call(&random).0, first);
    assert_ne!(Interpreter.run(&random, &mut [Slot::Absent], StepClock { now_ns: 1, ..CLOCK }), first);
    assert_eq!(run("return tostring({}) .. tostring(type)"), text("table: 0x0function: 0x0"));
}

#[test]
fn what_is_missing_fails_by_its_name() {
    for name in ["cjson", "cmsgpack", "struct", "os", "coroutine", "loadstring", "getfenv", "setmetatable"] {
        assert_aborted(&format!("local used = {name}"), &format!("needs '{name}'"));
    }
    for name in ["io", "debug", "require", "print", "buffer", "vector"] {
        assert_fails(&format!("return {name}"), &format!("nonexistent global variable '{name}'"));
    }
    assert_fails("return ('x'):split('')", "split");
    assert_fails("return {big_number = '1'}", "not supported");
    assert_aborted("redis.set_repl(0)", "not replicated");
}

#[test]
fn bytecode_and_ways_around_the_joiner_do_not_compile() {
    let bytecode = mlua::chunk::Compiler::new().compile("return 1").unwrap();
    assert!(check(&bytecode).is_err());
    for source in ["return `{1}`", "local s = '' s ..= s", "local __tollgate_joiner", "return 1\0 + 1", "return '"] {
        assert_fails(source, "Error compiling script (new function): user_script:1:");
    }
}

#[test]
fn only_the_operator_is_rewritten_and_lines_keep_their_numbers() {
    assert_eq!(
        run(r#"return '..\'..' .. "--" .. [=[]]..]=] --[[ ' ]] .. 1/3 -- " .."#),
        text("..'..--]]..0.33333333333333")
    );
    assert_eq!(run("return (function(...) return select('#', ...)..'' end)(1, 2)"), text("2"));
    assert_fails("#!lua\n--[[\n\n]] local a = 1 .. 2 -- ..\nreturn a .. nil", "on @user_script:5.");
}

#[test]
fn a_read_only_call_or_script_cannot_write() {
    let write = "return redis.call('incr', KEYS[1])";
    let read_only = |source: &str| ScriptCall { is_read_only: true, ..call(source) };
    for call in [read_only(write), call(&format!("#!lua flags=no-writes\n{write}")), read_only("#!lua\nreturn 1")] {
        assert!(matches!(run_call(&call), (Reply::ScriptFailed(_), false)), "{call:?}");
    }
    assert_eq!(run_call(&call(&format!("#!lua flags=allow-oom\n{write}"))), (Reply::Integer(1), true));
}

#[test]
fn many_scripts_and_much_garbage_leave_the_machine_small() {
    for number in 0..3_000 {
        let source = format!("return #string.rep('x', 50000 + {number}) .. '{}'", "y".repeat(2_000));
        assert!(matches!(run(&source), Reply::Bulk(_)));
    }
    let used = MACHINE.with_borrow(|machine| machine.as_ref().unwrap().used_memory());
    assert!(used < 8 << 20, "{used} bytes");
}
