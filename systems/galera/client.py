"""Labrys's client for MySQL's protocol (docs/clients.md), on PyMySQL, with one table row for each key or account.

It stays with its own node. Only if that is read-only does it look for another.
"""
import json, signal
import labrys, pymysql
from labrys import drivers

DATABASE = "`" + drivers.settings.get("database", "labrys").replace("`", "``") + "`"
TABLE = f"{DATABASE}.labrys"
# Errors that imply a rollback: record changed, lock wait timeout, and deadlock or certification conflict.
CONFLICTS = (1020, 1205, 1213)
# Unknown database, and unknown table.
MISSING = (1049, 1146)
# The others are a node that is not ready, and three ways to be read-only.
ROLLED_BACK = (*CONFLICTS, *MISSING, 1047, 1290, 1792, 1836)
ACCOUNTS = "abcde"
db, may_commit = None, False

def time_out(*_):
    raise TimeoutError("no reply")

def step(action, key, value=None):
    """Runs one step and returns the value read or written. Lists are stored with leading commas: `,5,6`."""
    if action == "r":
        db.execute(f"SELECT value FROM {TABLE} WHERE id = {key}")
        found = (db.fetchone() or [None])[0]
        return found and json.loads(f"[{found[1:]}]" if found[0] == "," else found)
    new, changed = (f",{value}", "CONCAT(value, VALUES(value))") if action == "append" else (value, "VALUES(value)")
    db.execute(f"INSERT INTO {TABLE} VALUES ({key}, '{new}') ON DUPLICATE KEY UPDATE value = {changed}")
    return value

def bank(op):
    """Runs a bank operation. Each account has a row that holds the difference from its initial balance.

    A transfer reads each of its two rows and writes back the new value, so a lost update changes the total.
    """
    row = {account: len(ACCOUNTS) * op.key + number for number, account in enumerate(ACCOUNTS)}
    if op.f == "read":
        return {account: initial + (step("r", row[account]) or 0) for account, initial in op.value.items()}
    for account, sign in ((op.value["from"], -1), (op.value["to"], 1)):
        step("w", row[account], (step("r", row[account]) or 0) + sign * op.value["amount"])
    return op.value

def perform(op):
    global may_commit
    is_read = op.f == "read" or op.f == "txn" and all(action == "r" for action, _, _ in op.value)
    if op.f == "txn" or isinstance(op.value, dict):
        db.execute("BEGIN")
        try:
            result = [[action, key, step(action, key, value)] for action, key, value in op.value] if op.f == "txn" else bank(op)
        except pymysql.Error as error:
            if error.args[0] in CONFLICTS:
                db.execute("ROLLBACK")
            raise
        may_commit = not is_read
        db.execute("COMMIT")
        return result
    may_commit = not is_read
    if op.f != "cas":
        return step("r" if is_read else "w", op.key, op.value)
    if not db.execute(f"UPDATE {TABLE} SET value = '{op.value[1]}' WHERE id = {op.key} AND value = '{op.value[0]}'"):
        raise labrys.Fail("precondition-failed")

def connect():
    tls = drivers.tls_context()
    for server in drivers.servers:
        try:
            # With FOUND_ROWS, an update counts a matched row even if its value is unchanged.
            cursor = pymysql.connect(
                host=server.host, port=server.port, user=drivers.user or "root", password=drivers.password or "", autocommit=True,
                connect_timeout=0.5, ssl=tls, ssl_disabled=not tls, client_flag=pymysql.constants.CLIENT.FOUND_ROWS,
            ).cursor()
        except pymysql.Error:
            if server is drivers.own:
                raise
            continue
        cursor.execute(f"SET SESSION TRANSACTION ISOLATION LEVEL {drivers.isolation_level() or 'SERIALIZABLE'}")
        cursor.execute("SELECT @@read_only")
        if cursor.fetchone()[0] in (0, "OFF"):
            return cursor
        cursor.connection.close()
    raise labrys.Fail("no node takes writes")

def perform_or_prepare(op):
    global may_commit
    try:
        return perform(op)
    except pymysql.Error as error:
        if error.args[0] not in MISSING:
            raise
    may_commit = False
    db.execute("ROLLBACK")
    if not db.execute("SELECT 1 FROM information_schema.schemata WHERE schema_name = %s", [drivers.settings.get("database", "labrys")]):
        db.execute(f"CREATE DATABASE IF NOT EXISTS {DATABASE}")
    db.execute(f"CREATE TABLE IF NOT EXISTS {TABLE} (id bigint PRIMARY KEY, value text)")
    return perform(op)

def execute(op):
    global db, may_commit
    may_commit, is_connected = False, False
    is_read = op.f == "read" or op.f == "txn" and all(action == "r" for action, _, _ in op.value)
    # The driver's timeouts cannot be changed once it has connected, so a timer signal enforces this operation's timeout.
    signal.setitimer(signal.ITIMER_REAL, op.timeout * 0.9)
    try:
        db = db or connect()
        is_connected = True
        return perform_or_prepare(op)
    except (OSError, pymysql.Error) as error:
        code = error.args[0] if isinstance(error, pymysql.Error) else None
        if code not in CONFLICTS:
            # Dropping the connection rolls back the open transaction. Otherwise the next `BEGIN` would implicitly commit it.
            db = None
        # The driver's own codes, for a lost connection, are from 2000 to 2999.
        is_of_server = is_connected and isinstance(code, int) and code > 0 and code // 1000 != 2
        if not is_read and code not in ROLLED_BACK and (may_commit or is_of_server):
            raise
        raise labrys.Fail(str(error))
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)

signal.signal(signal.SIGALRM, time_out)
labrys.client(execute)
