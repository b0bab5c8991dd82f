"""Record append of the Google File System (Ghemawat, Gobioff and Leung, SOSP 2003).

The primary, n1, picks an offset and has every replica write the record there. A read returns the copy of the file on the
client's own node. Padding, an offset at which that copy has no record, appears as null.
"""
from node import Node, Timeout

PRIMARY, ATTEMPTS = 1, 3


class RecordAppend(Node):
    flaws = ["ignores-a-failed-replica"]

    async def request(self, f, key, value):
        if f == "read":
            return self.file(key)
        for _ in range(ATTEMPTS):
            try:
                return await self.call(PRIMARY, self.append, key, value, timeout=0.5)
            except Timeout:
                pass  # Try again at a new offset. The old offset keeps a duplicate on some replicas, and padding on the others.
        raise Timeout("no attempt was acknowledged")

    async def append(self, key, record):
        offset, secondaries = len(self.file(key)), self.nodes[1:]
        self.write(key, offset, record)
        needed = len(secondaries) - (self.flaw == "ignores-a-failed-replica")
        await self.gather(secondaries, needed, self.write, key, offset, record)

    def file(self, key):
        return self.disk.get(("file", key), [])

    def write(self, key, offset, record):
        file = self.file(key) + [None] * (offset + 1 - len(self.file(key)))
        file[offset] = record
        self.disk["file", key] = file
