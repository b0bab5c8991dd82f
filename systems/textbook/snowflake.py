"""Identifiers made of the time, the node's number and a sequence number, without any coordination (Twitter's Snowflake).

Time is counted in ticks, and a node keeps the last tick that it used only in memory. Identifiers therefore stay unique across a
restart only if the restart takes longer than any backward step of the clock.
"""
import asyncio

from node import Node

EPOCH, TICK = 1_700_000_000, 0.1  # seconds
PER_TICK = 1000


class Snowflake(Node):
    flaws = ["trusts-the-clock"]

    async def start(self):
        self.last, self.sequence = 0, 0

    def tick(self):
        return int((self.clock.now() - EPOCH) / TICK)

    async def request(self, f, key, value):
        while f == "generate":
            tick = self.tick()
            went_back = tick < self.last and self.flaw != "trusts-the-clock"
            if went_back or (tick == self.last and self.sequence == PER_TICK - 1):
                await asyncio.sleep(TICK)
                continue
            self.last, self.sequence = tick, self.sequence + 1 if tick == self.last else 0
            return (tick * 100 + self.me) * PER_TICK + self.sequence
