"""Keys that expire `ttl` seconds after their write.

A write takes effect at some time between its start and its end, so the time of expiry is also known only as an interval.
"""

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
            yield initial                 # once a read has missed the key, it must stay missing until the next set
    elif op.result == value and op.start <= latest:
        yield state
