"""Two owners never hold one of Hiqlite's locks together. Owners hold a lock for up to two leases, which its heartbeats allow."""
import itertools, labrys

KEYS = 2
# An owner learns that its lease has expired from the reply to its next heartbeat, which it sends every 3 s.
NOTICE_SECONDS = 5
ready = {"f": "read", "key": "ready"}
owners = itertools.count()

def generate(random, client):
    while True:
        lock = {"key": client % KEYS, "value": f"owner-{next(owners)}"}
        op = yield {"f": "lock", **lock}
        polls = random.choice([2, 40])
        while op.ok and op.result != "lost" and polls:
            yield 0.5
            op = yield {"f": "is_locked", **lock}
            polls -= op.ok and op.result == "held"
        yield {"f": "unlock", **lock}
        yield 0.5

def check(history):
    held = {}
    for op in history:
        if op.f == "is_locked" and op.ok and op.result == "held":
            held.setdefault((op.key, op.value), []).append(op)
    if not held:
        yield labrys.Unknown("no lock was granted")
    for ((key, owner), polls), ((other_key, other), other_polls) in itertools.combinations(held.items(), 2):
        during = [op for op in polls if other_polls[0].before(op)]
        if key != other_key or not during:
            continue
        seconds = min(during[-1].start, other_polls[-1].start) - during[0].end
        if seconds > NOTICE_SECONDS:
            names = f"{owner} on {polls[0]['node']} and {other} on {other_polls[0]['node']}"
            yield f"Two holders: {names} both held lock {key} for {seconds:.0f} s", polls[0], other_polls[0], during[-1], other_polls[-1]
