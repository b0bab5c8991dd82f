"""Primary-backup replication with one failover, after VMware FT (Scales, Nelson and Venkitachalam, 2010).

n1 is the primary, n2 the backup, and n3 the shared storage. If n1 and n2 lose contact, the storage decides which one continues alone.
"""
import asyncio, time

from node import Node, Rejected, Timeout, apply

PRIMARY, BACKUP, STORAGE = 1, 2, 3
HEARTBEAT, PEER_TIMEOUT = 0.2, 1.0  # seconds


class PrimaryBackup(Node):
    flaws = ["asynchronous", "no-test-and-set"]

    async def start(self):
        self.lock, self.unsent, self.last_heard = asyncio.Lock(), self.disk.table("value"), None
        self.every(HEARTBEAT, self.tick)

    async def request(self, f, key, value):
        if self.me == STORAGE or self.disk.get("survivor", PRIMARY) != self.me:
            return await self.call(self.disk.get("survivor", PRIMARY), self.execute, f, key, value)
        return await self.execute(f, key, value)

    async def execute(self, f, key, value):
        async with self.lock:
            current = self.disk.get(("value", key))
            try:
                new = apply(f, current, value)
                if new != current:
                    self.disk["value", key] = self.unsent[key] = new
            finally:
                # The output rule: no reply, not even to a read or a failed cas, before the backup has confirmed.
                if self.flaw != "asynchronous":
                    await self.replicate()
                if self.disk.get("survivor", PRIMARY) != self.me:
                    raise Timeout("no longer the primary")
            return current if f == "read" else None

    async def replicate(self):
        if "alone" not in self.disk:
            changes, self.unsent = list(self.unsent.items()), {}
            try:
                return await self.call(BACKUP, self.receive, changes, timeout=PEER_TIMEOUT)
            except (Rejected, Timeout):
                pass
        await self.go_alone()

    def receive(self, changes):
        if "alone" in self.disk:
            raise Rejected("the backup is taking over")
        self.last_heard = time.monotonic()
        if changes:
            self.disk.update({("value", key): value for key, value in changes})

    async def tick(self):
        if self.me == PRIMARY and self.flaw == "asynchronous":
            await self.replicate()
        elif self.me == PRIMARY:
            async with self.lock:
                await self.replicate()
        elif self.me == BACKUP:
            self.last_heard = self.last_heard or time.monotonic()
            if time.monotonic() - self.last_heard > PEER_TIMEOUT:
                await self.go_alone()

    async def go_alone(self):
        """Tries to become the only server, after losing contact with the peer.

        This node cannot tell whether the peer is dead or only cut off, so the peer may be running this method too.
        """
        if "survivor" not in self.disk:
            self.disk["alone"] = True
            if self.flaw == "no-test-and-set":
                self.disk["survivor"] = self.me
            else:
                self.disk["survivor"] = await self.call_until_reply(STORAGE, self.test_and_set, self.me)

    def test_and_set(self, candidate):
        if "survivor" not in self.disk:
            self.disk["survivor"] = candidate
        return self.disk["survivor"]
