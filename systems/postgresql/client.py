"""Labrys's client for PostgreSQL's protocol (docs/clients.md), on libpq through psycopg2, with one table row for each key.

It tries the nodes that may be the primary in turn, starting with its own, and stays with the first one that accepts writes.
"""
import json, select, time
import labrys, psycopg2
from labrys import drivers
from psycopg2 import extensions

own, reads, commit = drivers.own, drivers.settings.get("reads", "primary"), drivers.settings.get("synchronous-commit")
primaries = [server for server in drivers.servers if server.host in drivers.settings.get("primaries", server.host).split(",")]
if commit == "mixed":
    commit = "local" if own in primaries else "remote_apply"
LEVEL = drivers.isolation_level()
TLS = {"sslmode": "verify-ca" if drivers.ca else "disable", "sslrootcert": drivers.ca, "sslcert": drivers.certificate, "sslkey": drivers.key}
SCHEMA = {"table": "CREATE TABLE IF NOT EXISTS labrys (key bigint PRIMARY KEY, value text)", "ids": "CREATE SEQUENCE IF NOT EXISTS labrys_ids"}
UNDEFINED_TABLE, READ_ONLY = "42P01", "25006"
# SQLSTATEs that imply a rollback: serialization failure and deadlock.
CONFLICTS = ("40001", "40P01")
connections, deadline = {}, 0

def wait(connection):
    """Waits for a libpq call to finish, and raises TimeoutError at the deadline. The driver then closes the connection."""
    while (state := connection.poll()) != extensions.POLL_OK:
        wanted = ([connection], []) if state == extensions.POLL_READ else ([], [connection])
        if not any(select.select(*wanted, [], max(deadline - time.monotonic(), 0))):
            raise TimeoutError("no reply")

def connect(is_local):
    global deadline
    end, problem = deadline, None
    for server in [own] if is_local else list(primaries):
        deadline = min(end, time.monotonic() + 1)
        try:
            connection = psycopg2.connect(
                host=server.host, port=server.port, user=drivers.user or "postgres", password=drivers.password, gssencmode="disable",
                dbname=drivers.settings.get("database", "postgres"), **TLS,
                target_session_attrs="any" if is_local else "read-write", options=commit and f"-c synchronous_commit={commit}",
            )
            connection.autocommit = True
            return connection.cursor(), server.name
        except (OSError, psycopg2.Error) as error:
            problem = error
            if not is_local:
                primaries.append(primaries.pop(0))
        finally:
            deadline = end
    raise labrys.Fail(f"cannot connect: {problem}".strip())

def query(db, statement):
    db.execute(statement)
    return (db.fetchone() or [None])[0]

def step(db, action, key, value):
    """Runs one step and returns the value read or written. Lists are stored with leading commas: `,5,6`."""
    if action == "r":
        found = query(db, f"SELECT value FROM labrys WHERE key = {key}")
        return found and json.loads(f"[{found[1:]}]" if found[0] == "," else found)
    new, changed = (f",{value}", "labrys.value || excluded.value") if action == "append" else (value, "excluded.value")
    db.execute(f"INSERT INTO labrys VALUES ({key}, '{new}') ON CONFLICT (key) DO UPDATE SET value = {changed}")
    return value

def insert(db, key, rows):
    """Inserts a row for `key`, unless the key already has one. Each key owns a range of eight row IDs."""
    first = 8 * key
    if query(db, f"SELECT key FROM labrys WHERE key BETWEEN {first} AND {first + 7}") is not None:
        raise labrys.Fail("not-empty")
    row = next(row for row in rows if row)
    db.execute(f"INSERT INTO labrys VALUES ({first + row}, '{row}')")
    return rows

def statements(db, op):
    if op.f == "generate":
        return query(db, "SELECT nextval('labrys_ids')")
    if op.f == "insert":
        return insert(db, op.key, op.value)
    if op.f == "txn":
        return [[action, key, step(db, action, key, value)] for action, key, value in op.value]
    if op.f == "cas":
        db.execute(f"UPDATE labrys SET value = '{op.value[1]}' WHERE key = {op.key} AND value = '{op.value[0]}'")
        if not db.rowcount:
            if reads == "confirmed":
                # A rejection is a read too: see `execute`.
                db.execute("SELECT pg_logical_emit_message(true, '', ''); COMMIT")
            raise labrys.Fail("precondition-failed")
        return op.value
    return step(db, {"read": "r", "write": "w", "add": "append"}[op.f], op.key, op.value)

def execute(op):
    global deadline
    deadline = time.monotonic() + op.timeout * 0.9
    try:
        return attempt(op)
    except labrys.Fail as failure:
        if failure.error != UNDEFINED_TABLE:
            raise
    try:
        connections[False] = connections.get(False) or connect(False)
        connections[False][0].execute(SCHEMA["ids" if op.f == "generate" else "table"])
    except (OSError, psycopg2.Error) as error:
        # Another client may have created it at the same moment.
        connections.pop(False)[0].connection.close()
        raise labrys.Fail(f"cannot create the table: {error}".strip())
    return attempt(op)

def attempt(op):
    is_read = op.f == "read" or op.f == "txn" and all(action == "r" for action, _, _ in op.value)
    is_local = is_read and reads == "own" and own not in primaries
    # Standbys support nothing stricter than REPEATABLE READ.
    level = "REPEATABLE READ" if is_local else LEVEL if op.f in ("txn", "insert") else "READ COMMITTED"
    if level is None:
        raise labrys.Fail(f"unsupported isolation level: {drivers.consistency}")
    db, node = connections[is_local] = connections.get(is_local) or connect(is_local)
    may_commit = False
    try:
        try:
            db.execute(f"BEGIN ISOLATION LEVEL {level}")
            # Some servers ignore BEGIN, and only a workload of transactions relies on it.
            may_commit = not is_read and op.f not in ("txn", "insert", "generate")
            result = statements(db, op)
        except (labrys.Fail, extensions.TransactionRollbackError):
            db.execute("ROLLBACK")
            raise
        if is_read and reads == "confirmed":
            # Write a log record, so that the read's commit waits for a standby. A deposed primary has no standby, so it cannot finish
            # the read.
            db.execute("SELECT pg_logical_emit_message(true, '', '')")
        may_commit = not is_read
        db.execute("COMMIT")
        return labrys.Result(result, node=node)
    except (OSError, psycopg2.Error) as error:
        code = getattr(error, "pgcode", None)
        if code not in CONFLICTS:
            # This also rolls back the open transaction.
            connections.pop(is_local)[0].connection.close()
        is_rejected = code in (*CONFLICTS, UNDEFINED_TABLE, READ_ONLY)
        if not is_read and not is_rejected and (may_commit or code):
            raise
        raise labrys.Fail(code or repr(error), node=node)

extensions.set_wait_callback(wait)
labrys.client(execute, reads=["read"])
