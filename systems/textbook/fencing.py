"""A counter that workers increment under a lock. The lock is kept in a real Redis, and expires after a fixed time.

Every node is a worker. n1 also runs Redis, and the storage service that holds the counter.
"""
import asyncio

from node import Node, Rejected
from servers import Redis

STORAGE = 1
LEASE_MS, WORK = 400, 0.08  # WORK is the time between a worker's read and its write, in seconds.
ACQUIRE = """local token = redis.call('incr', 'tokens')
             return redis.call('set', KEYS[1], token, 'nx', 'px', ARGV[1]) and token"""
RELEASE = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])"


class Fencing(Node):
    flaws = ["no-fencing"]

    async def start(self):
        self.redis = Redis(self, host=STORAGE)
        await self.redis.when_up("PING")

    async def request(self, f, key, value):
        if f == "read":
            return await self.call(STORAGE, self.count, key)
        token = await self.redis.run("EVAL", ACQUIRE, 1, key, LEASE_MS)
        if token is None:
            raise Rejected("held")
        count = await self.call(STORAGE, self.load, key, int(token))
        await asyncio.sleep(WORK)
        # Checking the lease here would not help: the pause can come after the check.
        await self.call(STORAGE, self.store, key, int(token), count + value)
        self.spawn(self.redis.run("EVAL", RELEASE, 1, key, token))

    # The storage

    def count(self, key):
        return self.disk.get(("count", key), 0)

    def load(self, key, token):
        self.fence(key, token)  # Fence reads too, or the old holder could write between the new holder's read and write.
        return self.count(key)

    def store(self, key, token, count):
        self.fence(key, token)
        self.disk["count", key] = count

    def fence(self, key, token):
        if self.flaw != "no-fencing":
            if token < self.disk.get(("token", key), 0):
                raise Rejected("fenced")
            self.disk["token", key] = token
