"""A shard that moves between servers while clients cache its route, like a region of TiKV (Huang et al., VLDB 2020).

One shard holds all keys. n3 is the controller, which moves it back and forth between n1 and n2. Every node is also a client.
A route consists of the shard's owner and an epoch, which each move increments.
"""
import asyncio

from node import Node, Rejected, Timeout, apply

FIRST, SECOND, CONTROLLER = 1, 2, 3
MOVE_INTERVAL, GRACE = 1.5, 0.1  # The time between moves, and how long a move waits for requests in flight, in seconds.


class MovingShard(Node):
    flaws = ["no-epoch-check"]

    async def start(self):
        self.cached_route, self.moving = None, asyncio.Lock()
        if self.me == CONTROLLER:
            self.every(MOVE_INTERVAL, self.move)

    # A client

    async def request(self, f, key, value):
        if self.cached_route is None:
            try:
                self.cached_route = await self.call(CONTROLLER, self.look_up)
            except Timeout:
                raise Rejected("no route")
        owner, epoch = self.cached_route
        try:
            return await self.call(owner, self.execute, epoch, f, key, value)
        except Rejected as error:
            if str(error) == "stale route":
                self.forget_route()
            raise

    def forget_route(self):
        self.cached_route = None

    # A server

    def epoch(self):
        return self.disk.get("epoch", 0)

    def execute(self, epoch, f, key, value):
        if epoch != self.epoch() and self.flaw != "no-epoch-check":
            raise Rejected("stale route")
        current = self.disk.get(("value", key))
        if f == "read":
            return current
        self.disk["value", key] = apply(f, current, value)

    def hand_over(self, epoch):
        """Returns the shard's data. No route to this server has the new epoch, so its copy is frozen from now on."""
        self.disk["epoch"] = max(epoch, self.epoch())
        return list(self.disk.table("value").items())

    def take_over(self, epoch, values):
        if epoch > self.epoch():  # A late or repeated message must not overwrite newer writes.
            self.disk.update({"epoch": epoch, **{("value", key): value for key, value in values}})

    # The controller

    def route(self):
        return self.disk.get("route", [FIRST, 0])

    async def look_up(self):
        async with self.moving:
            return self.route()

    async def move(self):
        """Moves the shard to the other server. Each step is idempotent, so a controller that crashes repeats the move."""
        async with self.moving:
            for client in self.nodes:  # Do not wait for replies: one dead client would block all moves.
                self.spawn(self.call(client, self.forget_route))
            await asyncio.sleep(GRACE)
            old, epoch = self.route()
            new = SECOND if old == FIRST else FIRST
            values = await self.call_until_reply(old, self.hand_over, epoch + 1)
            await self.call_until_reply(new, self.take_over, epoch + 1, values)
            self.disk["route"] = [new, epoch + 1]
            self.log(f"moved the shard from n{old} to n{new}, epoch {epoch + 1}")
