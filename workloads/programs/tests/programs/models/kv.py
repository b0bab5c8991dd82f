initial = None

def partition(op):
    return op.key

def read_only(op):
    return op.f == "get"

def step(value, op):
    if op.f == "put":
        yield op.value
    elif op.f == "append":
        yield (value or "") + op.value
    elif op.f == "delete":
        yield None
    elif op.unknown or op.result == value:
        yield value
