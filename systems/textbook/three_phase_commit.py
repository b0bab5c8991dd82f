"""Three-phase commit (Skeen, 1981), with the timeout rules that most courses give.

An extra round tells the participants that all have voted yes, so that each can decide alone when the coordinator falls silent.
The protocol never blocks, but it assumes that a silent node has crashed. That assumption is its flaw, so it needs no `flaw` option.
"""
from node import Rejected
from two_phase_commit import TwoPhaseCommit


class ThreePhaseCommit(TwoPhaseCommit):
    flaws = []

    async def before_commit(self, participants, key, txn):
        await self.gather(participants, len(participants), self.pre_commit, key, txn)

    def pre_commit(self, key, txn):
        if key not in self.prepared or self.prepared[key]["txn"] != txn:
            raise Rejected("aborted")
        self.disk["prepared", key] = self.prepared[key] = {**self.prepared[key], "pre-committed": True}

    async def on_timeout(self, key, prepared):
        self.finish(key, prepared["txn"], commit="pre-committed" in prepared)
