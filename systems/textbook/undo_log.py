"""Compensation by undo records, as in Seata's AT mode: each step commits locally, and a rollback restores the old value.

The coordinator is inherited from try_confirm_cancel.py.
"""
from node import Rejected
from try_confirm_cancel import TryConfirmCancel


class UndoLog(TryConfirmCancel):
    flaws = ["no-global-lock"]

    def attempt(self, txn, key, account, amount):
        if self.state(txn, account):
            raise Rejected("already cancelled")
        if self.disk.get(("lock", key, account)) and self.flaw != "no-global-lock":
            raise Rejected("locked")  # The lock's holder may still roll back, and restoring the old balance would erase this change.
        before = self.balance(key, account)
        self.disk.update({
            ("balance", key, account): before + amount,
            ("undo", txn, account): before,
            ("state", txn, account): "tried",
            ("lock", key, account): txn,
        })

    def confirm(self, txn, key, account, amount):
        if self.state(txn, account) == "tried":
            self.disk.update({("state", txn, account): "confirmed", ("lock", key, account): None})

    def cancel(self, txn, key, account, amount):
        changes = {("state", txn, account): "cancelled"}
        if self.state(txn, account) == "tried":
            old = self.disk["undo", txn, account]
            self.log(f"key {key}: undoing {amount:+} changes account {account} by {old - self.balance(key, account):+}")
            changes.update({("balance", key, account): old, ("lock", key, account): None})
        self.disk.update(changes)
