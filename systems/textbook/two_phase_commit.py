"""Transfers between accounts on different nodes, with two-phase locking and two-phase commit (Gray, 1978).

The client's node coordinates. If the coordinator has no record of a transaction, that transaction has aborted ("presumed abort").
Each key is a separate bank, with one lock on each node. A read is a transaction that changes nothing.
"""
import asyncio, time

from node import Node, Rejected, Timeout, unique

PARTICIPANT_TIMEOUT = 0.6  # How long a participant waits for the coordinator's next message, in seconds.


class TwoPhaseCommit(Node):
    flaws = ["aborts-alone", "vote-not-logged", "no-read-locks"]

    async def start(self):
        self.running, self.deadlines = set(), {}
        self.prepared = self.disk.table("prepared")  # By key: the transaction that holds the lock.
        self.every(0.1, self.check_deadlines)

    def owner(self, account):
        return self.nodes[ord(account) % len(self.nodes)]

    async def request(self, f, key, value):
        if f == "transfer":
            await self.transact(key, {value["from"]: -value["amount"], value["to"]: value["amount"]})
        elif value:
            if self.flaw == "no-read-locks":
                changes = {account: await self.call(self.owner(account), self.balance, key, account) for account in value}
            else:
                changes = await self.transact(key, dict.fromkeys(value, 0))
            return {account: initial + changes[account] for account, initial in value.items()}

    # The coordinator

    async def transact(self, key, amounts):
        """Adds the amounts to their accounts, and returns the previous balances."""
        txn, balances = unique(), {}
        participants = sorted({self.owner(account) for account in amounts})
        self.running.add(txn)
        try:
            for node in participants:  # Locks are taken in one order, so there is no deadlock.
                own = {account: amount for account, amount in amounts.items() if self.owner(account) == node}
                balances.update(await self.call(node, self.prepare, key, txn, self.me, own))
            await self.before_commit(participants, key, txn)
            self.disk["committed", txn] = True  # The commit point.
            return balances
        except Timeout as error:
            raise Rejected(f"aborted: {error}")
        finally:
            self.running.remove(txn)
            for node in participants:
                self.spawn(self.call(node, self.finish, key, txn, self.decision(txn)))

    async def before_commit(self, participants, key, txn):
        """Does nothing. Three-phase commit overrides this method with its extra round."""

    def decision(self, txn):
        if txn in self.running:
            raise Rejected("undecided")
        return ("committed", txn) in self.disk

    # A participant

    def balance(self, key, account):
        return self.disk.get(("balance", key, account), 0)

    async def prepare(self, key, txn, coordinator, amounts):
        deadline = time.monotonic() + 0.2
        while key in self.prepared:
            if time.monotonic() > deadline:
                raise Rejected("locked")
            await asyncio.sleep(0.005)
        self.prepared[key] = {"txn": txn, "coordinator": coordinator, "amounts": amounts}
        self.deadlines[key] = time.monotonic() + PARTICIPANT_TIMEOUT
        if self.flaw != "vote-not-logged":
            self.disk["prepared", key] = self.prepared[key]  # Voting yes is a promise, which must survive a crash.
        return {account: self.balance(key, account) for account in amounts}

    def finish(self, key, txn, commit):
        if key in self.prepared and self.prepared[key]["txn"] == txn:
            amounts = self.prepared.pop(key)["amounts"]
            balances = {("balance", key, account): self.balance(key, account) + amounts[account] for account in amounts}
            self.disk.update({("prepared", key): None, **(balances if commit else {})})

    async def check_deadlines(self):
        for key, prepared in self.prepared.items():
            if time.monotonic() > self.deadlines.get(key, 0):
                self.spawn(self.on_timeout(key, prepared))

    async def on_timeout(self, key, prepared):
        if self.flaw == "aborts-alone":
            return self.finish(key, prepared["txn"], False)
        # Only the coordinator knows the decision. While it is unreachable, the lock stays held: two-phase commit blocks.
        self.finish(key, prepared["txn"], await self.call(prepared["coordinator"], self.decision, prepared["txn"]))
