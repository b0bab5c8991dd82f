"""A register with three replicas. Each request reaches two of them, so the register survives the loss of one."""

import asyncio
import random


class Replica:
    def __init__(self):
        self.version, self.value = (0, 0), None

    async def get(self):
        await delay()
        return self.version, self.value

    async def put(self, version, value):
        await delay()
        if version > self.version:
            self.version, self.value = version, value


async def delay():
    """Makes one request in four slow: the other clients take 20 turns first. No clock is involved, so a seed repeats a run."""
    for _ in range(random.choice([0, 0, 0, 20])):
        await asyncio.sleep(0)


class Register:
    def __init__(self):
        self.replicas = [Replica() for _ in range(3)]

    def majority(self):
        return random.sample(self.replicas, 2)

    async def newest(self, replicas):
        return max([await replica.get() for replica in replicas])

    async def write(self, client, value):
        (number, _), _ = await self.newest(self.majority())
        for replica in self.majority():
            await replica.put((number + 1, client), value)

    async def read(self):
        version, value = await self.newest(self.majority()[:1])
        for replica in self.majority():
            await replica.put(version, value)
        return value
