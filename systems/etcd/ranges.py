"""A workload that checks that range reads and range deletions are atomic: each sees all of a multi-key transaction or none of it.

The built-in model `ordered-kv` would work, but it checks all keys in one search. The model in this file checks each key prefix separately.
"""
import collections, itertools

ready = {"f": "get", "key": "none/a", "range_end": "none/b", "limit": 0}
NAMES, CLIENTS_PER_PREFIX, OPERATIONS_PER_PREFIX = "abcd", 5, 100
values = itertools.count()
progress = collections.Counter()

def generate(random, client):
    group = client // CLIENTS_PER_PREFIX
    while True:
        progress[group] += 1
        prefix = f"{group}/{progress[group] // OPERATIONS_PER_PREFIX}/"
        start, end = (prefix + name for name in sorted(random.sample(NAMES + "e", 2)))
        roll = random.random()
        if roll < 0.5:
            op = yield {"f": "get", "key": start, "range_end": end, "limit": random.choice([0, 0, 2])}
        elif roll < 0.6:
            op = yield {"f": "delete", "key": start, "range_end": end}
        else:
            op = yield {"f": "batch", "key": prefix, "value": [["put", prefix + name, next(values)] for name in random.sample(NAMES, random.randint(1, 3))]}
        # Each unknown outcome doubles the checker's search space, so move on to the next prefix after at most four of them.
        if op.unknown:
            progress[group] += OPERATIONS_PER_PREFIX // 4

initial = ()  # sorted pairs of a key and its value

def partition(op):
    return op.key.rpartition("/")[0]

def read_only(op):
    return op.f == "get"

def step(state, op):
    if op.f == "batch":
        yield tuple(sorted({**dict(state), **{key: value for _, key, value in op.value}}.items()))
        return
    inside = [pair for pair in state if op.key <= pair[0] < op["range_end"]]
    if op.f == "get":
        if op.unknown or op.result == inside[:op["limit"] or None]:
            yield state
    elif op.unknown or op.result == len(inside):
        yield tuple(pair for pair in state if pair not in inside)
