"""No item is sold twice, and no confirmed order is forgotten."""
import itertools, labrys

STOCK = 20
ready = {"f": "orders", "key": "none"}              # unrecorded; tells whether a node is ready
other_keys = []                                     # only `key` names an item
orders = itertools.count()                          # shared by all clients
item = 0

def generate(random, client):
    global item
    while True:
        wanted = item
        op = yield {"f": "order", "key": wanted, "value": next(orders), "stock": STOCK}
        if op.error == "sold-out":
            item = max(item, wanted + 1)

def final():
    for key in range(item + 1):
        yield {"f": "orders", "key": key}

def check(history):
    confirmed = {}
    for op in history:
        if op.f == "order" and op.ok:
            confirmed.setdefault(op.key, []).append(op)
    if not confirmed:                               # a checker that sees nothing must not pass
        yield labrys.Unknown("no order was confirmed")
    for key, ops in confirmed.items():
        if len(ops) > STOCK:
            yield f"Oversold: item {key} had a stock of {STOCK}, but {len(ops)} orders were confirmed", ops
    for read in history:
        if read.f == "orders" and read.ok:
            for op in confirmed.get(read.key, []):
                if op.before(read) and op.value not in read.result:
                    yield f"Lost order: {op['node']} confirmed order {op.value} of item {op.key}", op, read
