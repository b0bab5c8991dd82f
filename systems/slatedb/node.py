"""A SlateDB writer, served over HTTP. A node opens the database if it sees no working writer, so only SlateDB's fencing keeps two writers apart."""
import asyncio, itertools, json, random, sys, time
from slatedb import uniffi as slate

address, port, writers, storage = sys.argv[1:]
peers = [peer for peer in writers.split(",") if peer != address]
EVERYTHING = slate.KeyRange(start=None, start_inclusive=False, end=None, end_inclusive=False)
markers = itertools.count()
db, last_commit, opening_until = None, 0, 0

class Sum(slate.MergeOperator):
    def merge(self, key, existing_value, operand):
        return b"%d" % (int(existing_value or 0) + int(operand))

class Transaction:
    """A transaction with JSON values."""
    def __init__(self, inner):
        self.inner = inner

    async def get(self, key, default=None):
        found = await self.inner.get(str(key).encode())
        return json.loads(found) if found else default

    async def put(self, key, value):
        await self.inner.put(str(key).encode(), json.dumps(value).encode())

    async def rows(self, key, limit=1_000_000):
        return await (await self.inner.scan_prefix(f"{key}/".encode(), EVERYTHING)).next_batch(limit)

    async def apply(self, f, key, value):
        """Returns `ok` and the result, or `fail` and the reason."""
        if f == "read" and value == []:
            value = [json.loads(row.value) for row in await self.rows(key)]
        elif f in ("read", "r"):
            value = await self.get(key, value)
        elif f == "write":
            await self.put(key, value)
        elif f == "cas":
            if await self.get(key) != value[0]:
                return "fail", "precondition-failed"
            await self.put(key, value[1])
        elif f == "append":
            await self.put(key, [*await self.get(key, []), value])
        elif f == "txn":
            value = [[step[0], step[1], (await self.apply(*step))[1]] for step in value]
        elif f == "add":
            await self.put(f"{key}/{value}", value)
        elif f == "increment":
            await self.inner.merge(str(key).encode(), b"%d" % value)
        elif f == "insert":
            if await self.rows(key):
                return "fail", "not-empty"
            await self.put(f"{key}/{value}", value)
        elif f == "enqueue":
            position = await self.get(key, 0)
            await self.put(key, position + 1)
            await self.put(f"{key}/{position:09}", value)
        elif f == "dequeue":
            for row in await self.rows(key, 1):
                await self.inner.delete(row.key)
                value = json.loads(row.value)
        return "ok", value

async def execute(f, key, value, level):
    """Runs an operation in a transaction that always writes, so that a fenced writer cannot answer even a read."""
    global last_commit
    if not db:
        return "elsewhere", None
    outcome = "fail"
    try:
        transaction = Transaction(await db.begin(slate.IsolationLevel[level]))
        result = await transaction.apply(f, key, value)
        await transaction.put(f"marker/{next(markers) % 100}", 0)
        outcome = "info"
        await (await transaction.inner.commit()).await_durable()
    except slate.Error.Transaction:
        return "fail", "conflict"
    except slate.Error as error:
        if not isinstance(error, slate.Error.Closed):
            log("operation failed:", repr(error))
        return outcome, repr(error)
    last_commit = time.monotonic()
    return result

def status():
    """Returns 200 on a working writer, and 409 while it opens the database, which can take so long that its peers should wait."""
    now = time.monotonic()
    return 200 if db and now < last_commit + 2 else 409 if now < opening_until else 503

async def serve(reader, writer):
    try:
        head = await reader.readuntil(b"\r\n\r\n")
        if head.startswith(b"GET"):
            writer.write(b"HTTP/1.0 %d \r\n\r\n" % status())
        else:
            reply = await execute(*json.loads(await reader.readuntil(b"\n")))
            writer.write(b"HTTP/1.0 200 \r\n\r\n" + json.dumps(reply).encode())
    except (OSError, EOFError):
        pass
    writer.close()

async def peer_leads(peer):
    reader, writer = await asyncio.open_connection(peer, port)
    try:
        writer.write(b"GET /leader HTTP/1.0\r\n\r\n")
        return (await reader.read())[9:12] in (b"200", b"409")
    finally:
        writer.close()

async def await_vacancy():
    """Returns once no peer has been seen to lead for a random time."""
    patience, seen = random.uniform(1, 4), time.monotonic()
    while time.monotonic() < seen + patience:
        if True in await asyncio.gather(*(asyncio.wait_for(peer_leads(peer), 0.5) for peer in peers), return_exceptions=True):
            seen = time.monotonic()
        await asyncio.sleep(0.3)

async def open_database():
    store = slate.ObjectStoreBuilder(slate.ObjectStoreType.S3)
    for name, value in {"endpoint": f"http://{storage}", "bucket": "labrys", "allow_http": "true", "access_key_id": "labrys", "secret_access_key": "labrys-secret", "timeout": "2s"}.items():
        store.with_config(name, value)
    builder = slate.DbBuilder("db", store.build())
    builder.with_settings(slate.Settings.from_file("slatedb.toml"))
    builder.with_merge_operator(Sum())
    return await builder.build()

def log(*words):
    print(f"{time.time():.3f} {' '.join(map(str, words))}", file=sys.stderr, flush=True)

async def main():
    global db, opening_until
    slate.init_logging(slate.LogLevel.INFO, None)
    await asyncio.start_server(serve, address, port)
    while True:
        await await_vacancy()
        try:
            log("opening the database")
            opening_until = time.monotonic() + 15
            db = await open_database()
            opening_until = time.monotonic() + 1
            log("opened the database")
            while not db.status().close_reason:
                await execute("read", "marker", None, "SNAPSHOT")
                await asyncio.sleep(0.5)
            closed, db = db, None
            log("the database was closed:", closed.status().close_reason)
            await closed.shutdown()
        except slate.Error as error:
            opening_until = 0
            log("gave up the database:", repr(error))

asyncio.run(main())
