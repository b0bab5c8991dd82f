"""Labrys client for MariaDB Galera Cluster (docs/clients.md), on PyMySQL, with one table row for each key or account."""
import json, signal, sys
import labrys, pymysql

address, port = sys.argv[1], int(sys.argv[2])
# Errors that imply a rollback: record changed, lock wait timeout, deadlock or certification conflict, and node not ready.
CONFLICTS = (1020, 1205, 1213)
ROLLED_BACK = (*CONFLICTS, 1047)
ACCOUNTS = "abcde"
db, may_commit = None, False

def time_out(*_):
    raise TimeoutError("no reply")

def step(action, key, value=None):
    """Runs one step and returns the value read or written. Lists are stored with leading commas: `,5,6`."""
    if action == "r":
        db.execute(f"SELECT value FROM registers WHERE id = {key}")
        found = (db.fetchone() or [None])[0]
        return found and json.loads(f"[{found[1:]}]" if found[0] == "," else found)
    new, changed = (f",{value}", "CONCAT(value, VALUES(value))") if action == "append" else (value, "VALUES(value)")
    db.execute(f"INSERT INTO registers VALUES ({key}, '{new}') ON DUPLICATE KEY UPDATE value = {changed}")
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
    if not db.execute(f"UPDATE registers SET value = '{op.value[1]}' WHERE id = {op.key} AND value = '{op.value[0]}'"):
        raise labrys.Fail("precondition-failed")

def execute(op):
    global db, may_commit
    may_commit = False
    # The driver's timeouts cannot be changed once it has connected, so a timer signal enforces this operation's timeout.
    signal.setitimer(signal.ITIMER_REAL, op.timeout * 0.9)
    try:
        # With FOUND_ROWS, an update counts a matched row even if its value is unchanged.
        db = db or pymysql.connect(
            host=address, port=port, user="root", database="test", autocommit=True, connect_timeout=0.5, ssl_disabled=True,
            client_flag=pymysql.constants.CLIENT.FOUND_ROWS,
        ).cursor()
        return perform(op)
    except (OSError, pymysql.Error) as error:
        if error.args[0] not in CONFLICTS:
            # Dropping the connection rolls back the open transaction. Otherwise the next `BEGIN` would implicitly commit it.
            db = None
        if may_commit and error.args[0] not in ROLLED_BACK:
            raise
        raise labrys.Fail(str(error))
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)

signal.signal(signal.SIGALRM, time_out)
labrys.client(execute)
