"""Labrys client for PostgreSQL (docs/clients.md): registers and transactions, one table row for each key."""
import json, re, socket, struct, sys

own, primary, port, reads, commit, consistency = sys.argv[1:]
if commit == "mixed":
    commit = "local" if own == primary else "remote_apply"
# PostgreSQL's REPEATABLE READ is snapshot isolation. Standbys support nothing stricter.
LEVELS = {"snapshot-isolation": "REPEATABLE READ", "serializable": "SERIALIZABLE"}
LEVEL = LEVELS.get(re.sub("^(strong-session|strong|strict)-", "", consistency))
# SQLSTATEs that imply a rollback: write on a standby, serialization failure, deadlock.
ROLLED_BACK = ("25006", "40001", "40P01")

class Refused(Exception):
    """An error returned by the server, or a rejection by this client."""

class PostgreSql:
    """A minimal implementation of the PostgreSQL protocol: one statement at a time."""
    def __init__(self, address, timeout):
        self.socket = socket.create_connection((address, int(port)), 0.5)
        self.socket.settimeout(timeout)
        self.replies = self.socket.makefile("rb")
        settings = f"user\0postgres\0database\0postgres\0synchronous_commit\0{commit}\0\0"
        self.call(b"", struct.pack("!i", 3 << 16) + settings.encode())

    def execute(self, statement):
        return self.call(b"Q", statement.encode() + b"\0")

    def call(self, kind, body):
        """Returns the first column of a query's last row, or the number of rows that were changed."""
        self.socket.sendall(kind + struct.pack("!i", len(body) + 4) + body)
        result, error = None, None
        while True:
            head = self.replies.read(5)
            if len(head) < 5:
                raise OSError(f"connection lost: {error}")
            kind, length = struct.unpack("!ci", head)
            body = self.replies.read(length - 4)
            if len(body) < length - 4:
                raise OSError(f"connection lost: {error}")
            if kind == b"E":
                fields = {field[:1]: field[1:].decode() for field in body.split(b"\0")}
                error = Refused(fields[b"C"], fields[b"M"])
            elif kind == b"D":
                result = body[6:].decode()
            elif kind == b"C" and body.startswith((b"INSERT", b"UPDATE")):
                result = int(body[:-1].split()[-1])
            elif kind == b"Z":
                if error:
                    raise error
                return result

def step(db, action, key, value):
    """Runs one step and returns the value read or written. Lists are stored with leading commas: `,5,6`."""
    if action == "r":
        found = db.execute(f"SELECT value FROM registers WHERE key = {key}")
        return found and json.loads(f"[{found[1:]}]" if found[0] == "," else found)
    new, changed = (f",{value}", "registers.value || excluded.value") if action == "append" else (value, "excluded.value")
    db.execute(f"INSERT INTO registers VALUES ({key}, '{new}') ON CONFLICT (key) DO UPDATE SET value = {changed}")
    return value

def insert(db, key, rows):
    """Inserts a row if there is none. Each key owns a range of eight rows."""
    first = 8 * key
    if db.execute(f"SELECT key FROM registers WHERE key BETWEEN {first} AND {first + 7}"):
        raise Refused("not-empty")
    row = next(row for row in rows if row)
    db.execute(f"INSERT INTO registers VALUES ({first + row}, '{row}')")
    return rows

def perform(db, f, key, value):
    """Returns the completion. Once `db.commits` is set, an error may follow a successful commit."""
    if f == "generate":
        db.commits = True
        return {"type": "ok", "value": int(db.execute("SELECT nextval('ids')"))}
    if f in ("txn", "insert"):
        if LEVEL is None:
            raise Refused(f"unsupported isolation level: {consistency}")
        db.execute(f"BEGIN ISOLATION LEVEL {db.level}")
        try:
            if f == "insert":
                result = insert(db, key, value)
            else:
                result = [[action, key, step(db, action, key, value)] for action, key, value in value]
            db.commits = f == "insert" or any(action != "r" for action, _, _ in value)
            db.execute("COMMIT")
        except Refused:
            db.execute("ROLLBACK")
            raise
        return {"type": "ok", "value": result}
    db.commits = f != "read"
    if f == "cas":
        found = db.execute(f"UPDATE registers SET value = '{value[1]}' WHERE key = {key} AND value = '{value[0]}'")
        return {"type": "ok"} if found else {"type": "fail", "error": "precondition-failed"}
    return {"type": "ok", "value": step(db, "r" if f == "read" else "w", key, value)}

def is_read(op):
    return op["f"] == "read" or op["f"] == "txn" and all(action == "r" for action, _, _ in op["value"])

connections = {}
for line in sys.stdin:
    op = json.loads(line)
    address = own if reads == "own" and is_read(op) else primary
    db = connections.get(address)
    try:
        db = connections[address] = db or PostgreSql(address, op["timeout_ms"] / 1000)
        db.socket.settimeout(op["timeout_ms"] / 1000)
        db.commits, db.level = False, LEVEL if address == primary else "REPEATABLE READ"
        answer = perform(db, op["f"], op.get("key"), op["value"])
    except (OSError, Refused) as error:
        is_unknown = db and db.commits and error.args[0] not in ROLLED_BACK
        answer = {"type": "info" if is_unknown else "fail", "error": str(error)}
        # Closing the connection rolls back the open transaction.
        connections[address] = None if isinstance(error, OSError) else db
    print(json.dumps({**answer, "node": address}), flush=True)
