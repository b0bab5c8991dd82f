initial = ()

def partition(op):
    return op.key

def step(queue, op):
    if op.f == "enqueue":
        yield queue + (op.value,)
    elif op.unknown or op.result == (queue[0] if queue else None):
        yield queue[1:]
