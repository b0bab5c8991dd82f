"""Range reads and range deletions are atomic, and see all of a multi-key transaction or none of it."""
import collections, itertools, os

model = "ordered-kv"
ready = {"f": "get", "key": "none/a", "range_end": "none/b", "limit": 0}
NAMES, CLIENTS_PER_PREFIX, OPERATIONS_PER_PREFIX = "abcd", 5, 100
# An attached cluster still has the keys of earlier runs.
RUN = f"labrys-{os.urandom(4).hex()}"
values = itertools.count()
progress = collections.Counter()

def generate(random, client):
    group = client // CLIENTS_PER_PREFIX
    while True:
        progress[group] += 1
        prefix = f"{RUN}/{group}/{progress[group] // OPERATIONS_PER_PREFIX}/"
        start, end = (prefix + name for name in sorted(random.sample(NAMES + "e", 2)))
        roll = random.random()
        if roll < 0.5:
            op = yield {"f": "get", "key": start, "range_end": end, "limit": random.choice([0, 0, 2])}
        elif roll < 0.6:
            op = yield {"f": "delete", "key": start, "range_end": end}
        else:
            op = yield {"f": "batch", "value": [["put", prefix + name, next(values)] for name in random.sample(NAMES, random.randint(1, 3))]}
        # Each unknown outcome doubles the search, so move on to the next prefix after a few.
        if op.unknown:
            progress[group] += OPERATIONS_PER_PREFIX // 4
