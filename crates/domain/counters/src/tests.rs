//! Runs commands from their words to their replies. `tests/deploy` compares them with Redis.

use tollgate_limiter::Key;

use crate::{
    COUNTER_COMMANDS, Call, CounterStep, Operation, ParseError, Reply, Slot, StepClock, StepKey, Syntax, Window,
};

/// The shard's clock is at 5,000 s, and the wall clock at 1,000 s.
const CLOCK: StepClock = StepClock { now_ns: 5_000_000_250_000, wall_ns: 1_000_000_000_000 };

/// The keys `a` and `b` are absent, and `w` is a window.
const SLOTS: [Slot; 3] = [Slot::Absent, Slot::Absent, Slot::Window(Window { count: 7, ttl_ms: 1_500 })];

fn parse(command: &str) -> Result<Operation, ParseError> {
    let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
    let mut position = |key: &[u8]| Ok(b"abw".iter().position(|name| [*name] == key).expect("a known key") as u16);
    Operation::parse(&words, &mut position).expect("a counter command")
}

fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Null => "null".to_owned(),
        Reply::Integer(integer) => integer.to_string(),
        Reply::Status(text) => text.clone(),
        Reply::Bulk(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
        Reply::Array(elements) | Reply::Map(elements) => {
            format!("[{}]", elements.iter().map(shown).collect::<Vec<_>>().join(","))
        }
        Reply::Error(message) => format!("-{message}"),
        Reply::Unsupported { command, message } => format!("unsupported {command}: {message}"),
        other => panic!("only scripts reply with {other:?}"),
    }
}

/// Runs lines of `command => reply` at one instant. A reply that ends in `*` is a prefix.
#[track_caller]
fn check(script: &str) {
    let mut slots = SLOTS;
    for line in script.trim().lines() {
        let (command, expected) = line.trim().split_once(" => ").expect("a line has an arrow");
        let reply = shown(&parse(command).map_or_else(|error| error.0, |operation| operation.apply(&mut slots, CLOCK)));
        let is_expected = expected.strip_suffix('*').map_or(reply == expected, |start| reply.starts_with(start));
        assert!(is_expected, "{command}: expected {expected}, got {reply}");
    }
}

#[test]
fn an_increment_retains_the_expiry_and_never_overflows() {
    check(
        r#"DECR a => -1
        TTL a => -1
        EXPIRE a 9 => 1
        incrby a 9223372036854775807 => 9223372036854775806
        INCR a => 9223372036854775807
        INCR a => -ERR increment or decrement would overflow
        DECRBY a -9223372036854775808 => -ERR decrement would overflow
        INCRBY a +1 => -ERR value is not an integer or out of range
        INCRBY a => -ERR wrong number of arguments for 'incrby' command
        TTL a => 9
        SET b 0.50 => OK
        INCR b => -ERR value is not an integer or out of range
        MGET a b => ["9223372036854775807","0.50"]"#,
    );
}

#[test]
fn a_float_increment_has_the_digits_of_redis() {
    check(
        r#"INCRBYFLOAT a 10.50 => "10.5"
        EXPIRE a 9 => 1
        INCRBYFLOAT a 0.1 => "10.6"
        INCRBYFLOAT a -5.6 => "5"
        INCR a => 6
        TTL a => 9
        SET b 1.0e3 => OK
        INCRBYFLOAT b .1 => "1000.09999999999999998"
        INCRBYFLOAT b 1e20 => "100000000000000001000"
        INCRBYFLOAT b 1e31 => unsupported INCRBYFLOAT: ERR the sum has more than 31 characters
        INCRBYFLOAT b 1e4000 => unsupported INCRBYFLOAT*
        INCRBYFLOAT b -inf => -ERR increment would produce NaN or Infinity
        INCRBYFLOAT b 1e5000 => -ERR value is not a valid float
        INCRBYFLOAT b 1e-5000 => -ERR value is not a valid float
        INCRBYFLOAT b nan => -ERR value is not a valid float
        INCRBYFLOAT b 1x => -ERR value is not a valid float
        SET b 1700000000000000 => OK
        INCRBYFLOAT b 0.1 => "1700000000000000.0999755859375"
        DEL b => 1
        INCRBYFLOAT b -1e-30 => "0"
        INCRBYFLOAT b 0.999999999999999999 => "1""#,
    );
}

