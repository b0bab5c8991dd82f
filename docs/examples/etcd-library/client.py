"""A client of the register workload that uses the library python-etcd3. See docs/clients.md."""
import json, sys

import etcd3, grpc
import labrys

# gRPC waits up to two minutes between attempts to connect, so it would miss a node that has restarted.
RECONNECT = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100)]
etcd = etcd3.client(sys.argv[1], int(sys.argv[2]), grpc_options=RECONNECT)


def execute(op):
    etcd.timeout = 0.9 * op.timeout  # Reply before Labrys gives up and starts another client.
    try:
        return perform(op.f, str(op.key), op.value)
    except (etcd3.Etcd3Exception, grpc.RpcError) as error:
        # The library replaces some of gRPC's errors with its own, which lack the message.
        status = error if isinstance(error, grpc.RpcError) else error.__context__
        if is_definite(status):
            raise labrys.Fail(status.details())
        # Any other exception means that a write's outcome is unknown. Never retry it, since it might execute twice.
        raise ConnectionError(status.details())


def perform(f, key, value):
    if f == "read":
        stored, _ = etcd.get(key)
        return None if stored is None else json.loads(stored)
    if f == "write":
        etcd.put(key, json.dumps(value))
    elif f == "cas":
        expected, new = value
        if not etcd.replace(key, json.dumps(expected), json.dumps(new)):
            raise labrys.Fail("precondition-failed")


def is_definite(status):
    """Returns whether the request had no effect, and never will.

    The library's ConnectionFailedError does not prove that. It stands for every UNAVAILABLE, which includes a lost reply.
    """
    was_never_sent = status.details().startswith("failed to connect to all addresses")
    was_rejected = status.code() == grpc.StatusCode.INVALID_ARGUMENT or status.details() == "etcdserver: too many requests"
    return was_never_sent or was_rejected


labrys.client(execute, reads=["read"])
