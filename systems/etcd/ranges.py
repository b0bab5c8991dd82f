"""Range reads and range deletions are atomic, and see all of a multi-key transaction or none of it."""
import itertools

model = "ordered-kv"
ready = {"f": "get", "key": "none/a", "range_end": "none/b", "limit": 0}
NAMES, OPERATIONS_PER_PREFIX = "abcdef", 100
numbers = itertools.count()

def generate(random, client):
    for number in numbers:
        # Moving on keeps the search short: operations with unknown outcomes stay behind.
        prefix = f"{number // OPERATIONS_PER_PREFIX:06}/"
        start, end = (prefix + name for name in sorted(random.sample(NAMES + "g", 2)))
        roll = random.random()
        if roll < 0.5:
            yield {"f": "get", "key": start, "range_end": end, "limit": random.choice([0, 0, 2])}
        elif roll < 0.6:
            yield {"f": "delete", "key": start, "range_end": end}
        else:
            yield {"f": "batch", "value": [["put", prefix + name, number] for name in random.sample(NAMES, random.randint(1, 3))]}
