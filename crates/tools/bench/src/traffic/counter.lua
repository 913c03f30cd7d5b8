-- A fixed window as rate limit libraries write it. ARGV[1] is its length in milliseconds.
-- Returns {hits, milliseconds left}. The caller compares the hits with its limit.
local left = redis.call('PTTL', KEYS[1])
if left > 0 then return {redis.call('INCR', KEYS[1]), left} end
local length = tonumber(ARGV[1])
redis.call('SET', KEYS[1], 1, 'PX', length)
return {1, length}
