"""Labrys's client for etcd's protocol (docs/clients.md), for all that the one in Rust cannot do. It uses one node's JSON gateway and never retries.

etcd's own driver exists only for Go. The gateway offers the same calls as the gRPC API.
"""
import base64, http.client, json, math, random
import labrys
from labrys import drivers

address, tls, serializable = drivers.own.address, drivers.tls_context(), drivers.settings.get("reads") == "serializable"
connection, timeout, headers = None, 1, {}

def encode(text):
    return base64.b64encode(str(text).encode()).decode()

def value_of(pair):
    return json.loads(base64.b64decode(pair["value"])) if pair else None

def connect():
    fresh = http.client.HTTPSConnection(address, timeout=0.5, context=tls) if tls else http.client.HTTPConnection(address, timeout=0.5)
    try:
        fresh.connect()
        if drivers.user:
            # A token does not outlive a restart, which also ends the connection.
            fresh.sock.settimeout(timeout)
            fresh.request("POST", "/v3/auth/authenticate", json.dumps({"name": drivers.user, "password": drivers.password}))
            reply = json.loads(fresh.getresponse().read())
            if "token" not in reply:
                raise OSError(reply.get("message", reply))
            headers["Authorization"] = reply["token"]
    except (OSError, http.client.HTTPException) as error:
        raise labrys.Fail(f"cannot connect: {error}")
    return fresh

def call(path, **request):
    global connection
    current, connection = connection or connect(), None
    current.sock.settimeout(timeout)
    current.request("POST", f"/v3/{path}", json.dumps(request), headers)
    response = current.getresponse()
    reply = json.loads(response.read())
    connection = current if current.sock else None
    if response.status == 200 and "error" not in reply:
        return reply
    if "requested lease not found" in str(reply):
        raise labrys.Fail("lease-unknown")
    if response.status == 401:
        connection = None
    raise OSError(reply.get("message", reply))

def harmless(function, *arguments, **named):
    """Calls a function and turns any error into a `fail`. Only for calls that have no effect that the history could show."""
    try:
        return function(*arguments, **named)
    except (OSError, http.client.HTTPException) as error:
        raise labrys.Fail(repr(error))

def get(key):
    return harmless(call, "kv/range", key=encode(key), serializable=serializable).get("kvs", [None])[0]

def put(key, value, **more):
    return {"key": encode(key), "value": encode(json.dumps(value)), **more}

def unchanged(key, revision):
    """Returns the condition that the key was last changed at `revision`. For a missing key, that revision is 0."""
    return {"key": encode(key), "target": "MOD", "mod_revision": revision}

def commit(conditions, requests, error):
    """Executes the requests if the conditions hold, and returns the revision. Otherwise fails with `error`."""
    reply = call("kv/txn", compare=conditions, success=requests)
    if not reply.get("succeeded"):
        raise labrys.Fail(error)
    return int(reply["header"]["revision"])

def transact(steps):
    """Reads the transaction's keys from one snapshot, and commits its writes only if none of those keys has changed since."""
    keys = list({key for _, key, _ in steps})
    reads = [{"request_range": {"key": encode(key), "serializable": serializable}} for key in keys]
    replies = harmless(call, "kv/txn", success=reads)["responses"]
    pairs = {key: reply["response_range"].get("kvs", [{}])[0] for key, reply in zip(keys, replies)}
    values, written = {key: value_of(pair) for key, pair in pairs.items()}, set()
    for step in steps:
        f, key, value = step
        if f == "r":
            step[2] = values[key]
        else:
            values[key] = [*(values[key] or []), value] if f == "append" else value
            written.add(key)
    if written:
        conditions = [unchanged(key, pair.get("mod_revision", 0)) for key, pair in pairs.items()]
        commit(conditions, [{"request_put": put(key, values[key])} for key in written], "conflict")
    return steps

def conditional(op):
    if op.f == "get":
        pair = get(op.key)
        return pair and labrys.Result(value_of(pair), etag=int(pair["mod_revision"]))
    condition = unchanged(op.key, op.fields.get("if_match", 0))
    return labrys.Result(etag=commit([condition], [{"request_put": put(op.key, op.value)}], "precondition-failed"))

