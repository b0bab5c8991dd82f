"""A registry of service providers, like Eureka or Dubbo's, and a gray failure (Huang et al., HotOS 2017).

n1 is the registry. The other nodes are providers, which issue unique numbers from a counter on their disk. Every node is also a
consumer, and calls the first provider whose heartbeats arrive.
"""
# node.py has no annotations.
# mypy: allow-untyped-calls
import asyncio
import time

from node import Node, Rejected

REGISTRY = 1
HEARTBEAT_SECONDS = 0.1
EXPIRY_SECONDS = 0.6


class Registry(Node):
    flaws = ["heartbeat-does-no-work"]  # noqa: RUF012

    async def start(self) -> None:
        self.heard: dict[int, float] = {}
        self.writing = asyncio.Lock()
        if self.me != REGISTRY:
            self.every(HEARTBEAT_SECONDS, self.send_heartbeat)

    # A consumer

    async def request(self, f: str, key: object, value: object) -> object:
        return await self.call(await self.call(REGISTRY, self.look_up), self.issue)

    # A provider

    async def issue(self) -> int:
        async with self.writing:
            count: int = self.disk.get("count", 0) + 1
            # Another thread waits for the disk, so the process stays responsive however slow that is.
            await asyncio.to_thread(self.disk.update, {"count": count})
        return count * len(self.nodes) + int(self.me)

    async def send_heartbeat(self) -> None:
        if self.flaw != "heartbeat-does-no-work":
            began = time.monotonic()
            await self.issue()
            if time.monotonic() - began > EXPIRY_SECONDS / 2:
                return
        await self.call(REGISTRY, self.note_heartbeat, self.me)

    # The registry

    def note_heartbeat(self, provider: int) -> None:
        self.heard[provider] = time.monotonic()

    def look_up(self) -> int:
        alive = [provider for provider, heard in self.heard.items() if time.monotonic() - heard < EXPIRY_SECONDS]
        if not alive:
            raise Rejected("no provider")
        return min(alive)
