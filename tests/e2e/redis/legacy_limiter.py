"""A legacy limiter: decides requests to an endpoint at a fixed rate, and prints how many it admitted.

Arguments: the Redis port, the endpoint, the limit per minute, requests per second, and the duration in seconds.
"""

import sys
import time

import redis

port, endpoint, limit, pace, seconds = int(sys.argv[1]), sys.argv[2], *map(float, sys.argv[3:6])
client = redis.Redis(port=port)
key = f"app:{endpoint}:requests"
admitted = 0
end = time.time() + seconds
while time.time() < end:
    now = time.time()
    with client.pipeline() as pipe:
        pipe.zremrangebyscore(key, "-inf", now - 60)
        pipe.zcard(key)
        pipe.zadd(key, {str(now): now})
        pipe.expire(key, 3600)
        _, count, _, _ = pipe.execute()
    # It counts before it adds, and so admits one more than the limit.
    admitted += count <= limit
    time.sleep(1 / pace)
print(admitted)
