"""Chain replication with reads from any node (CRAQ: Terrace and Freedman, 2009), without reconfiguration.

Writes enter at the head, n1, and commit at the tail, the last node. A version is dirty until the tail's acknowledgement returns.
"""
from node import Node, Rejected, apply

HEAD = 1


class Chain(Node):
    flaws = ["dirty-reads"]

    async def start(self):
        self.tail, self.committed = self.nodes[-1], {}

    async def request(self, f, key, value):
        if f != "read":
            return await self.call(HEAD, self.update, f, key, value, timeout=0.8)
        if self.is_dirty(key) and self.flaw != "dirty-reads":
            return (await self.call(self.tail, self.newest, key))[1]
        return self.newest(key)[1]

    def newest(self, key):
        return self.disk.get(("copy", key), [0, None])

    def is_dirty(self, key):
        return self.newest(key)[0] > self.committed.get(key, 0)

    async def update(self, f, key, value):
        if f == "cas" and self.is_dirty(key):
            raise Rejected("a write is in progress")
        version, current = self.newest(key)
        await self.propagate(key, version + 1, apply(f, current, value))

    async def propagate(self, key, version, value):
        if version > self.newest(key)[0]:
            self.disk["copy", key] = [version, value]
        if self.me != self.tail:
            await self.call(self.me + 1, self.propagate, key, version, value, timeout=0.6)
        self.committed[key] = max(version, self.committed.get(key, 0))
