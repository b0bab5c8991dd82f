"""A grow-only set that replicas spread by gossip (Demers et al., PODC 1987). Every node serves reads from its replica."""
import random

from node import Node


class Gossip(Node):
    flaws = ["no-anti-entropy"]

    async def start(self):
        self.peers = [node for node in self.nodes if node != self.me]
        if self.flaw != "no-anti-entropy":
            self.every(0.1, self.anti_entropy)

    async def request(self, f, key, value):
        if f == "read":
            return self.elements(key)
        self.merge([[key, [value]]])
        for peer in self.peers:  # Sending an update directly ("direct mail") is fast, but a lost message goes unnoticed.
            self.spawn(self.call(peer, self.merge, [[key, [value]]]))

    async def anti_entropy(self):
        self.merge(await self.call(random.choice(self.peers), self.exchange, self.state(), timeout=0.2))

    def exchange(self, theirs):
        self.merge(theirs)
        return self.state()

    def state(self):
        return list(self.disk.table("set").items())

    def elements(self, key):
        return self.disk.get(("set", key), [])

    def merge(self, state):
        """Union is commutative, associative and idempotent, so the order and number of exchanges do not matter."""
        for key, elements in state:
            if not set(elements) <= set(self.elements(key)):
                self.disk["set", key] = sorted({*elements, *self.elements(key)})
