"""Labrys client for node.rs (docs/clients.md). Any error after a write was sent leaves its outcome unknown."""
import json, sys, uuid
from http.client import HTTPConnection
import labrys

address, port, workload = sys.argv[1:]
READ = "SELECT value FROM kv WHERE key = ?1"
WRITE = "REPLACE INTO kv VALUES (?1, ?2)"
CAS = "UPDATE kv SET value = ?3 WHERE key = ?1 AND value = ?2"
# Lists are stored with leading commas: `,5,6`.
APPEND = "INSERT INTO kv VALUES (?1, ',' || ?2) ON CONFLICT (key) DO UPDATE SET value = value || excluded.value"
COPY = "REPLACE INTO kv VALUES (?2, (SELECT value FROM kv WHERE key = ?1))"

def call(op, method, body):
    node = HTTPConnection(address, int(port), timeout=op.timeout)
    node.request("POST", f"/{method}", json.dumps(body), {"Content-Type": "application/json"})
    response = node.getresponse()
    if response.status == 503:
        raise ConnectionRefusedError("the node is starting")
    if response.status != 200:
        raise RuntimeError(response.read().decode())
    return json.load(response)

def first_call(op, method, body):
    try:
        return call(op, method, body)
    except ConnectionRefusedError as error:
        raise labrys.Fail(str(error))

def parse(text):
    return text and json.loads(f"[{text[1:]}]" if text[0] == "," else text)

def transact(op):
    """`txn` returns only row counts, so each read copies its result to a row of its own, which is read afterwards."""
    prefix = uuid.uuid4().hex
    steps = [[COPY, str(key), f"{prefix}{n:03}"] if f == "r" else [APPEND, str(key), str(value)] for n, (f, key, value) in enumerate(op.value)]
    first_call(op, "txn", steps)
    reads = sum(f == "r" for f, _, _ in op.value)
    rows = call(op, "query_consistent", ["SELECT value FROM kv WHERE key BETWEEN ?1 AND ?1 || '999' ORDER BY key", prefix]) if reads else []
    if len(rows) != reads:
        print(f"Lost transaction: {op.value} was acknowledged, but its rows are missing", file=sys.stderr)
        raise RuntimeError("the rows of an acknowledged transaction are missing")
    return [[f, key, parse(rows.pop(0)) if f == "r" else value] for f, key, value in op.value]

def execute(op):
    key = str(op.key)
    if op.f == "txn":
        return transact(op)
    if op.f in ("lock", "is_locked", "unlock"):
        return first_call(op, op.f, [key, op.value])
    if workload == "counter":
        # `counter_get` reads the local replica. Adding 0 goes through the log.
        total = first_call(op, "counter_add", [key, op.value if op.f == "increment" else 0])
        return total if op.f == "read" else op.value
    if op.f == "read":
        rows = first_call(op, "query_consistent", [READ, key])
        return parse(rows[0]) if rows else op.value
    values = op.value if op.f == "cas" else [op.value]
    changed = first_call(op, "execute", [{"write": WRITE, "cas": CAS, "add": APPEND}[op.f], key, *map(json.dumps, values)])
    if op.f == "cas" and not changed:
        raise labrys.Fail("precondition-failed")
    return op.value

labrys.client(execute, reads=["read", "is_locked"])
