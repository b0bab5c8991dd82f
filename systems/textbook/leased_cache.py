"""Write-back caches kept coherent by leases, after Frangipani (Thekkath, Mann and Lee, SOSP 1997).

Every node is a workstation. n1 is also the lock server and the shared disk. A workstation needs a block's lease to cache the block.
It logs each change on the shared disk, and writes the block back when it returns the lease. If a lease has expired, the server
replays the log of the lease's holder before it grants the lease again.
"""
import asyncio, collections, time

from node import Node, Rejected, apply, unique

SERVER = 1
LEASE, KEEP = 0.6, 0.15  # How long a lease lasts, and after how long a workstation returns it, in seconds.


class LeasedCache(Node):
    flaws = ["late-write-back", "replay-without-versions"]

    async def start(self):
        self.cache, self.locks = {}, collections.defaultdict(asyncio.Lock)

    # A workstation

    async def request(self, f, key, value):
        async with self.locks[key]:
            while key not in self.cache or time.monotonic() > self.cache[key]["until"]:
                await self.fetch(key)
            entry = self.cache[key]
            version, current = entry["block"]
            if f == "read":
                return current
            block = [version + 1, apply(f, current, value)]
            del self.cache[key]  # If the append times out, let the lease expire. Replaying the log then decides the outcome.
            await self.call(SERVER, self.append, self.me, key, entry["lease"], block)
            self.cache[key] = {**entry, "block": block}

    async def fetch(self, key):
        until = time.monotonic() + LEASE  # Counted from the request, so the lease expires here before it does on the server.
        try:
            lease, block = await self.call(SERVER, self.grant, self.me, key)
        except Rejected:
            return await asyncio.sleep(0.02)
        self.cache[key] = {"lease": lease, "until": until, "block": block}
        self.spawn(self.release(key, lease))

    async def release(self, key, lease):
        await asyncio.sleep(KEEP)
        async with self.locks[key]:
            if key in self.cache and self.cache[key]["lease"] == lease:
                await self.call(SERVER, self.write_back, key, lease, self.cache.pop(key)["block"])

    # The server

    def block(self, key):
        return self.disk.get(("block", key), [0, None])

    def holds(self, key, lease):
        return (self.disk.get(("lease", key)) or {}).get("id") == lease

    def grant(self, node, key):
        if held := self.disk.get(("lease", key)):
            if time.monotonic() < held["until"]:
                raise Rejected("held")
            self.replay(held["node"])
        self.disk["lease", key] = {"id": unique(), "node": node, "until": time.monotonic() + LEASE}
        return self.disk["lease", key]["id"], self.block(key)

    def append(self, node, key, lease, block):
        if not self.holds(key, lease):
            raise Rejected("the lease has expired")
        self.disk["log", node] = [*self.disk.get(("log", node), []), [key, block]]

    def write_back(self, key, lease, block):
        if self.holds(key, lease):
            self.disk.update({("block", key): block, ("lease", key): None})
        elif self.flaw == "late-write-back":  # An ordinary disk does not check leases.
            self.disk["block", key] = block

    def replay(self, node):
        blocks = {}
        for key, block in self.disk.get(("log", node), []):
            # The log also has changes that were written back long ago, and that other workstations have overwritten since.
            if block[0] > self.block(key)[0] or self.flaw == "replay-without-versions":
                blocks["block", key] = block
        self.disk.update({**blocks, ("log", node): []})
