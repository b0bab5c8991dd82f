"""Quorums that survive the loss of a zone and one more disk (Verbitski et al., SIGMOD 2017).

There are three zones of two nodes each: (n1, n2), (n3, n4) and (n5, n6). Reads and writes work as in quorums.py.
"""
from node import Rejected
from quorums import Quorums


class Aurora(Quorums):
    flaws = ["three-replicas"]

    async def start(self):
        if self.flaw == "three-replicas":
            self.replicas, self.write_quorum, self.read_quorum = [1, 3, 5], 2, 2
        else:
            self.replicas, self.write_quorum, self.read_quorum = [1, 2, 3, 4, 5, 6], 4, 3
        self.every(0.1, self.rebuild)

    async def rebuild(self):
        """Fills a new disk with whatever the other replicas still have."""
        if "rebuilt" not in self.disk:
            for replica in self.replicas:
                for key, (version, value) in await self.call_until_reply(replica, self.copies):
                    self.store(key, version, value)
            self.disk["rebuilt"] = True

    def copies(self):
        return list(self.disk.table("copy").items())

    def load_if_rebuilt(self, key):
        if "rebuilt" not in self.disk:
            raise Rejected("an incomplete replica must not count toward a read quorum")
        return self.load(key)

    async def newest(self, key):
        return max(await self.quorum(self.read_quorum, self.load_if_rebuilt, key), key=lambda copy: copy[0])
