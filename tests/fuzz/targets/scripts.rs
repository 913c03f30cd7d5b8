//! Fuzzes the interpreter. Every script must end, and leave the next one unaffected.
#![no_main]

use tollgate_counters::{Reply, Script, ScriptCall, ScriptRunner, Slot, StepClock};
use tollgate_scripts::Interpreter;

/// Input bytes from 128 stand for these words, because the fuzzer cannot see into Luau's parser.
const WORDS: &str = "return local function end while do if then for in true nil pcall error unpack tostring KEYS[1] \
                     ARGV redis.call redis.pcall 'incr' 'set' string.rep string.format string.gsub table.concat \
                     table.sort .. ... [[ ]] --";

fn run(source: Vec<u8>) -> Reply {
    let (script, keys) = (Script { source: source.into() }, vec![("k".into(), 0)]);
    let call = ScriptCall { script, keys, arguments: vec!["1".into()], is_read_only: false };
    Interpreter.run(&call, &mut [Slot::Absent], StepClock { now_ns: 0, wall_ns: 0 })
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let words: Vec<_> = WORDS.split(' ').collect();
    let expand = |byte: &u8| match byte.checked_sub(128) {
        Some(number) => format!(" {} ", words[usize::from(number) % words.len()]).into_bytes(),
        None => vec![*byte],
    };
    run(bytes.iter().flat_map(expand).collect());
    assert_eq!(run(b"return redis.call('incrby', KEYS[1], ARGV[1] .. 2)".into()), Reply::Integer(12));
});