def ranges(op):
    span = {"key": encode(op.key), **({"range_end": encode(op["range_end"])} if "range_end" in op.fields else {})}
    if op.f == "get":
        pairs = harmless(call, "kv/range", **span, limit=op["limit"], serializable=serializable).get("kvs", [])
        return [[base64.b64decode(pair["key"]).decode(), value_of(pair)] for pair in pairs]
    if op.f == "delete":
        return int(call("kv/deleterange", **span).get("deleted", 0))
    commit([], [{"request_put": put(key, value)} for _, key, value in op.value], "rejected")
    return op.value

def poll(key, known, position):
    """Returns the key's changes after revision `position`, up to its latest change. Earlier polls have delivered `known` changes."""
    pair, changes = get(key), []
    if not pair or int(pair["mod_revision"]) <= position:
        return []
    stream = connect()
    try:
        stream.sock.settimeout(timeout)
        request = {"key": encode(key), "start_revision": position + 1 if position else pair["create_revision"]}
        stream.request("POST", "/v3/watch", json.dumps({"create_request": request}), headers)
        for line in stream.getresponse():
            result = json.loads(line)["result"]
            if result.get("canceled"):
                break
            for event in result.get("events", []):
                changes.append([known + len(changes), value_of(event["kv"]), int(event["kv"]["mod_revision"])])
            if changes and changes[-1][2] >= int(pair["mod_revision"]):
                return changes
        raise labrys.Fail("the watch ended")
    finally:
        stream.close()

def grant(ttl_ms):
    """Grants a lease and returns its ID. `ttl_ms` is rounded up, because etcd counts in whole seconds."""
    return int(harmless(call, "lease/grant", ID=random.getrandbits(52) + 1, TTL=math.ceil(ttl_ms / 1000))["ID"])

def lock(op):
    """Runs a lock operation. A lock is a key with a lease, and the key's revision is the fencing token."""
    name = f"lock-{op.key}"
    if op.f == "acquire":
        if get(name):
            raise labrys.Fail("held")
        try:
            return commit([unchanged(name, 0)], [{"request_put": put(name, 0, lease=grant(op.value))}], "held")
        except labrys.Fail as failure:
            raise labrys.Fail("expired" if failure.error == "lease-unknown" else failure.error)
    if op.f == "release":
        commit([unchanged(name, op.value)], [{"request_delete_range": {"key": encode(name)}}], "not-holder")
    else:
        commit([unchanged(name, op.value[0])], [{"request_put": put(op.key, op.value[1])}], "not-holder")

def lease(op):
    if op.f == "grant":
        return [grant(op.value), op.value]
    if op.f == "put":
        call("kv/put", **put(op.key, op.value[1], lease=op.value[0]))
    elif op.f == "revoke":
        call("lease/revoke", ID=op.value)
    elif int(call("lease/keepalive", ID=op.value)["result"].get("TTL", 0)) <= 0:
        # `lease-unknown` would claim that the lease is gone. But the leader refuses a renewal as soon as its timer fires, before the
        # revocation is committed.
        raise labrys.Fail("not renewed")

def execute(op):
    global timeout
    timeout = op.timeout * 0.9
    if op.f == "txn":
        return transact(op.value)
    if op.f == "read":
        return value_of(get(op.key))
    if op.f == "poll":
        return poll(op.key, *(op.value or (0, 0)))
    if op.f == "cas":
        expected = {**put(op.key, op.value[0]), "target": "VALUE"}
        commit([expected], [{"request_put": put(op.key, op.value[1])}], "precondition-failed")
        return op.value
    if op.f in ("send", "write"):
        call("kv/put", **put(op.key, op.value))
        return op.value
    if op.f in ("acquire", "release", "write-if-held"):
        return lock(op)
    if op.f == "batch" or isinstance(op.key, str):
        return ranges(op)
    return conditional(op) if op.f in ("get", "create") or "if_match" in op.fields else lease(op)

labrys.client(execute, reads=["read", "get", "poll"])
