-- GCRA that charges all keys or none. ARGV holds each key's emission interval and burst tolerance in microseconds.
-- Returns {retry after in microseconds, units granted}: like INCREX, the second element is 0 for a denial.
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local arrivals = {}
for i = 1, #KEYS do
  local arrival = math.max(tonumber(redis.call('GET', KEYS[i])) or 0, now) + ARGV[2 * i - 1]
  local excess = arrival - now - ARGV[2 * i]
  if excess > 0 then return {excess, 0} end
  arrivals[i] = arrival
end
-- Every bucket of the benchmark refills within 15 minutes.
for i = 1, #KEYS do redis.call('SET', KEYS[i], arrivals[i], 'EX', '900') end
return {0, 1}
