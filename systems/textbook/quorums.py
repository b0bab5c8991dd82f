"""A register without a leader: reads and writes go to a majority (Attiya, Bar-Noy and Dolev, 1995).

Quorums alone cannot implement compare-and-set, which needs consensus.
"""
import time

from node import Node, Rejected, Timeout, unique


class Quorums(Node):
    flaws = ["no-read-repair", "clock-timestamps", "always-available"]
    alone_until = 0

    async def start(self):
        self.replicas = self.nodes
        self.read_quorum = self.write_quorum = len(self.nodes) // 2 + 1

    async def request(self, f, key, value):
        if f == "read":
            version, value = await self.newest(key)
            if self.flaw != "no-read-repair":
                # The newest version may be on one replica only. Write it back before returning it, so that every later read sees it.
                await self.quorum(self.write_quorum, self.store, key, version, value)
            return value
        if f != "write":
            raise Rejected("unsupported")
        if self.flaw == "clock-timestamps":
            number = self.clock.now()  # Saves a round trip.
        else:
            (number, _), _ = await self.newest(key)
        await self.quorum(self.write_quorum, self.store, key, [number + 1, unique()], value)

    async def newest(self, key):
        return max(await self.quorum(self.read_quorum, self.load, key), key=lambda copy: copy[0])

    async def quorum(self, size, method, *arguments):
        if time.monotonic() < self.alone_until:
            return [method(*arguments)]
        try:
            return await self.gather(self.replicas, size, method, *arguments)
        except Timeout:
            if self.flaw != "always-available":
                raise
            self.alone_until = time.monotonic() + 2  # Consider the others down, and use only this node's replica.
            return [method(*arguments)]

    def load(self, key):
        return self.disk.get(("copy", key), [[0, ""], None])

    def store(self, key, version, value):
        if version > self.load(key)[0]:
            self.disk["copy", key] = [version, value]
