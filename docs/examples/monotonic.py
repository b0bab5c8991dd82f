import labrys

def check(history):
    """Each client's reads of a counter never go back."""
    last = {}
    for op in history:
        if op.f == "read" and op.ok:
            previous = last.get((op.process, op.key))
            if previous and op.result < previous.result:
                yield f"Non-monotonic read: {previous.result}, and then {op.result}", previous, op
            last[op.process, op.key] = op
    if not last:
        yield labrys.Unknown("no read succeeded")
