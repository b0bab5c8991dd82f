"""Timestamps from clocks with a known error, as in Spanner (Corbett et al., OSDI 2012).

n1 stores every version of each key. Any node picks the timestamp of a read from its own clock.
"""
import asyncio, collections

from node import Node, apply

SHARD = 1
EPSILON = 0.1  # The assumed bound on the difference between any clock and the true time, in seconds.


class CommitWait(Node):
    flaws = ["no-wait"]

    async def start(self):
        self.locks, self.last = collections.defaultdict(asyncio.Lock), 0
        if "formed" in self.disk:
            await asyncio.sleep(4 * EPSILON)  # After a restart, wait until every timestamp from before the crash is in the past.

    def earliest(self):
        return self.clock.now() - EPSILON

    def latest(self):
        return self.clock.now() + EPSILON

    async def request(self, f, key, value):
        if f == "read":
            return await self.call(SHARD, self.read_at, key, self.latest(), timeout=1.5)
        await self.call(SHARD, self.commit, f, key, value, timeout=1.5)

    async def read_at(self, key, timestamp):
        async with self.locks[key]:
            self.last = max(self.last, timestamp)  # No later commit may change this snapshot.
            return next((value for at, value in self.versions(key) if at <= timestamp), None)

    async def commit(self, f, key, value):
        async with self.locks[key]:
            versions = self.versions(key)
            new = apply(f, versions[0][1] if versions else None, value)
            self.last = timestamp = max(self.latest(), self.last + 1e-6)
            self.disk["versions", key] = [[timestamp, new], *versions]
            # Commit wait: nobody learns of the commit until every clock within the error bound has passed its timestamp.
            while self.flaw != "no-wait" and self.earliest() <= timestamp:
                await asyncio.sleep(0.01)

    def versions(self, key):
        """Returns `[timestamp, value]` pairs, newest first."""
        return self.disk.get(("versions", key), [])
