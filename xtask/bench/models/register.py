"""A register with compare-and-set, initially 0."""
initial = 0


def step(state, op):
    if op.f == "read":
        if op.unknown or op.result == state:
            yield state
    elif op.f == "write":
        yield op.value
    elif op.f == "swap":
        if op.unknown or op.result == state:
            yield op.value
    elif op.unknown or op.result == (state == op.value[0]):
        yield op.value[1] if state == op.value[0] else state
