"""Labrys's client for ZooKeeper's protocol (docs/clients.md), on Kazoo, with one znode per key. It uses one node and never retries a request."""
import json, logging, threading, time
import labrys
from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError, RolledBackError, RuntimeInconsistency
from kazoo.protocol.states import Callback
from labrys import drivers

reads = drivers.settings.get("reads", "write")
LOGIN = {"use_ssl": bool(drivers.ca), "ca": drivers.ca, "certfile": drivers.certificate, "keyfile": drivers.key}
if drivers.user:
    LOGIN["auth_data"] = [("digest", f"{drivers.user}:{drivers.password}")]
logging.disable()
deadline = 0

def session():
    """Starts a session whose timeout exceeds the TTL of every lock. Returns its client, and an event that is set once it connects."""
    client = KazooClient(drivers.own.address, timeout=4, connection_retry={"max_tries": -1, "delay": 0.1, "max_delay": 0.3}, **LOGIN)
    return client, client.start_async()

def remaining():
    return max(deadline - time.monotonic(), 0.001)

def wait(request):
    return request.get(timeout=remaining())

def harmless(function, *arguments):
    """Calls a function and reports any error as `fail`. This is safe only if the function's effects cannot show in the history."""
    try:
        return function(*arguments)
    except Exception as error:
        raise labrys.Fail(repr(error))

def encode(value):
    return json.dumps(value).encode()

def ensure(path):
    try:
        wait(zk.create_async(path, encode(None)))
    except NodeExistsError:
        pass

def get(path, watch=None):
    """Returns the value and its version, from the client's own node."""
    try:
        data, stat = wait(zk.get_async(path, watch))
        return json.loads(data or "null"), stat.version
    except NoNodeError:
        return None, None

def read(path):
    """Like `get`, but first makes the node catch up, with a write or a `sync`, if the option `reads` asks for one.

    Only the write guarantees a fresh result, because it needs a quorum. A deposed leader still answers `sync`.
    """
    if reads == "write":
        try:
            wait(zk.set_async("/labrys-barrier", b""))
        except NoNodeError:
            ensure("/labrys-barrier")
    elif reads == "sync":
        wait(zk.sync_async(path))
    return get(path)

def commit(transaction, error):
    """Commits a `multi`. It fails with `error` if one of its conditions is false."""
    for result in wait(transaction.commit_async()):
        if isinstance(result, (BadVersionError, NodeExistsError, NoNodeError)):
            raise labrys.Fail(error)
        if isinstance(result, Exception) and not isinstance(result, (RolledBackError, RuntimeInconsistency)):
            raise result

def write_if(path, value, version, error):
    """Writes the znode if it has this version. If `version` is None, creates it if it is missing. Returns the new version."""
    try:
        if version is None:
            wait(zk.create_async(path, encode(value)))
            return 0
        return wait(zk.set_async(path, encode(value), version)).version
    except (BadVersionError, NodeExistsError, NoNodeError):
        raise labrys.Fail(error)

def transact(steps):
    """Reads the keys, and commits a `multi` that checks all their versions. Even a read-only transaction goes through the quorum."""
    found = {}
    for key in {key for _, key, _ in steps}:
        found[key] = harmless(get, f"/labrys-{key}")
        if found[key][1] is None:
            harmless(ensure, f"/labrys-{key}")
            found[key] = None, 0
    values, transaction = {key: value for key, (value, _) in found.items()}, zk.transaction()
    for key, (_, version) in found.items():
        transaction.check(f"/labrys-{key}", version)
    for step in steps:
        f, key, value = step
        if f == "r":
            step[2] = values[key]
        else:
            values[key] = [*(values[key] or []), value] if f == "append" else value
            transaction.set_data(f"/labrys-{key}", encode(values[key]))
    commit(transaction, "conflict")
    return steps

def acquire(path, ttl):
    """Tries to take the lock. Returns the fencing token, or None if the lock was not acquired.

    As in ZooKeeper's lock recipe, the ephemeral child with the lowest sequence number holds the lock. Each child is created in a
    session of its own. Closing that session after the TTL releases the lock.
    """
    if get(path)[1] is None:
        ensure(path)
    if wait(zk.get_children_async(path)):
        return None
    holder, connected = session()
    token = None
    try:
        if connected.wait(remaining()):
            own = wait(holder.create_async(f"{path}/", ephemeral=True, sequence=True)).rpartition("/")[2]
            token = int(own) + 1 if own == min(wait(holder.get_children_async(path))) else None
        return token
    finally:
        end = threading.Timer(ttl if token else 0, lambda: (holder.stop(), holder.close()))
        end.daemon = True
        end.start()

def lock(op, path):
    if op.f == "acquire":
        token = harmless(acquire, path, op.value / 1000)
        if token is None:
            raise labrys.Fail("held")
        return token
    transaction = zk.transaction()
    if op.f == "release":
        transaction.delete(f"{path}/{op.value - 1:010}")
    else:
        transaction.check(f"{path}/{op.value[0] - 1:010}", 0)
        transaction.set_data(path, encode(op.value[1]))
    commit(transaction, "not-holder")

def watch(path, seconds):
    """Reads with a watch and reads again. Reports the versions, and whether the notification came before the second reply."""
    events, delivered = [], threading.Event()
    first = get(path, lambda event: events.append(event.type))[1]
    time.sleep(seconds)
    second = get(path)[1]
    # Kazoo runs callbacks on another thread, in order of arrival. Once this one has run, all earlier notifications have been delivered.
    zk.handler.dispatch_callback(Callback("watch", delivered.set, ()))
    is_delivered, seen = delivered.wait(remaining()), list(events)
    if not is_delivered or "NONE" in seen:
        raise labrys.Fail("disconnected")
    return {"first": first, "second": second, "notified": bool(seen), "third": get(path)[1]}

def execute(op):
    global deadline, zk, is_connected, last_connected
    deadline, path = time.monotonic() + op.timeout * 0.9, f"/labrys-{op.key}"
    # Fail early while disconnected. Otherwise Kazoo would queue the request until it has reconnected.
    if not is_connected.wait(remaining() / 2):
        # A server that has lost its data refuses a client that has seen more, for ever.
        if time.monotonic() - last_connected > 10:
            threading.Thread(target=zk.stop, daemon=True).start()
            (zk, is_connected), last_connected = session(), time.monotonic()
        raise labrys.Fail("not connected")
    last_connected = time.monotonic()
    if op.f == "txn":
        return transact(op.value)
    if op.f in ("acquire", "release", "write-if-held"):
        return lock(op, path)
    if op.f == "watch":
        return watch(path, op.value)
    if op.f == "generate":
        return int(wait(zk.create_async(f"{path}/", sequence=True, makepath=True)).rpartition("/")[2])
    if op.f == "read":
        return read(path)[0]
    if op.f == "get":
        value, version = read(path)
        return None if version is None else labrys.Result(value, etag=version)
    if op.f in ("create", "put"):
        return labrys.Result(etag=write_if(path, op.value, op.fields.get("if_match"), "precondition-failed"))
    if op.f == "cas":
        value, version = harmless(get, path)
        if value != op.value[0]:
            # That value may be stale, and a rejection must be as current as a read.
            value, version = harmless(read, path)
        if value != op.value[0]:
            raise labrys.Fail("precondition-failed")
        write_if(path, op.value[1], version, "conflict")
        return op.value
    try:
        wait(zk.set_async(path, encode(op.value)))
    except NoNodeError:
        write_if(path, op.value, None, "conflict")

zk, is_connected = session()
last_connected = time.monotonic()
labrys.client(execute, reads=["read", "get", "watch"])