#[test]
fn a_hash_keeps_up_to_four_numbers_in_the_order_of_their_insertion() {
    check(
        r#"HGETALL a => []
        HSET a last 5 tokens 0.50 last 6 => 2
        EXPIRE a 9 => 1
        HMSET a count 1 last 7 => OK
        HINCRBY a extra -2 => -2
        HGETALL a => ["last","7","tokens","0.50","count","1","extra","-2"]
        HSET a last 8 fifth 1 => unsupported HSET: ERR a hash holds up to 4 numbers*
        HINCRBY a fifth 1 => unsupported HINCRBY*
        HSET a last text => unsupported HSET: ERR the value is not a number*
        HSET a last 1 tokens => -ERR wrong number of arguments for 'hset' command
        HSETNX a last 9 => 0
        HMGET a last fifth => ["7",null]
        HINCRBY a tokens 1 => -ERR hash value is not an integer
        HINCRBY a last 9223372036854775807 => -ERR increment or decrement would overflow
        HINCRBYFLOAT a tokens inf => -ERR value is NaN or Infinity
        HINCRBYFLOAT a tokens 0.25 => "0.75"
        HDEL a last last fifth extra => 2
        HSETNX a last 9 => 1
        HGETALL a => ["tokens","0.75","count","1","last","9"]
        HEXISTS a extra => 0
        HLEN a => 3
        TTL a => 9
        HDEL a tokens count last => 3
        EXISTS a => 0"#,
    );
    check(&format!("HSET a {0} 1 => 1\nHSET a {0}x 1 => unsupported HSET*", "n".repeat(64)));
}

#[test]
fn a_key_holds_a_number_or_a_hash() {
    check(
        r#"HSET a n 1 => 1
        INCR b => 1
        GET a => -WRONGTYPE Operation*
        INCR a => -WRONGTYPE Operation*
        INCRBYFLOAT a x => -WRONGTYPE Operation*
        SET a 1 GET => -WRONGTYPE Operation*
        HGET b n => -WRONGTYPE Operation*
        HSET b n 1 => -WRONGTYPE Operation*
        HGETALL w => -WRONGTYPE *
        HSET w n 1 => -WRONGTYPE *
        MGET a b => [null,"1"]
        SETNX a 1 => 0
        RENAME a b => OK
        HGET b n => "1"
        SET b 2 => OK
        GET b => "2""#,
    );
}

#[test]
fn set_follows_its_options() {
    check(
        r#"SET a 1 XX => null
        SET a 1 NX PX 1499 => OK
        SET a 2 NX GET => "1"
        SETNX a 2 => 0
        SET a 3 KEEPTTL GET => "1"
        TTL a => 1
        SET a 4 => OK
        PTTL a => -1
        PSETEX a 1500 5 => OK
        TTL a => 2
        SET a 6 EX x EX 7 => OK
        PTTL a => 7000
        SET a 7 EXAT 1060 => OK
        PTTL a => 60000
        SET a 8 PXAT 1000000 => OK
        EXISTS a => 0
        SET a 1 NX XX => -ERR syntax error
        SET a 1 EX 1 PX 1 => -ERR syntax error
        SET a 1 EX 1 KEEPTTL => -ERR syntax error
        SET a 1 EX => -ERR syntax error
        SETEX a 0 1 => -ERR invalid expire time in 'setex' command
        SET a 1 PX 9223372036854775807 => -ERR invalid expire time in 'set' command"#,
    );
}

#[test]
fn text_values_and_comparisons_are_unsupported() {
    check(
        "SET a i:1; => unsupported SET: ERR the value is not a number*
        SETEX a 9 text => unsupported SETEX: ERR the value is not a number*
        SET a 1 IFEQ 1 => unsupported SET: ERR IFEQ is not supported; SET takes NX*
        EXISTS a => 0",
    );
}

