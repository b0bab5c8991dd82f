"""Reads and listings see every acknowledged write and deletion. Each object is written once, so concurrent writes need no order."""
import itertools, labrys

FOLDER_SIZE = 30
# Both stores keep small objects with their metadata, and large ones apart.
SIZES = [16, 16, 4_000, 300_000]
ready = {"f": "list", "key": "ready"}
other_keys = []
numbers = itertools.count()
stored = []

def generate(random, client):
    while True:
        number = next(numbers)
        new = {"key": number // FOLDER_SIZE, "value": f"o{number}", "size": random.choice(SIZES)}
        if (yield {"f": "put", **new}).ok:
            stored.append(new)
        for f in random.choices(["get", "list", "delete"], [5, 2, 1], k=3) if stored else []:
            old = random.choice(random.choice([stored, stored[-5:]]))
            yield {"f": f, "key": old["key"]} if f == "list" else {"f": f, **old}

def final(client):
    for folder in sorted({old["key"] for old in stored}):
        yield {"f": "list", "key": folder}
    for old in stored[client::10]:
        yield {"f": "get", **old}

def check(history):
    puts, deletes = {}, {}
    for op in history:
        if op.f == "put" and not op.failed:
            puts.setdefault(op.key, {})[op.value] = op
        elif op.f == "delete" and not op.failed:
            deletes.setdefault(op.value, []).append(op)
    for read in history:
        if not read.ok or read.f not in ("get", "list"):
            continue
        folder = puts.get(read.key, {})
        if read.f == "list":
            seen = {name: name in read.result for name in [*folder, *read.result]}
        else:
            seen = {read.value: read.result != "missing"}
            if read.result not in ("missing", "intact"):
                yield labrys.Violation("damaged", f"Damaged object: {read.value} has other content than was written", read)
        for name, present in seen.items():
            put, removals = folder.get(name), deletes.get(name, [])
            if not put or read.before(put):
                if present:
                    yield labrys.Violation("unexpected", f"Unexpected object: {name} was not written", read)
            elif present:
                for delete in [op for op in removals if op.ok and op.before(read)][:1]:
                    yield labrys.Violation(f"deleted-in-{read.f}", f"Deleted object: a {read.f} still finds {name}", put, delete, read)
            elif put.ok and put.before(read) and all(read.before(op) for op in removals):
                yield labrys.Violation(f"missing-in-{read.f}", f"Missing object: a {read.f} does not find {name}", put, read)
