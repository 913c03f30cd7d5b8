-- Fixed windows that are all charged, or none. ARGV holds each window's bound and its length in seconds.
-- Returns {window that denies, units granted}: like INCREX, the second element is 0 for a denial.
for i = 1, #ARGV, 2 do
  local count = tonumber(redis.call('GET', KEYS[1] .. ':' .. ARGV[i + 1])) or 0
  if count >= tonumber(ARGV[i]) then return {(i + 1) / 2, 0} end
end
for i = 1, #ARGV, 2 do redis.call('INCREX', KEYS[1] .. ':' .. ARGV[i + 1], 'EX', ARGV[i + 1], 'ENX') end
return {0, 1}
