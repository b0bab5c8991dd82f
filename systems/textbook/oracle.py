"""A timestamp oracle that counts in memory and rarely writes to storage, as in Percolator (Peng and Dabek, OSDI 2010).

n1 is the oracle, n2 its standby, and n3 their shared storage. Timestamps are unique, but they may not increase while both
n1 and n2 hand them out. A real system prevents that by giving the active oracle a lease.
"""
import asyncio

from node import Node, Timeout

ORACLE, STANDBY, STORAGE = 1, 2, 3
BATCH = 100


class Oracle(Node):
    flaws = ["saves-current-value"]

    async def start(self):
        self.active, self.lock, self.last, self.limit = ORACLE, asyncio.Lock(), 0, 0

    async def request(self, f, key, value):
        if f == "generate":
            asked = self.active
            try:
                return await self.call(asked, self.allocate)
            except Timeout:
                self.active = STANDBY if asked == ORACLE else ORACLE
                raise

    async def allocate(self):
        async with self.lock:
            if self.last == self.limit:
                if self.flaw == "saves-current-value":
                    self.last = await self.call(STORAGE, self.advance, self.last, 0)
                else:
                    # Save the end of the batch before using any of it, so that a successor starts above it.
                    self.last = await self.call(STORAGE, self.advance, self.last, BATCH)
                self.limit = self.last + BATCH
            self.last += 1
            return self.last

    def advance(self, at_least, reserved):
        """Returns the number from which to continue counting, and saves that number plus `reserved`."""
        start = max(at_least, self.disk.get("saved", 0))
        self.disk["saved"] = start + reserved
        return start
