"""Checks that a client is notified of a change before it can read that change, and is never notified if nothing has changed.

`watch` reads a znode's version with a watch (`first`), waits, and reads it again (`second`). `notified` says whether the notification had
arrived by then, and `third` is the version that one more read returns afterwards.
"""
import itertools
import labrys

KEYS = 3
ready = {"f": "read", "key": 0}
setup = [{"f": "write", "key": key, "value": 0} for key in range(KEYS)]
numbers = itertools.count(1)

def generate(random, client):
    while True:
        key = random.randrange(KEYS)
        if random.random() < 0.5:
            yield {"f": "write", "key": key, "value": next(numbers)}
        else:
            yield {"f": "watch", "key": key, "value": random.choice([0, 0.005, 0.05])}

def check(history):
    notified = 0
    for op in history:
        # A node that lags may not have the znode yet, and then sets no watch.
        if op.f != "watch" or not op.ok or op.result["first"] is None:
            continue
        first, second, third = (op.result[name] for name in ("first", "second", "third"))
        notified += op.result["notified"]
        if second is None or third is None or not first <= second <= third:
            yield f"Non-monotonic read: one client saw the versions {first}, {second} and {third} of key {op.key}", op
        elif second > first and not op.result["notified"]:
            yield f"Missed notification: key {op.key} went from version {first} to {second}", op
        elif third == first and op.result["notified"]:
            yield f"Spurious notification: key {op.key} stayed at version {first}", op
    if not notified:
        yield labrys.Unknown("no watch was triggered")
