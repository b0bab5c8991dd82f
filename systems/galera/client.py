"""Labrys client for MariaDB Galera Cluster (docs/clients.md): registers and transactions, one table row for each key."""
import json, socket, struct, sys

address, port = sys.argv[1], int(sys.argv[2])
# Errors that imply a rollback: record changed, node not ready, lock wait timeout, and deadlock or certification conflict.
NOT_READY = 1047
ROLLED_BACK = (1020, NOT_READY, 1205, 1213)

class Refused(Exception):
    """An error returned by the server."""

class MariaDb:
    """A minimal implementation of the MariaDB protocol: one statement at a time."""
    def __init__(self, timeout):
        self.socket = socket.create_connection((address, port), 0.5)
        self.socket.settimeout(timeout)
        self.replies = self.socket.makefile("rb")
        self.receive()
        # Protocol 4.1, no password, CLIENT_FOUND_ROWS: an update counts matched rows even if their value is unchanged.
        self.send(1, struct.pack("<IIB23x", 0x8202, 1 << 24, 45) + b"root\0\0")
        self.receive()

    def send(self, number, body):
        self.socket.sendall(struct.pack("<I", len(body) | number << 24) + body)

    def receive(self):
        head = self.replies.read(4)
        length = int.from_bytes(head[:3], "little")
        body = self.replies.read(length)
        if not body or len(body) < length:
            raise OSError("connection lost")
        if body[0] == 0xFF:
            raise Refused(int.from_bytes(body[1:3], "little"), body[9:].decode())
        return body

    def execute(self, statement):
        """Returns the first column of a query's last row, or the number of rows that were changed."""
        self.send(0, b"\x03" + statement.encode())
        head = self.receive()
        if head[0] == 0:
            return head[1]
        row, ends = None, 0
        while ends < 2:
            # One EOF packet ends the column definitions, and a second ends the rows.
            body = self.receive()
            if body[0] == 0xFE and len(body) < 9:
                ends += 1
            elif ends:
                row = body[{0xFC: 3, 0xFD: 4}.get(body[0], 1):].decode()
        return row

def step(db, action, key, value):
    """Runs one step and returns the value read or written. Lists are stored with leading commas: `,5,6`."""
    if action == "r":
        found = db.execute(f"SELECT value FROM test.registers WHERE id = {key}")
        return found and json.loads(f"[{found[1:]}]" if found[0] == "," else found)
    new, changed = (f",{value}", "CONCAT(value, VALUES(value))") if action == "append" else (value, "VALUES(value)")
    db.execute(f"INSERT INTO test.registers VALUES ({key}, '{new}') ON DUPLICATE KEY UPDATE value = {changed}")
    return value

def perform(db, f, key, value):
    """Returns the completion. Once `db.commits` is set, an error may follow a successful commit."""
    if f == "txn":
        db.execute("BEGIN")
        try:
            steps = [[action, key, step(db, action, key, value)] for action, key, value in value]
            db.commits = any(action != "r" for action, _, _ in value)
            db.execute("COMMIT")
        except Refused:
            db.execute("ROLLBACK")
            raise
        return {"type": "ok", "value": steps}
    db.commits = f != "read"
    if f == "cas":
        found = db.execute(f"UPDATE test.registers SET value = '{value[1]}' WHERE id = {key} AND value = '{value[0]}'")
        return {"type": "ok"} if found else {"type": "fail", "error": "precondition-failed"}
    return {"type": "ok", "value": step(db, "r" if f == "read" else "w", key, value)}

db = None
for line in sys.stdin:
    op = json.loads(line)
    try:
        db = db or MariaDb(op["timeout_ms"] / 1000)
        db.socket.settimeout(op["timeout_ms"] / 1000)
        db.commits = False
        answer = perform(db, op["f"], op.get("key"), op["value"])
    except (OSError, Refused) as error:
        is_unknown = db and db.commits and error.args[0] not in ROLLED_BACK
        answer = {"type": "info" if is_unknown else "fail", "error": str(error)}
        # Closing the connection rolls back the open transaction. A node that is not ready may reject the `ROLLBACK` too, and the
        # next `BEGIN` would then implicitly commit this transaction's writes.
        db = None if isinstance(error, OSError) or error.args[0] == NOT_READY else db
    print(json.dumps(answer), flush=True)
