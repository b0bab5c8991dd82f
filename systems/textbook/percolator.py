"""Transfers with snapshot isolation and no coordinator log (Percolator: Peng and Dabek, OSDI 2010).

Each key is a separate bank, and a cell is one account of a bank. A transaction locks the cells that it writes. The first of them is its
primary cell. The transaction commits by replacing the lock on its primary cell with a new version. A reader that finds an abandoned lock
asks the primary cell what became of the transaction. n1 hands out the timestamps.
"""
import asyncio, time

from node import Node, Rejected, Timeout

ORACLE = 1
LOCK_TTL = 0.3  # seconds


class Percolator(Node):
    flaws = ["ignores-the-primary"]

    def owner(self, cell):
        return self.nodes[ord(cell[-1]) % len(self.nodes)]

    def timestamp(self):
        self.disk["timestamp"] = self.disk.get("timestamp", 0) + 1
        return self.disk["timestamp"]

    # The client's node

    async def request(self, f, key, value):
        start = await self.call(ORACLE, self.timestamp)
        if f == "read":
            return {account: initial + await self.get(f"{key}/{account}", start) for account, initial in (value or {}).items()}
        primary, secondary = f"{key}/{value['from']}", f"{key}/{value['to']}"
        try:
            for cell, amount in [(primary, -value["amount"]), (secondary, value["amount"])]:
                await self.call(self.owner(cell), self.prewrite, cell, start, primary, await self.get(cell, start) + amount)
            commit = await self.call(ORACLE, self.timestamp)
        except Timeout as error:
            raise Rejected(f"abandoned: {error}")
        if not await self.call(self.owner(primary), self.finish, primary, start, commit):  # The commit point.
            raise Rejected("rolled back by another transaction")
        self.spawn(self.call(self.owner(secondary), self.finish, secondary, start, commit))

    async def get(self, cell, start):
        while True:
            lock, balance = await self.call(self.owner(cell), self.read, cell, start)
            if not lock:
                return balance
            if not lock["expired"]:
                await asyncio.sleep(0.02)
                continue
            commit = None
            if self.flaw != "ignores-the-primary":
                commit = await self.call(self.owner(lock["primary"]), self.finish, lock["primary"], lock["start"], None)
            await self.call(self.owner(cell), self.finish, cell, lock["start"], commit)

    # The owner of a cell

    def versions(self, cell):
        """Returns `[commit timestamp, balance]` pairs, newest first."""
        return self.disk.get(("versions", cell), [[0, 0]])

    def read(self, cell, start):
        lock = self.disk.get(("lock", cell))
        if lock and lock["start"] < start:  # The lock's transaction may still commit with a timestamp within this snapshot.
            return {**lock, "expired": time.time() > lock["until"]}, None
        return None, next(balance for commit, balance in self.versions(cell) if commit < start)

    def prewrite(self, cell, start, primary, balance):
        if self.disk.get(("lock", cell)) or self.versions(cell)[0][0] > start or ("outcome", cell, start) in self.disk:
            raise Rejected("conflict")
        self.disk["lock", cell] = {"start": start, "primary": primary, "balance": balance, "until": time.time() + LOCK_TTL}

    def finish(self, cell, start, commit):
        """Commits the write of the transaction `start` to `cell` at the timestamp `commit`, or rolls it back if `commit` is None.

        Only the first call for a cell and a transaction has an effect. Every call returns the `commit` of that first call.
        """
        if ("outcome", cell, start) not in self.disk:
            changes, lock = {("outcome", cell, start): commit}, self.disk.get(("lock", cell))
            if lock and lock["start"] == start:
                changes["lock", cell] = None
                if commit:
                    changes["versions", cell] = [[commit, lock["balance"]], *self.versions(cell)]
            self.disk.update(changes)
        return self.disk["outcome", cell, start]
