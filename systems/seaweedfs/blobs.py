"""Every replica has each blob whose upload was acknowledged, until it is deleted. Each blob is written once, under a new file ID."""
import itertools, labrys

SIZES = [16, 4_000, 50_000]
ready = {"f": "assign"}
other_keys = []
numbers = itertools.count()
stored = []

def generate(random, client):
    while True:
        assigned = yield {"f": "assign", "key": "ids"}
        if assigned.ok:
            new = {"key": f"b{next(numbers)}", "value": assigned.result, "size": random.choice(SIZES)}
            if (yield {"f": "put", **new, "replica": random.randrange(2)}).ok:
                stored.append(new)
        for f in random.choices(["get", "delete"], [7, 1], k=3) if stored else []:
            yield {"f": f, **random.choice(random.choice([stored, stored[-5:]])), "replica": random.randrange(2)}

def final(client):
    for old in stored[client // 2::3]:
        yield {"f": "get", **old, "replica": client % 2}

def check(history):
    puts, deletes, assigned = {}, {}, {}
    for op in history:
        if op.f == "assign" and op.ok and assigned.setdefault(op.result, op) is not op:
            yield labrys.Violation("assigned-twice", f"Duplicate file ID: {op.result} was assigned twice", assigned[op.result], op)
        elif op.f == "put" and op.ok:
            puts[op.key] = op
        elif op.f == "delete" and not op.failed:
            deletes.setdefault(op.key, []).append(op)
    for get in history:
        if get.f != "get" or not get.ok:
            continue
        put, removals = puts[get.key], deletes.get(get.key, [])
        if get.result == "intact":
            for delete in [op for op in removals if op.ok and op.before(get)][:1]:
                yield labrys.Violation("deleted", f"Deleted blob: {get['node']} still has {get.value}", put, delete, get)
        elif get.result != "missing":
            yield labrys.Violation("damaged", f"Damaged blob: {get.value} has other content than was written", put, get)
        elif all(get.before(op) for op in removals):
            yield labrys.Violation("missing", f"Missing blob: {get['node']} does not find {get.value}", put, get)