#[test]
fn expire_follows_its_conditions_and_deletes_at_a_past_time() {
    check(
        "EXPIRE a 9 => 0
        INCR a => 1
        EXPIRE a 9 XX => 0
        EXPIRE a 9 GT => 0
        EXPIRE a 9 XX LT => 0
        EXPIRE a 9 LT => 1
        EXPIRE a 8 NX => 0
        EXPIREAT a 1009 GT => 0
        PEXPIREAT a 1009000 LT => 0
        PEXPIRE a 9001 gt => 1
        PTTL a => 9001
        PERSIST a => 1
        PERSIST a => 0
        PEXPIREAT a 9223372036854775807 NX => 1
        TTL a => 9223372036849776
        EXPIRE a 0 GT => 0
        EXPIRE a 0 => 1
        PTTL a => -2
        EXPIRE a 9 NX GT => -ERR NX and XX, GT or LT options at the same time are not compatible
        EXPIRE a 9 GT LT => -ERR GT and LT options at the same time are not compatible
        EXPIRE a x Y => -ERR Unsupported option Y
        EXPIRE a -9223372036854775807 => -ERR invalid expire time in 'expire' command",
    );
}

#[test]
fn rename_moves_the_value_with_its_expiry() {
    check(
        r#"RENAME a b => -ERR no such key
        SET a 1 EX 9 => OK
        SET b 2 => OK
        RENAME a a => OK
        RENAME a b => OK
        MGET a b => [null,"1"]
        TTL b => 9
        EXISTS a b b => 2
        DEL a b b => 1"#,
    );
}

#[test]
fn time_is_the_clock_of_the_shard() {
    check(r#"TIME => ["5000","250"]"#);
}

#[test]
fn a_window_can_be_read_but_not_written() {
    check(
        r#"INCR a => 1
        INCR w => -WRONGTYPE *
        SET w 1 => -WRONGTYPE *
        SET w 1 NX => null
        EXPIRE w 9 => -WRONGTYPE *
        PERSIST w => -WRONGTYPE *
        RENAME a w => -WRONGTYPE *
        RENAME w a => -WRONGTYPE *
        DEL a w => -WRONGTYPE *
        MGET a w => ["1","7"]
        TTL w => 2
        PTTL w => 1500"#,
    );
}

#[test]
fn a_step_that_would_delete_a_window_runs_nothing() {
    let calls = ["INCR a", "DEL w"].map(|command| Call::Command(parse(command).expect("a valid command")));
    let keys = [1, 2, 3].map(|bits| StepKey { key: Key::from_bits(bits), distant_window: None });
    let (step, mut slots) =
        (CounterStep { keys: keys.into(), tenant: None, database: Default::default(), calls: calls.into() }, SLOTS);

    let replies: Vec<_> = step.run(&mut slots, CLOCK, None).iter().map(shown).collect();
    assert!(replies.len() == 2 && replies.iter().all(|reply| reply.starts_with("-WRONGTYPE")), "{replies:?}");
    assert_eq!(slots, SLOTS);
}

#[test]
fn a_command_from_another_node_cannot_name_a_key_outside_its_step_or_overflow_a_time() {
    for command in COUNTER_COMMANDS.iter().filter(|command| command.name != "time") {
        let arguments = vec![b"9223372036".as_slice(); command.arity.unsigned_abs() as usize - 1];
        let [inside, outside] = [0, 1].map(|key| command.parse(&arguments, &mut |_| Ok(key)).expect("a valid command"));
        assert_eq!(inside.is_read_only(), command.syntax.is_read_only());
        assert_eq!(shown(&outside.apply(&mut [Slot::Absent], CLOCK)), "-ERR the command names a key outside its step");

        for (now_ns, wall_ns, time) in [(i64::MAX, i64::MIN, i64::MAX), (i64::MIN, i64::MAX, i64::MAX)] {
            let (mut slots, clock) = ([Slot::Absent], StepClock { now_ns, wall_ns });
            if !matches!(command.syntax, Syntax::Hash(_)) {
                Operation::set(0, 1, Some(time)).apply(&mut slots, clock);
            }
            assert!(!matches!(inside.apply(&mut slots, clock), Reply::Error(_)), "{}", command.name);
        }
    }
}
