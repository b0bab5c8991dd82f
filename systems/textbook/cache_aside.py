"""A real Redis, on n2, as a cache beside a real PostgreSQL, on n1. Every node is an application server.

Each flaw is one order of updating the cache (`set` or `delete`) and the database (`write`). The correct version combines memcache's
leases (Nishtala et al., NSDI 2013) with a count of each key's writes in progress. A key is not cached while its count is above zero.
"""
import json

from node import Node, Rejected, unique
from servers import PostgreSQL, Redis

TTL_MS = 150
BEGIN_WRITE = "redis.call('del', KEYS[1], KEYS[2]) return redis.call('incr', KEYS[3])"
LEASE = "if (redis.call('get', KEYS[3]) or '0') == '0' then redis.call('set', KEYS[2], ARGV[1]) end"
FILL = "if redis.call('get', KEYS[2]) == ARGV[1] then redis.call('set', KEYS[1], ARGV[2], 'px', ARGV[3]) end"


class CacheAside(Node):
    flaws = ["set-then-write", "write-then-set", "delete-then-write", "write-then-delete"]

    async def start(self):
        self.database, self.cache = PostgreSQL(self, host=1), Redis(self, host=2)
        await self.database.when_up("CREATE TABLE IF NOT EXISTS items (key bigint PRIMARY KEY, value bigint)")

    async def request(self, f, key, value):
        if f == "cas":
            raise Rejected("unsupported")
        return json.loads(await self.get(key)) if f == "read" else await self.put(key, value)

    async def get(self, key):
        if cached := await self.cache.run("GET", key):
            return cached
        if self.flaw != "none":
            value = await self.read(key)
            await self.set(key, value)
            return value
        lease = unique()
        await self.script(LEASE, key, lease)
        value = await self.read(key)
        await self.script(FILL, key, lease, value, TTL_MS)  # Any write that began in the meantime has revoked the lease.
        return value

    async def put(self, key, value):
        if self.flaw != "none":
            for step in self.flaw.split("-then-"):
                await getattr(self, step)(key, value)
            return
        await self.script(BEGIN_WRITE, key)
        await self.write(key, value)
        await self.cache.run("DECR", f"writers/{key}")  # If this is never reached, the key stays uncached: slow, but correct.

    async def read(self, key):
        return await self.database.run(f"SELECT value FROM items WHERE key = {key}") or "null"

    async def write(self, key, value):
        await self.database.run(f"INSERT INTO items VALUES ({key}, {value}) ON CONFLICT (key) DO UPDATE SET value = {value}")

    async def set(self, key, value):
        await self.cache.run("SET", key, value, "PX", TTL_MS)

    async def delete(self, key, _):
        await self.cache.run("DEL", key)

    async def script(self, script, key, *arguments):
        await self.cache.run("EVAL", script, 3, key, f"lease/{key}", f"writers/{key}", *arguments)
