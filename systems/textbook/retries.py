"""Retries that keep an overload going: a metastable failure (Bronson et al., HotOS 2021).

n1 is a server that issues unique numbers, one at a time and in the order of the requests. Every node is also a front end, which
passes requests on to it, and repeats those that time out.
"""
# node.py has no annotations.
# mypy: allow-untyped-calls
import asyncio

from node import Node, Rejected, Timeout

SERVER = 1
WORK_SECONDS = 0.025
QUEUE_LENGTH = 40
TIMEOUT_SECONDS = 0.15
ATTEMPTS = 10
# Each request earns its front end a part of a retry, and only a few can be saved up.
RETRIES_PER_REQUEST = 0.1
SAVED_RETRIES = 3


class Retries(Node):
    flaws = ["no-retry-budget"]  # noqa: RUF012

    async def start(self) -> None:
        self.budget = 0.0
        self.queued = 0
        self.working = asyncio.Lock()

    # A front end

    async def request(self, f: str, key: object, value: object) -> object:
        self.budget = min(self.budget + RETRIES_PER_REQUEST, SAVED_RETRIES)
        for _ in range(ATTEMPTS):
            try:
                return await self.call(SERVER, self.issue, timeout=TIMEOUT_SECONDS)
            except Timeout:
                if self.budget < 1 and self.flaw != "no-retry-budget":
                    break
                self.budget -= 1
        raise Timeout("the server is too slow")

    # The server

    async def issue(self) -> int:
        if self.queued == QUEUE_LENGTH:
            await asyncio.sleep(TIMEOUT_SECONDS)
            raise Rejected("the queue is full")
        self.queued += 1
        # It cannot tell that the caller has given up, and does the work anyway.
        async with self.working:
            await asyncio.sleep(WORK_SECONDS)
            count: int = self.disk.get("count", 0) + 1
            self.disk["count"] = count
        self.queued -= 1
        return count
