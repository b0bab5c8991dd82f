initial = None
include = ["failed"]

def partition(op):
    return op.key

def step(value, op):
    if op.failed:
        if op.error != "precondition-failed" or op.value[0] != value:
            yield value
    elif op.f == "write":
        yield op.value
    elif op.f == "cas":
        if op.value[0] == value:
            yield op.value[1]
    elif op.unknown or op.result == value:
        yield value
