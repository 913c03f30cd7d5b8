# Limits requests with the redis gem, through Sentinel. See ../sentinel.rs.

require "redis"

_library, limit, token, *addresses = ARGV
sentinels = addresses.map { |address| address.split(":") }.map { |host, port| { host: host, port: Integer(port) } }
redis = Redis.new(url: "redis://shop", sentinels: sentinels, password: token, timeout: 10)

$stdout.sync = true
$stdin.each_line do
  puts redis.incr("ann") <= Integer(limit) ? "allowed" : "denied"
rescue Redis::BaseError => error
  puts error.inspect
end
