"""An application that runs its transactions on a real PostgreSQL, on n1. Each flaw is an isolation level below SERIALIZABLE."""
import asyncio, json

from node import Node, Rejected, Timeout
from servers import PostgreSQL

THINK = 0.01  # The application's work between two statements, in seconds.


class Isolation(Node):
    # PostgreSQL's REPEATABLE READ is snapshot isolation. None of PostgreSQL's levels allows dirty reads or writes, so "autocommit"
    # produces them by committing each statement separately.
    flaws = ["autocommit", "read-committed", "repeatable-read"]

    async def start(self):
        self.database = PostgreSQL(self, host=1)
        await self.database.when_up("CREATE TABLE IF NOT EXISTS items (key bigint PRIMARY KEY, value jsonb)")

    async def request(self, f, key, value):
        if f == "read":
            return None
        level = "serializable" if self.flaw == "none" else self.flaw.replace("-", " ")
        async with self.database.session() as sql:
            if level == "autocommit":
                try:
                    return await self.transaction(sql, f, key, value)
                except Rejected as error:
                    raise Timeout(f"{error}, but earlier statements have committed")
            await sql(f"BEGIN ISOLATION LEVEL {level}")
            result = await self.transaction(sql, f, key, value)
            await sql("COMMIT")
            return result

    async def transaction(self, sql, f, key, value):
        if f == "txn":
            return [[action, key, await self.step(sql, action, key, value)] for action, key, value in value]
        # `insert`: book a slot of room `key`, unless the room has a booking.
        if await sql(f"SELECT key FROM items WHERE key BETWEEN {8 * key} AND {8 * key + 7}"):
            raise Rejected("not-empty")
        await asyncio.sleep(THINK)
        await sql(f"INSERT INTO items VALUES ({8 * key + (value[0] or value[1])}, 'true')")

    async def step(self, sql, action, key, value):
        await asyncio.sleep(THINK)
        if action == "r":
            return json.loads(await sql(f"SELECT value FROM items WHERE key = {key}") or "null")
        new, changed = ([value], "items.value || excluded.value") if action == "append" else (value, "excluded.value")
        await sql(f"INSERT INTO items VALUES ({key}, '{new}') ON CONFLICT (key) DO UPDATE SET value = {changed}")
        return value
