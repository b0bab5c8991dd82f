"""Transfers as local transactions with compensation: try, then confirm or cancel (after Helland, CIDR 2007).

n1 coordinates, and n2 and n3 hold the accounts. Each key is a separate bank. There is no isolation, so a read first waits until
its bank has no transfer in progress.
"""
import asyncio, collections

from node import Node, Rejected, Timeout, unique

COORDINATOR = 1
TRY_TIMEOUT, CHECKS = 0.15, 0.02  # CHECKS is the time that a try spends on business rules, in seconds.


class TryConfirmCancel(Node):
    flaws = ["forgets-early-cancel", "not-idempotent"]

    async def start(self):
        self.gates = collections.defaultdict(asyncio.Lock)
        for txn in self.disk.table("open"):  # Finish the transfers that a crash interrupted.
            self.spawn(self.complete(txn))

    def owner(self, account):
        return 2 + ord(account) % 2

    async def request(self, f, key, value):
        if value:
            return await self.call(COORDINATOR, self.audit if f == "read" else self.transfer, key, value, timeout=1.5)

    # The coordinator

    async def transfer(self, key, transfer):
        txn, steps = unique(), [[transfer["from"], -transfer["amount"]], [transfer["to"], transfer["amount"]]]
        async with self.gates[key]:
            self.disk["open", txn] = [key, steps]
        try:
            for account, amount in steps:
                await self.call(self.owner(account), self.attempt, txn, key, account, amount, timeout=TRY_TIMEOUT)
            self.disk["confirmed", txn] = True
        except Timeout:
            raise Rejected("cancelled")
        finally:
            self.spawn(self.complete(txn))

    async def complete(self, txn):
        key, steps = self.disk["open", txn]
        outcome = self.confirm if ("confirmed", txn) in self.disk else self.cancel
        await asyncio.gather(*(self.call_until_reply(self.owner(account), outcome, txn, key, account, amount) for account, amount in steps))
        self.disk["open", txn] = None

    async def audit(self, key, initial):
        async with self.gates[key]:
            while any(bank == key for bank, _ in self.disk.table("open").values()):
                await asyncio.sleep(0.01)
            parts = await self.gather([2, 3], 2, self.balances, key, list(initial))
            return {account: initial[account] + sum(part[account] for part in parts) for account in initial}

    # The owner of an account

    def balances(self, key, accounts):
        return {account: self.balance(key, account) for account in accounts}

    def balance(self, key, account):
        return self.disk.get(("balance", key, account), 0)

    def state(self, txn, account):
        return self.disk.get(("state", txn, account))

    def record(self, txn, key, account, state, change):
        self.disk.update({("state", txn, account): state, ("balance", key, account): self.balance(key, account) + change})

    async def attempt(self, txn, key, account, amount):
        """The try step. Applies a debit at once. A credit is applied only on confirmation, so that nobody can spend it earlier."""
        await asyncio.sleep(CHECKS)
        if self.state(txn, account):
            raise Rejected("already cancelled")
        self.record(txn, key, account, "tried", min(amount, 0))

    def confirm(self, txn, key, account, amount):
        if self.state(txn, account) == "tried" or self.flaw == "not-idempotent":
            self.record(txn, key, account, "confirmed", max(amount, 0))

    def cancel(self, txn, key, account, amount):
        if self.state(txn, account) == "tried":
            self.record(txn, key, account, "cancelled", -min(amount, 0))
        elif self.flaw != "forgets-early-cancel":
            self.record(txn, key, account, "cancelled", 0)  # There is nothing to undo yet, but the try may still arrive.
