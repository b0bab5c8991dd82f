"""An etcd-like store: one revision for all keys, range reads, and leases. Every result has the field `revision`."""
from labrys import FrozenDict

initial = (1, FrozenDict(), frozenset())  # revision, key → (value, lease), live leases

def read_only(op):
    return op.f == "range"

def step(state, op):
    revision, keys, leases = state
    if op.f == "range":                   # result: [[key, value], ...] from op.key up to the field `range_end`
        found = sorted((key, value) for key, (value, _) in keys.items() if op.key <= key < op["range_end"])
        if op.ok and op.result != found:
            return
    elif op.f == "put":
        lease = op.get("lease")
        if lease is not None and lease not in leases:
            return
        revision, keys = revision + 1, FrozenDict({**keys, op.key: (op.value, lease)})
    elif op.f == "grant":
        leases |= {op.value}
    elif op.f == "revoke":                # deletes the lease's keys, all in one revision
        if op.value not in leases:
            return
        rest = FrozenDict((key, entry) for key, entry in keys.items() if entry[1] != op.value)
        revision, keys, leases = revision + (rest != keys), rest, leases - {op.value}
    else:
        raise ValueError(f"unknown function {op.f}")
    if op.unknown or op["revision"] == revision:
        yield (revision, keys, leases)
