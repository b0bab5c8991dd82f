"""An object store whose listings are strongly consistent. A listing spans keys, so there is no `partition`."""
from labrys import FrozenDict

initial = FrozenDict()

def read_only(op):
    return op.f in ("get", "list")

def step(objects, op):
    if op.f == "put":
        yield FrozenDict({**objects, op.key: op.value})
    elif op.f == "delete":
        yield FrozenDict((key, value) for key, value in objects.items() if key != op.key)
    elif op.f == "get":
        if op.unknown or op.result == objects.get(op.key):
            yield objects
    elif op.f == "list":                  # the key is a prefix
        if op.unknown or op.result == sorted(key for key in objects if key.startswith(op.key)):
            yield objects
    else:
        raise ValueError(f"unknown function {op.f}")
