initial = (None, 0)                      # value, version

def partition(op):                       # optional; without it the history is checked as a whole
    return op.key

def step(state, op):
    """Yield each state that op can lead to. Yield nothing if op is impossible in this state."""
    value, version = state
    if op.f == "get":
        if op.unknown or op.result == value:
            yield state
    elif op["version"] == version:       # any extra field of the record
        yield (op.value, version + 1)
