-- A fixed window and a token bucket that are both charged, or neither. ARGV holds the window's bound and its length in
-- seconds, then the bucket's emission interval and burst tolerance in microseconds.
-- Returns {limit that denies, units granted}: like INCREX, the second element is 0 for a denial.
if (tonumber(redis.call('GET', KEYS[1])) or 0) >= tonumber(ARGV[1]) then return {1, 0} end
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local arrival = math.max(tonumber(redis.call('GET', KEYS[2])) or 0, now) + ARGV[3]
if arrival - now > tonumber(ARGV[4]) then return {2, 0} end
redis.call('INCREX', KEYS[1], 'EX', ARGV[2], 'ENX')
redis.call('SET', KEYS[2], arrival, 'EX', ARGV[2])
return {0, 1}
