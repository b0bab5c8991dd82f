"""Keys that expire `ttl` seconds after their write. The write took effect somewhere in its interval, so the expiry is an interval too."""

initial = (None, 0, 0)                    # value, earliest and latest time of expiry
include = ["time"]
SLACK = 0.1                               # seconds by which the server's clock may be off

def partition(op):
    return op.key

def step(state, op):
    value, earliest, latest = state
    if op.f == "set":
        yield (op.value, op.start + op["ttl"] - SLACK, op.end + op["ttl"] + SLACK)
    elif op.unknown:
        yield state
    elif op.result is None:
        if op.end >= earliest:
            yield initial                 # once seen missing, it must stay missing
    elif op.result == value and op.start <= latest:
        yield state
