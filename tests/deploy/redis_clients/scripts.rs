//! Runs scripts on Redis 8.8 and on a node, and compares the bytes of their replies in RESP2 and RESP3.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use fastrand::Rng;
use tollgate_test_support::node::Home;

use super::CONFIG;
use crate::redis_server::RedisServer;

/// One script a line. Each runs with two keys and the arguments `7` and `0.5`. `NEWLINE` stands for a line break.
const SCRIPTS: &str = r#"
return {1, -1.9, 2^53, -2^63, 'text', '', true, false, {}, {{2}}, type}
return {1, nil, 3}
return 1, 2
return nil
return false
local nothing
return {KEYS, ARGV, #KEYS, type(ARGV[1]), ARGV[1] * 1000, ARGV[2] + 1 .. ''}
return {1, a = 2, err = 3, ok = {}}
return {{err = 'x'}, {err = 'A b\r\nc'}, {ok = 'a\0b'}, {ok = 'x', err = 'E y'}}
return {{double = 1.5}, {double = 3}, {double = 1/0}, {map = {a = {1}}}, {set = {a = true}}}
return {redis.error_reply('x'), redis.error_reply('-CODE y z'), redis.error_reply(''), redis.error_reply(1)}
return {redis.status_reply('FINE'), redis.status_reply(), redis.replicate_commands(), redis.set_repl(redis.REPL_ALL)}
return {redis.sha1hex(''), redis.sha1hex(1/3), redis.LOG_WARNING, redis.REDIS_VERSION, redis.REDIS_VERSION_NUM, _VERSION}
return redis.log(redis.LOG_DEBUG, 'a', 1)
return redis.log(9, 'a')
return redis.setresp(4)
redis.setresp(3) return {true, false, type(redis.call('get', KEYS[1]))}
return {redis.call('get', KEYS[1]) == false, redis.call('set', KEYS[1], 5), redis.call('mget', KEYS[1], KEYS[2])}
return {redis.call('set', KEYS[1], 5).ok, type(redis.call('get', KEYS[1])), type(redis.call('incr', KEYS[1]))}
return {redis.call('incrby', KEYS[1], 2^53 - 1), redis.call('incrby', KEYS[2], -0), redis.call('ttl', KEYS[1])}
return {#redis.call('time'), type(redis.call('TIME')[1])}
return redis.call('incrby', KEYS[1], 1.5)
return redis.pcall('incrby', KEYS[1], 1.5)
return {pcall(redis.call, 'incrby', KEYS[1], 'x')}
return {redis.pcall(), redis.pcall('get'), redis.pcall('get', {}), redis.pcall('get', nil), redis.pcall('get', true)}
redis.call('incr', KEYS[1]) NEWLINE redis.call('get')
error('boom')
error('boom', 0)
error({err = 'CODE text'})
error({})
error()
assert(false, 'boom')
return missing
return {pcall(error, {err = 'A b'})}
return {xpcall(function() error('a', 0) end, function(problem) return problem .. 'b' end)}
return {tostring(1/3), tostring(1e15), tostring(2^53), tostring(1e-5), tostring(100), tostring(nil), tostring(1/0)}
return {0.1 + 0.2 .. '', 1 .. 2, 'a' .. 1/3 .. 'b' .. 2/3, 1700000000.123456 .. '', 1 .. 2 == '12', -2 ^ 2 .. ''}
return {tonumber('0x10'), tonumber(' 5 '), tonumber('1e3'), tonumber('z', 36), tonumber('') or 'no', tonumber(false) or 'no'}
return string.format('%d %5.2f %s %s %x %g %.17g %% %q %-3s|', 3.7, 1/3, 1/3, 'a', 255, 1e20, 0.1, 'a"', 7)
return {string.len(1/3), ('abc'):upper(), ('a:b'):match('(.):(.)'), ('ab'):rep(2), ('abc'):sub(-2), ('abc'):byte(1, 2)}
return {('a b'):gsub('%a', '%0%0'), ('a.b'):find('.', 1, true), string.char(65), ('ab'):reverse(), ('a b'):gmatch('%a')()}
return {(('a'):gsub('a', 0.1 + 0.2)), (('ab'):gsub('.', {a = 1/3})), (('aa'):gsub('a', function() return 2/3 end, 1))}
local t = {3, 1, 2} table.sort(t) table.insert(t, 1/3) return {table.concat(t, ','), table.remove(t, 1), table.getn(t), unpack(t)}
local t = {3, 1, 2} table.sort(t, function(a, b) return a > b end) return {table.concat(t, 0, 2, 3), select('#', unpack(t))}
local sum = 0 for _, n in ipairs(ARGV) do sum = sum + n end for _, n in pairs({1}) do sum = sum + n end return sum .. ''
return {-7 % 3, math.fmod(-7, 3), math.mod(7, 2), math.floor(-0.5), math.ceil('1.2'), math.max(1, '2'), math.pow(2, 10)}
return {bit.band(-1, 255), bit.bor(1, 2^31), bit.bxor(5, 1), bit.bnot(0), bit.lshift(1, 33), bit.rshift(-1, 28)}
return {bit.arshift(-16, 2), bit.rol(1, 31), bit.ror(1, 1), bit.bswap(1), bit.tobit(2^32 + 1), bit.tohex(255), bit.tohex(255, -2)}
return {tostring(math.log(8, 2)), tostring(math.log('100', 10)), tostring(math.log(2, 'x')), math.random(-1.5, -1.2)}
return {bit.tobit(0.5), bit.tobit(1.5), bit.tobit(2.5), bit.tobit(-2.7), bit.tobit('1.5'), bit.tobit(1, 2), bit.tobit(1/0)}
return {bit.tobit(2^51 + 1), bit.tobit(2^53 + 2), bit.tobit(-2^52 - 3), bit.tobit(1e19), bit.band(2166136261 * 16777619, -1)}
return {bit.band(7, 1.5), bit.bor(0.6, 2, 3.5), bit.bxor(2.7), bit.bnot(1.5), bit.bswap(1.5), (pcall(bit.bor)), (pcall(bit.bor, 1, nil))}
return {bit.lshift(1.5, 1.5), bit.rshift(33, 31.6), bit.arshift(-2.7, 0), bit.rol(2.7, 3), bit.ror(1, -1.5), bit.tohex(31.6, '2.7')}
local t = {} for i, to in ipairs({'%-', '%%-', '%%%-', '%a%.%1', '%0%', '-'}) do t[i] = ('a b'):gsub('%a', to) end return t
return {string.format(1/3), table.concat({'a', 'b', 'c'}, ',', 1.7, 2.2), select('#', xpcall(error, function() return 1, 2 end))}
return {redis.call('hset', KEYS[1], 'b', 1/3, 'a', 2), redis.call('hgetall', KEYS[1]), redis.call('hgetall', KEYS[2])}
redis.call('hset', KEYS[1], 'last', 1700000000123456, 'tokens', -2/3e7) return table.maxn(redis.call('hgetall', KEYS[1]))
redis.call('hmset', KEYS[1], 1, 2) return {redis.call('hmget', KEYS[1], 'x', 1), redis.call('hget', KEYS[1], 'x') == false}
redis.setresp(3) redis.call('hset', KEYS[1], 'a', 1) return {redis.call('hgetall', KEYS[1]), redis.call('hgetall', KEYS[2])}
redis.setresp(3) redis.call('hset', KEYS[1], 'a', 1) return {redis.call('hgetall', KEYS[1]).map.a, #redis.call('hmget', KEYS[1], 'x')}
return {redis.call('incrbyfloat', KEYS[1], ARGV[2]), redis.call('hincrbyfloat', KEYS[2], 'a', -1/4), redis.call('hlen', KEYS[2])}
redis.setresp(3) return {type(redis.call('incrbyfloat', KEYS[1], 1)), type(redis.call('hincrbyfloat', KEYS[2], 'a', 1))}
redis.call('hset', KEYS[1], 'a', '9223372036854775807') return {redis.pcall('hincrby', KEYS[1], 'a', 1), redis.call('hget', KEYS[1], 'a')}
#!lua NEWLINE return redis.call('incr', KEYS[1])
#!lua flags=no-writes,allow-stale NEWLINE return redis.call('incr', KEYS[1])
#!lua flags=x NEWLINE return 1
#!lua a=b NEWLINE return 1
#!python NEWLINE return 1
#!lua
"#;

/// Commands whose words have no spaces. The digest is that of `return(1)`.
const COMMANDS: &str = "
EVAL return(1)
EVAL return(1) x
EVAL return(1) -1
EVAL return(1) 2 k
EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 0
EVALSHA short 0
SCRIPT LOAD return(1)
SCRIPT EXISTS DIGEST short
EVALSHA DIGEST 0
EVALSHA_RO DIGEST 0
EVAL_RO return(redis.call('get',KEYS[1])) 1 absent
EVAL_RO return(redis.call('del',KEYS[1])) 1 absent
EVAL_RO return(redis.call('hgetall',KEYS[1])) 1 absent
EVAL_RO return(redis.call('hdel',KEYS[1],'a')) 1 absent
EVAL_RO return(redis.call('incrbyfloat',KEYS[1],1)) 1 absent
SCRIPT
SCRIPT LOAD
SCRIPT EXISTS
SCRIPT KILL
SCRIPT FLUSH now
SCRIPT FLUSH ASYNC
EVALSHA DIGEST 0
";

/// Sends a command, and returns its raw reply.
fn call(connection: &mut BufReader<TcpStream>, words: &[&str]) -> String {
    let encoded: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    connection.get_mut().write_all(format!("*{}\r\n{encoded}ECHO end\r\n", words.len()).as_bytes()).unwrap();
    let mut reply = String::new();
    while !reply.ends_with("$3\r\nend\r\n") {
        assert_ne!(connection.read_line(&mut reply).unwrap(), 0, "{words:?}");
    }
    reply
}

#[test]
fn script_replies_equal_those_of_redis() {
    let Some(redis) = RedisServer::start() else { return };
    let node = Home::with_config(CONFIG).start();
    let mut pair = [&node.resp(), &redis.address].map(|address| BufReader::new(TcpStream::connect(address).unwrap()));
    let digest = call(&mut pair[1], &["EVAL", "return redis.sha1hex('return(1)')", "0"])[5..45].to_owned();
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        pair.iter_mut().for_each(|connection| drop(call(connection, &["HELLO", protocol])));
        let mut compare = |words: &[&str]| {
            let [ours, theirs] = pair.each_mut().map(|connection| call(connection, words));
            if ours != theirs {
                differences.push(format!("RESP{protocol} {words:?}\nTollgate: {ours:?}\nRedis:    {theirs:?}"));
            }
        };

        for script in SCRIPTS.trim().lines() {
            let script = script.replace(" NEWLINE ", "\n");
            compare(&["EVAL", &script, "2", "{t}a", "{t}b", "7", "0.5"]);
            compare(&["DEL", "{t}a", "{t}b"]);
        }
        for command in COMMANDS.replace("DIGEST", &digest).trim().lines() {
            compare(&command.split(' ').collect::<Vec<_>>());
        }

        // For rare numbers, Redis's algorithm prints more digits than it needs. None of these is one.
        let echo =
            "redis.call('set', KEYS[1], tonumber(ARGV[1])) return {redis.call('get', KEYS[1]), ARGV[1] + 0 .. ''}";
        let mut random = Rng::with_seed(1);
        for _ in 0..100 {
            let most = 10_i64.pow(random.u32(1..13));
            compare(&["EVAL", echo, "1", "number", &format!("{}e{}", random.i64(-most..most), random.i32(-20..7))]);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}
